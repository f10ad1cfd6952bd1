//! The options for the sources of the arguments, and for how many of them each command gets.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::Args;
use regex::bytes::{Regex, RegexBuilder};

use tripod_batch::input::{BlockInput, Columns, Csv, Grouping, Input, Items, ListOrigin, ListSpec};
use tripod_batch::log::identity::Identity;
use tripod_batch::template::{Bundling, Syntax};
use tripod_text::no_effect;

/// How the arguments are read and shared out.
#[derive(Debug, Args)]
#[command(next_help_heading = "Arguments")]
pub(crate) struct ListArgs {
    /// Read the arguments from FILE instead of standard input
    ///
    /// Several files give all combinations.
    #[arg(short = 'a', long, value_name = "FILE")]
    arg_file: Vec<PathBuf>,

    /// Read arguments that end with NUL, as of `find -print0`
    #[arg(short = '0', long)]
    null: bool,

    /// Read arguments that end with this character, such as `,`
    #[arg(
        short = 'd',
        long,
        value_name = "CHAR",
        value_parser = parse_byte,
        conflicts_with = "null",
        hide_short_help = true
    )]
    delimiter: Option<u8>,

    /// Read words that blanks separate, with quotes, as xargs does
    #[arg(
        id = "blanks",
        long = "words",
        conflicts_with_all = ["null", "delimiter"],
        hide_short_help = true
    )]
    words: bool,

    /// Pass blank lines as arguments, instead of skipping them
    #[arg(long, conflicts_with = "no_run_if_empty", hide_short_help = true)]
    keep_blank: bool,

    /// Also skip empty arguments that are written out, as in ::: a '' b
    #[arg(short = 'r', long, hide_short_help = true)]
    no_run_if_empty: bool,

    /// Divide each argument at REGEX into columns {1}, {2} ...
    #[arg(short = 'C', long, value_name = "REGEX", value_parser = parse_separator)]
    colsep: Option<Regex>,

    /// Read columns from CSV: fields can be quoted; --colsep sets another separator than a comma
    #[arg(long, conflicts_with_all = ["null", "delimiter", "blanks"], hide_short_help = true)]
    csv: bool,

    /// Take the names of the columns from the first line of each list, for {NAME}
    #[arg(long, value_name = ":", value_parser = [":"], hide_short_help = true)]
    header: Option<String>,

    /// Go through lists of equal length together, instead of combining each argument with each
    #[arg(long, hide_short_help = true)]
    link: bool,

    /// Run the commands in random order
    #[arg(long, hide_short_help = true)]
    shuf: bool,

    /// Give each command up to N arguments
    ///
    /// They are {1} to {N}, or all of them {}. With 0, a command runs for each argument and gets
    /// none.
    #[arg(short = 'n', short_alias = 'N', long, value_name = "N")]
    max_args: Option<usize>,

    /// The same, for lines; with --words, all words of N lines
    #[arg(short = 'L', long, value_name = "N", conflicts_with = "max_args", hide = true)]
    max_lines: Option<usize>,

    /// Give each command as many arguments as fit, and all commands about the same number
    #[arg(short = 'X', long = "xargs", short_alias = 'm', hide_short_help = true)]
    fits: bool,

    /// Replace MARK with the argument, instead of {}
    #[arg(short = 'I', value_name = "MARK", hide_short_help = true)]
    mark: Option<String>,
}

/// Parses a separator such as `:::`, which begins a list after COMMAND. Returns whether files
/// follow it, and whether the list is linked to the previous list.
fn separator(word: &OsString) -> Option<(bool, bool)> {
    let word = word.to_str()?;
    matches!(word, ":::" | ":::+" | "::::" | "::::+")
        .then(|| (word.starts_with("::::"), word.ends_with('+')))
}

/// Splits the lists off the words of COMMAND.
pub(crate) fn split_lists(command: &mut Vec<OsString>) -> Vec<ListSpec> {
    let start = command.iter().position(|word| separator(word).is_some()).unwrap_or(command.len());
    let mut lists: Vec<ListSpec> = Vec::new();
    let mut has_files = false;
    let mut links = false;
    for word in command.split_off(start) {
        if let Some((files, is_linked)) = separator(&word) {
            (has_files, links) = (files, is_linked);
            if !has_files {
                let is_linked = links && !lists.is_empty();
                lists.push(ListSpec { origin: ListOrigin::Given(Vec::new()), is_linked });
            }
        } else if has_files {
            let is_linked = links && !lists.is_empty();
            lists.push(ListSpec { origin: file(Path::new(&word)), is_linked });
        } else if let Some(ListSpec { origin: ListOrigin::Given(values), .. }) = lists.last_mut() {
            values.push(word);
        }
    }
    lists
}

/// The list in the file at `path`; `-` is standard input.
fn file(path: &Path) -> ListOrigin {
    if path == Path::new("-") { ListOrigin::Stdin } else { ListOrigin::File(path.to_owned()) }
}

impl ListArgs {
    /// Adds the options that change the result of a command.
    pub(crate) fn identify(&self, identity: &mut Identity) {
        let Self {
            mark,
            // The effect of these options already shows in the argument and the text of each
            // command.
            arg_file: _,
            null: _,
            delimiter: _,
            words: _,
            keep_blank: _,
            no_run_if_empty: _,
            colsep: _,
            csv: _,
            header: _,
            link: _,
            shuf: _,
            max_args: _,
            max_lines: _,
            fits: _,
        } = self;
        identity.add("-I", mark.iter().filter(|mark| *mark != "{}"));
    }

    /// Describes the input: the lists in the order of the command line, and how their arguments are
    /// split and grouped. With `-X`, the last arguments are spread evenly over `jobs` commands.
    pub(crate) fn input(
        &self,
        given: Vec<ListSpec>,
        blocks: Option<BlockInput>,
        jobs: NonZeroUsize,
    ) -> Input {
        let files = self.arg_file.iter();
        let files = files.map(|path| ListSpec { origin: file(path), is_linked: false });
        let mut lists: Vec<ListSpec> = files.chain(given).collect();
        if lists.is_empty() {
            lists.push(ListSpec { origin: ListOrigin::Stdin, is_linked: false });
        }
        if blocks.is_none() {
            self.warn_of_unused(&lists);
        }
        let (items, columns) = self.format();
        let is_read = lists.iter().all(|list| !matches!(list.origin, ListOrigin::Given(_)));
        let count_max = self.count_max();
        let suggests_words =
            count_max.is_some() && is_read && items == Items::Lines && columns.is_none();
        let grouping = if self.fits && !self.withholds_arguments() {
            Grouping { count_max, fits: Some(jobs) }
        } else {
            Grouping { count_max: count_max.or(Some(NonZeroUsize::MIN)), fits: None }
        };
        Input {
            lists,
            items,
            columns,
            has_own_separator: self.colsep.is_some(),
            has_header: self.has_header(),
            links_all: self.link,
            keeps_blank: self.keep_blank,
            skips_empty: self.no_run_if_empty,
            is_quiet: false,
            is_sheet: false,
            suggests_words: suggests_words && self.mark.is_none(),
            shuffles: self.shuf,
            grouping,
            blocks,
        }
    }

    /// Warns about the options that have no effect on these `lists`.
    fn warn_of_unused(&self, lists: &[ListSpec]) {
        let are_given = lists.iter().all(|list| matches!(list.origin, ListOrigin::Given(_)));
        let formats = [
            ("--null", self.null),
            ("--delimiter", self.delimiter.is_some()),
            ("--words", self.words && self.max_lines.is_none()),
        ];
        for (option, _) in formats.into_iter().filter(|(_, is_set)| *is_set && are_given) {
            no_effect::warn(option, "on the arguments after :::");
        }
        if self.link && lists.len() == 1 {
            no_effect::warn("--link", "with only one list");
        }
        if self.csv && self.colsep.as_ref().is_some_and(|it| parse_byte(it.as_str()).is_err()) {
            no_effect::warn("--colsep", "with --csv, unless it is one character");
        }
    }

    /// How a list is divided into arguments, and each of them into values.
    fn format(&self) -> (Items, Option<Columns>) {
        let columns = self.colsep.clone().map(Columns::At);
        match self.delimiter {
            Some(delimiter) => (Items::EndingIn(delimiter), columns),
            None if self.null => (Items::EndingIn(0), columns),
            None if self.words && self.max_lines.is_some() && columns.is_none() => {
                (Items::LinesOfWords, Some(Columns::Words))
            }
            None if self.words => (Items::Words, columns),
            None if self.csv => {
                let given = self.colsep.as_ref().and_then(|regex| parse_byte(regex.as_str()).ok());
                (Items::Lines, Some(Columns::Csv(Csv::new(given.unwrap_or(b',')))))
            }
            None => (Items::Lines, columns),
        }
    }

    /// Whether the first line names the columns.
    pub(crate) fn has_header(&self) -> bool {
        self.header.is_some()
    }

    /// The maximum number of arguments, or records, for each command.
    pub(crate) fn count_max(&self) -> Option<NonZeroUsize> {
        self.max_args.or(self.max_lines).and_then(NonZeroUsize::new)
    }

    /// Whether `-n 0` is given: one command runs for each argument, but does not receive it.
    pub(crate) fn withholds_arguments(&self) -> bool {
        self.max_args.or(self.max_lines) == Some(0)
    }

    /// The placeholders that a command can use for the arguments of `input`.
    pub(crate) fn syntax(&self, input: &Input) -> Syntax {
        let count = input.grouping.count().filter(|_| input.columns.is_none());
        if input.blocks.is_some() {
            return Syntax { count: Some(0), appends: false, ..Syntax::default() };
        }
        let mark = self.mark.clone().map_or_else(|| b"{}".to_vec(), String::into_bytes);
        Syntax {
            mark,
            count: count.map(|count| count * input.lists.len()),
            batch: match input.grouping {
                Grouping { count_max: Some(NonZeroUsize::MIN), .. } => None,
                Grouping { fits: Some(_), .. } => Some(Bundling::Fitting),
                Grouping { fits: None, .. } => Some(Bundling::Counted),
            },
            is_first_all: input.grouping.count_max.is_none()
                && input.lists.len() == 1
                && input.columns.is_none(),
            withholds: self.withholds_arguments(),
            appends: !self.withholds_arguments(),
            ..Syntax::default()
        }
    }
}

/// Parses a regular expression. A single character is taken literally, even `|` or `(`.
fn parse_separator(text: &str) -> Result<Regex, InvalidSeparator> {
    let pattern = if text.chars().count() == 1 { regex::escape(text) } else { text.to_owned() };
    RegexBuilder::new(&pattern).unicode(false).build().map_err(InvalidSeparator)
}

/// An invalid regular expression. The message is the last line of the error, without the drawing of
/// the pattern above it.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.to_string().lines().last().unwrap_or_default())]
struct InvalidSeparator(regex::Error);

/// Parses a character of one byte, which may also be written as `\t`, `\n`, `\0` or `\x1f`.
fn parse_byte(text: &str) -> Result<u8, &'static str> {
    let escaped = match text {
        "\\t" => Some(b'\t'),
        "\\n" => Some(b'\n'),
        "\\0" => Some(0),
        "\\\\" => Some(b'\\'),
        _ => text.strip_prefix("\\x").and_then(|hex| u8::from_str_radix(hex, 16).ok()),
    };
    match (escaped, text.as_bytes()) {
        (Some(byte), _) => Ok(byte),
        (None, [byte]) => Ok(*byte),
        // An escaped character that `parse_separator` has quoted.
        (None, [b'\\', byte]) if !byte.is_ascii_alphanumeric() => Ok(*byte),
        _ => Err("write one character, such as `,` or `\\t`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(words: &str) -> (Vec<OsString>, Vec<ListSpec>) {
        let mut command: Vec<_> = words.split_whitespace().map(OsString::from).collect();
        let lists = split_lists(&mut command);
        (command, lists)
    }

    fn given(values: &[&str], is_linked: bool) -> ListSpec {
        ListSpec {
            origin: ListOrigin::Given(values.iter().map(OsString::from).collect()),
            is_linked,
        }
    }

    fn named(path: &str, is_linked: bool) -> ListSpec {
        ListSpec { origin: ListOrigin::File(path.into()), is_linked }
    }

    #[test]
    fn lists_follow_the_command() {
        assert_eq!(split("echo a"), (vec!["echo".into(), "a".into()], vec![]));
        let lists = vec![given(&["a", "b"], false), given(&["1"], true), given(&[], false)];
        assert_eq!(split("echo ::: a b :::+ 1 :::"), (vec!["echo".into()], lists));
    }

    #[test]
    fn each_file_is_a_list() {
        let stdin = ListSpec { origin: ListOrigin::Stdin, is_linked: false };
        let lists = vec![stdin, named("x", false), named("y", true), given(&["a"], false)];
        assert_eq!(split(":::: - x ::::+ y ::: a"), (vec![], lists));
        assert_eq!(split("::::+ x y").1, [named("x", false), named("y", true)]);
    }

    #[test]
    fn separators_are_single_characters_or_expressions() {
        assert!(parse_separator("|").unwrap().is_match(b"a|b"));
        assert_eq!(parse_separator("|").unwrap().split(b"a|b").count(), 2);
        assert_eq!(parse_separator(r"\t").unwrap().split(b"a\tb").count(), 2);
        assert_eq!(parse_separator(r"\s+").unwrap().split(b"a  b").count(), 2);
        assert!(parse_separator("(").is_ok() && parse_separator("(a").is_err());
        let bytes = ["\\t", ";", "\\x1f", "\\|"].map(|text| parse_byte(text).unwrap());
        assert_eq!(bytes, [b'\t', b';', 0x1f, b'|']);
        assert!(parse_byte("ab").is_err());
    }
}
