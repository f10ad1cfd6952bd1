//! Reads options as getopt_long(3) and Perl's Getopt::Long do: letters in bundles, unique prefixes
//! of long names, optional values, and no option after the first other word.
//!
//! clap reads some command lines differently, such as `-d=` and `-i{}`. So clap is used only to
//! show the help, which is built from the same table of options.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use clap::{Arg, ArgAction, Command};

use tripod_text::no_effect::flag;

use crate::OWN;

/// An option: its names, separated by blanks, its value and its help. The first name identifies it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OptionSpec {
    /// An option of the original program. If its help is empty, `--help` does not list it.
    Gnu(&'static str, Takes, &'static str),
    /// An option of Tripod. It cannot be abbreviated, so that the abbreviations of the original
    /// keep working.
    Own(&'static str, Takes, &'static str),
    /// Options of the original that are missing here, and a hint at an alternative.
    Unsupported(&'static str, &'static str),
}

/// The value of an option, with its name for the help.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Takes {
    Nothing,
    Value(&'static str),
    /// The value is optional, and must be in the same word as the option.
    Attached(&'static str),
    /// The value is optional. It is the next word, unless that word is an option.
    Optional(&'static str),
    /// The value is optional. It is the next word, if that word is a number.
    OptionalNumber(&'static str),
}

/// The options of a program.
#[derive(Debug)]
pub(crate) struct OptionTable {
    pub(crate) program: &'static str,
    pub(crate) options: &'static [OptionSpec],
    /// Whether `--j` means `-j`.
    pub(crate) has_long_letters: bool,
}

/// The options of a command line, in their order.
#[derive(Debug)]
pub struct GivenOptions {
    table: &'static OptionTable,
    options: Vec<(&'static str, Option<Vec<u8>>)>,
}

/// Why the options cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum OptionError {
    #[error("{program} has no option {flag}; `tripod {program} --help` lists them")]
    Unknown { program: &'static str, flag: String },
    #[error("{program} has no {flag} here: {hint}")]
    Unsupported { program: &'static str, flag: String, hint: &'static str },
    #[error("--{typed} can mean --{one} or --{other}; write more of the name")]
    Ambiguous { typed: String, one: &'static str, other: &'static str },
    #[error("{0} takes no value")]
    UnwantedValue(String),
    #[error("{flag} needs a value: {flag} {value_name}")]
    MissingValue { flag: String, value_name: &'static str },
    #[error("{} needs {wanted}, not {value:?}", flag(name))]
    Invalid { name: &'static str, wanted: &'static str, value: String },
    /// clap has refused one of Tripod's own options. The first line of the error says why.
    #[error("{}", .0.to_string().lines().next().unwrap_or_default().trim_start_matches("error: "))]
    Own(clap::Error),
}

impl OptionSpec {
    fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        let (Self::Gnu(names, ..) | Self::Own(names, ..) | Self::Unsupported(names, _)) = *self;
        names.split(' ')
    }

    fn name(&self) -> &'static str {
        self.names().next().unwrap_or_default()
    }
}

impl OptionTable {
    /// Returns the options of `words`, and the words after them.
    pub(crate) fn parse(
        &'static self,
        words: impl IntoIterator<Item = OsString>,
    ) -> Result<(GivenOptions, Vec<OsString>), OptionError> {
        let mut words: VecDeque<OsString> = words.into_iter().collect();
        let mut given = GivenOptions { table: self, options: Vec::new() };
        while let Some(word) = words.pop_front_if(|word| is_option(word.as_bytes())) {
            match word.as_bytes() {
                b"--" => break,
                [b'-', b'-', long @ ..] => given.options.push(self.long(long, &mut words)?),
                word => self.bundle(&word[1..], &mut words, &mut given)?,
            }
        }
        Ok((given, words.into()))
    }

    fn long(
        &self,
        word: &[u8],
        words: &mut VecDeque<OsString>,
    ) -> Result<(&'static str, Option<Vec<u8>>), OptionError> {
        let mut parts = word.splitn(2, |byte| *byte == b'=');
        let typed = String::from_utf8_lossy(parts.next().unwrap_or_default());
        let known = self.find_long(&typed)?;
        let flag = format!("--{typed}");
        match (self.takes(known, &flag)?, parts.next()) {
            (Takes::Nothing, Some(_)) => Err(OptionError::UnwantedValue(flag)),
            (_, Some(value)) => Ok((known.name(), Some(value.to_vec()))),
            (takes, None) => Ok((known.name(), next_value(takes, &flag, words)?)),
        }
    }

    fn find_long(&self, typed: &str) -> Result<&'static OptionSpec, OptionError> {
        if let Some(own) = OWN.iter().find(|own| own.name() == typed) {
            return Ok(own);
        }
        let normalized = normalize(typed);
        let names = || {
            let all = self.options.iter().flat_map(|known| known.names().map(move |n| (n, known)));
            all.filter(|(name, _)| name.len() > 1 || self.has_long_letters)
        };
        let is_whole =
            |name: &str| name == typed || (name.len() > 1 && normalize(name) == normalized);
        if let Some((_, known)) = names().find(|(name, _)| is_whole(name)) {
            return Ok(known);
        }
        let mut candidates: Vec<_> =
            names().filter(|(name, _)| normalize(name).starts_with(&normalized)).collect();
        candidates.dedup_by_key(|(_, known)| known.name());
        match candidates[..] {
            [] => Err(self.unknown(&format!("--{typed}"))),
            [(_, known)] => Ok(known),
            [(one, _), (other, _), ..] => {
                Err(OptionError::Ambiguous { typed: typed.to_owned(), one, other })
            }
        }
    }

    fn bundle(
        &self,
        mut letters: &[u8],
        words: &mut VecDeque<OsString>,
        given: &mut GivenOptions,
    ) -> Result<(), OptionError> {
        while let [letter, rest @ ..] = letters {
            let flag = format!("-{}", letter.escape_ascii());
            let has_letter = |known: &&OptionSpec| known.names().any(|name| name == &flag[1..]);
            let known = self.options.iter().find(has_letter).ok_or_else(|| self.unknown(&flag))?;
            let (value, after) = match self.takes(known, &flag)? {
                Takes::Nothing => (None, rest),
                takes if rest.is_empty() => (next_value(takes, &flag, words)?, rest),
                Takes::OptionalNumber(_) => {
                    let len = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
                    ((len > 0).then(|| rest[..len].to_vec()), &rest[len..])
                }
                _ => (Some(rest.to_vec()), &[][..]),
            };
            given.options.push((known.name(), value));
            letters = after;
        }
        Ok(())
    }

    fn takes(&self, known: &OptionSpec, flag: &str) -> Result<Takes, OptionError> {
        match known {
            OptionSpec::Gnu(_, takes, _) | OptionSpec::Own(_, takes, _) => Ok(*takes),
            OptionSpec::Unsupported(_, hint) => {
                Err(OptionError::Unsupported { program: self.program, flag: flag.to_owned(), hint })
            }
        }
    }

    fn unknown(&self, flag: &str) -> OptionError {
        OptionError::Unknown { program: self.program, flag: flag.to_owned() }
    }

    /// Adds the options to `verb`, for the help, the manual and completions.
    pub(crate) fn describe(&self, verb: Command) -> Command {
        let options = self.options.iter().chain(OWN).filter_map(describe);
        let command = Arg::new("command").value_name("COMMAND").num_args(0..);
        let verb = verb.disable_help_flag(true).args(options);
        verb.arg(command.trailing_var_arg(true).help("The command and its arguments"))
    }
}

fn describe(known: &OptionSpec) -> Option<Arg> {
    let (takes, help, heading) = match *known {
        OptionSpec::Gnu(.., "") | OptionSpec::Unsupported(..) => return None,
        OptionSpec::Gnu(_, takes, help) => (takes, help, None),
        OptionSpec::Own(_, takes, help) => (takes, help, Some("Options of Tripod")),
    };
    let letter = known.names().find(|name| name.len() == 1).and_then(|name| name.chars().next());
    let long = known.names().find(|name| name.len() > 1);
    let arg = Arg::new(known.name()).short(letter).long(long).help(help).help_heading(heading);
    Some(match takes {
        Takes::Nothing => arg.action(ArgAction::SetTrue),
        Takes::Value(name) => arg.value_name(name),
        Takes::Attached(name) | Takes::Optional(name) | Takes::OptionalNumber(name) => {
            arg.value_name(name).num_args(0..=1)
        }
    })
}

fn is_option(word: &[u8]) -> bool {
    word.len() > 1 && word.starts_with(b"-")
}

/// A long name in normal form. GNU parallel accepts most names with and without hyphens, in any
/// letter case.
fn normalize(name: &str) -> String {
    name.replace(['-', '_'], "").to_ascii_lowercase()
}

fn next_value(
    takes: Takes,
    flag: &str,
    words: &mut VecDeque<OsString>,
) -> Result<Option<Vec<u8>>, OptionError> {
    let is_number =
        |word: &mut OsString| !word.is_empty() && word.as_bytes().iter().all(u8::is_ascii_digit);
    let value = match takes {
        Takes::Nothing | Takes::Attached(_) => None,
        Takes::Optional(_) => words.pop_front_if(|word| !is_option(word.as_bytes())),
        Takes::OptionalNumber(_) => words.pop_front_if(is_number),
        Takes::Value(name) => Some(words.pop_front().ok_or_else(|| OptionError::MissingValue {
            flag: flag.to_owned(),
            value_name: name,
        })?),
    };
    Ok(value.map(OsString::into_vec))
}

impl GivenOptions {
    /// All options by their first names, with their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static str, Option<&[u8]>)> {
        self.options.iter().map(|(name, value)| (*name, value.as_deref()))
    }

    /// The given options that are Tripod's own.
    pub fn own(&self) -> impl Iterator<Item = (&'static str, Option<&[u8]>)> {
        self.iter().filter(|(name, _)| OWN.iter().any(|own| own.name() == *name))
    }

    /// The value of each use of an option. A use without a value gives an empty slice.
    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        debug_assert!(self.table.options.iter().chain(OWN).any(|known| known.name() == name));
        let uses = self.iter().filter(move |(given, _)| *given == name);
        uses.map(|(_, value)| value.unwrap_or_default())
    }

    /// The value of the last use of an option.
    pub fn value(&self, name: &'static str) -> Option<&[u8]> {
        self.all(name).last()
    }

    pub fn has(&self, name: &'static str) -> bool {
        self.all(name).next().is_some()
    }

    /// Parses the value of the last use of an option. `wanted` describes a valid value, for the
    /// error.
    pub(crate) fn read<T>(
        &self,
        name: &'static str,
        wanted: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, OptionError> {
        let Some(value) = self.value(name).map(String::from_utf8_lossy) else { return Ok(None) };
        parse(&value).map(Some).ok_or_else(|| OptionError::Invalid {
            name,
            wanted,
            value: value.into_owned(),
        })
    }

    /// Adds the `later` options, which override the present ones.
    pub(crate) fn extend(&mut self, later: Self) {
        self.options.extend(later.options);
    }
}

#[cfg(test)]
mod tests {
    use super::OptionSpec::{Gnu, Unsupported};
    use super::Takes::{Attached, Nothing, Optional, OptionalNumber, Value};
    use super::*;

    static TABLE: OptionTable = OptionTable {
        program: "test",
        has_long_letters: true,
        options: &[
            Gnu("keep-order k", Nothing, ""),
            Gnu("jobs j", Value("N"), ""),
            Gnu("joblog", Value("FILE"), ""),
            Gnu("eof e", Attached("END"), ""),
            Gnu("replace i", Optional("TEXT"), ""),
            Gnu("max-lines l", OptionalNumber("N"), ""),
            Unsupported("memory S", "use another"),
        ],
    };

    fn read(line: &str) -> String {
        match TABLE.parse(line.split(' ').map(OsString::from)) {
            Err(error) => error.to_string(),
            Ok((given, rest)) => {
                let show = |(name, value): (&str, Option<&[u8]>)| match value {
                    Some(value) => format!("{name}={} ", value.escape_ascii()),
                    None => format!("{name} "),
                };
                format!("{}{rest:?}", given.iter().map(show).collect::<String>())
            }
        }
    }

    #[test]
    fn options_end_at_the_first_other_word() {
        for (line, expected) in [
            ("-kj2 a -k", r#"keep-order jobs=2 ["a", "-k"]"#),
            ("-j -1 -j= -- -k", r#"jobs=-1 jobs== ["-k"]"#),
            ("--KeepOrder --keep --j 3 - a", r#"keep-order keep-order jobs=3 ["-", "a"]"#),
            ("-e a", r#"eof ["a"]"#),
            ("-i a -i -ib", "replace=a replace replace=b []"),
            (
                "-l2k -lk -l 3 -l a",
                r#"max-lines=2 keep-order max-lines keep-order max-lines=3 max-lines ["a"]"#,
            ),
            ("--mem=1G", "mem=1G []"),
        ] {
            assert_eq!(read(line), expected, "{line}");
        }
    }

    #[test]
    fn a_refusal_names_the_option() {
        for (line, expected) in [
            ("-kS", "test has no -S here: use another"),
            ("--memo", "test has no --memo here: use another"),
            ("--job 2", "--job can mean --jobs or --joblog; write more of the name"),
            ("-z", "test has no option -z; `tripod test --help` lists them"),
            ("--jobs", "--jobs needs a value: --jobs N"),
            ("--keep-order=1", "--keep-order takes no value"),
        ] {
            assert_eq!(read(line), expected, "{line}");
        }
    }
}
