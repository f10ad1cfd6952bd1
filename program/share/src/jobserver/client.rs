//! Which commands get a jobserver, in which form, and with which limit.
//!
//! All programs below a command see its jobserver, and no form suits all: make before 4.4 fails on
//! a named pipe, Python and Node close descriptors, and a Makefile that was never run in parallel
//! may fail if it is. So only make and cargo get a jobserver, and only where they would create one
//! themselves, in the same form. The programs below them then see no difference.

use std::env;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::flags::{self, MakeFlags};
use super::{MAKE_VARIABLE, Variables, is_inherited};
use tripod_machine::cargo_config::{self, Configuration};

/// The verbs of cargo that only build.
const CARGO_BUILDS: [&str; 11] =
    ["b", "build", "c", "check", "clippy", "d", "doc", "fix", "install", "rustc", "rustdoc"];
/// The verbs of cargo that also run programs of the user, unless they get `--no-run`.
const CARGO_TESTS: [&str; 3] = ["bench", "t", "test"];

/// A program that has an option `-j`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tool {
    Make,
    Ninja,
    Cargo,
}

impl Tool {
    /// The tool that `words` run; `None` unless each `-j` before `--` is sure to be that tool's
    /// number of jobs.
    pub(super) fn of(words: &[OsString]) -> Option<Self> {
        let builds = |verb: &str| CARGO_BUILDS.contains(&verb) || CARGO_TESTS.contains(&verb);
        match Path::new(words.first()?).file_name()?.to_str()? {
            "make" | "gmake" => Some(Self::Make),
            // The subtools of ninja (`-t`) have options of their own.
            "ninja" => {
                words.iter().all(|word| !word.as_bytes().starts_with(b"-t")).then_some(Self::Ninja)
            }
            "cargo" => builds(cargo_verb(words)?).then_some(Self::Cargo),
            _ => None,
        }
    }

    /// Splits the number of jobs off the command line, and returns the remaining words and the
    /// number. `None` if the line may contain a number of jobs in an unknown form.
    pub(super) fn split_jobs(
        self,
        words: &[OsString],
    ) -> Option<(Vec<OsString>, Option<NonZeroUsize>)> {
        let mut rest = words.to_vec();
        let jobs = flags::take_jobs(&mut rest, self == Self::Make);
        (!flags::may_have_jobs(&rest)).then_some((rest, jobs))
    }
}

/// The form in which the jobserver is passed to a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    MakeWithPath,
    MakeWithDescriptors,
    /// GNU make before 4.2, such as version 3.81 on macOS.
    OldMake,
    Cargo,
}

/// A command that can use a jobserver.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) form: Form,
    /// The command without its `-j`, which would override the jobserver.
    pub(super) words: Vec<OsString>,
    /// The most jobs that it may run; at least two.
    pub(super) jobs: NonZeroUsize,
    /// Whether the limit of `jobs` comes from the command line or from `tripod share -j`.
    is_given: bool,
}

impl Client {
    /// Returns the client for `words`, if the command can use a jobserver. `asked` is the limit of
    /// `tripod share -j`. Without any limit, cargo runs a job for each of the `processors`.
    pub(super) fn of(
        words: &[OsString],
        asked: Option<NonZeroUsize>,
        processors: impl FnOnce() -> NonZeroUsize,
    ) -> Option<Self> {
        let tool = Tool::of(words).filter(|_| !is_inherited())?;
        let (words, of_words) = tool.split_jobs(words)?;
        let limit = |own: Option<NonZeroUsize>| of_words.or(own).into_iter().chain(asked).min();
        let several = |jobs: &NonZeroUsize| jobs.get() > 1;
        let (jobs, form) = match tool {
            Tool::Make => (limit(make_flags().jobs).filter(several)?, form_of_make(&words)?),
            Tool::Cargo => {
                let configuration = Configuration::read();
                let jobs =
                    Some(limit(configuration.jobs()).unwrap_or_else(processors)).filter(several)?;
                (jobs, is_plain_build(&words, &configuration).then_some(Form::Cargo)?)
            }
            // Ninja supports only a named pipe, and would pass it on to every make below it, where
            // old versions fail.
            Tool::Ninja => return None,
        };
        Some(Self { form, words, jobs, is_given: of_words.or(asked).is_some() })
    }

    /// The variables that name the jobserver at `address`.
    pub(super) fn variables(&self, address: &str) -> Variables {
        let (jobs, option) = match self.form {
            Form::Cargo => return self.variables_of_cargo(address),
            Form::MakeWithPath | Form::MakeWithDescriptors => (self.jobs, "--jobserver-auth"),
            // If `-j` had a number, an old make would stop using the jobserver.
            Form::OldMake => (flags::UNLIMITED, "--jobserver-fds"),
        };
        vec![(MAKE_VARIABLE.into(), make_flags().with(jobs, Some(format!("{option}={address}"))))]
    }

    fn variables_of_cargo(&self, address: &str) -> Variables {
        let flags = format!("-j --jobserver-fds={address} --jobserver-auth={address}");
        // Cargo passes this number on to build scripts, as `NUM_JOBS`.
        let jobs = self
            .is_given
            .then(|| (cargo_config::JOBS_VARIABLE.into(), self.jobs.to_string().into()));
        [("CARGO_MAKEFLAGS".into(), flags.into())].into_iter().chain(jobs).collect()
    }
}

pub(super) fn make_flags() -> MakeFlags {
    MakeFlags::parse(&env::var_os(MAKE_VARIABLE).unwrap_or_default())
}

fn cargo_verb(words: &[OsString]) -> Option<&str> {
    words[1..].iter().find(|word| !matches!(word.as_bytes().first(), Some(b'+' | b'-')))?.to_str()
}

/// Whether cargo runs nothing but the build, and reads no configuration other than `configuration`.
fn is_plain_build(words: &[OsString], configuration: &Configuration) -> bool {
    let words_text: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let has = |option: &str| words_text.iter().any(|word| word.starts_with(option));
    let may_set_jobs = words_text.iter().enumerate().any(|(at, word)| {
        let next = || words_text.get(at + 1).filter(|_| word == "--config").map(AsRef::as_ref);
        let setting = word.strip_prefix("--config=").or_else(next);
        setting.is_some_and(|setting| setting.contains("jobs") || !setting.contains('='))
    });
    let verb = cargo_verb(words).unwrap_or_default();
    let runs = has("--open") || (CARGO_TESTS.contains(&verb) && !has("--no-run"));
    // `install` reads the files of the package or of the user, and not those of the working
    // directory.
    let reads_others = has("-C")
        || configuration.get(&["include"]).is_some()
        || (verb == "install"
            && (has("--path") || configuration.get(&["build", "jobs"]).is_some()));
    !(runs || may_set_jobs || reads_others || configuration.get(&["alias", verb]).is_some())
}

/// The form of the jobserver that this make would create. `None` if it is not GNU make 3.81 or
/// later, or if it has other flags that would override a jobserver.
fn form_of_make(words: &[OsString]) -> Option<Form> {
    let of_gnu = env::var("GNUMAKEFLAGS").unwrap_or_default();
    let sets_flags = words.iter().any(|word| word.as_bytes().starts_with(b"MAKEFLAGS"));
    if of_gnu.contains('j') || sets_flags || makefile_sets_jobs(words) {
        return None;
    }
    let output = Command::new(&words[0]).arg("--version").stdin(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let numbers =
        text.strip_prefix("GNU Make ")?.split(['.', '\n']).map_while(|number| number.parse().ok());
    let version: Vec<u32> = numbers.take(2).collect();
    let wants_pipe =
        env::var(MAKE_VARIABLE).is_ok_and(|flags| flags.contains("--jobserver-style=pipe"));
    if version[..] >= [4, 4][..] && !wants_pipe {
        Some(Form::MakeWithPath)
    } else if version[..] >= [4, 2][..] {
        Some(Form::MakeWithDescriptors)
    } else {
        (version[..] >= [3, 81][..]).then_some(Form::OldMake)
    }
}

/// Whether the Makefile has a line such as `MAKEFLAGS += -j8`. Only a `-j` on the command line
/// overrides that.
fn makefile_sets_jobs(words: &[OsString]) -> bool {
    let values = |short: &'static str, long: &'static str| {
        (1..words.len()).filter_map(move |at| match words[at].to_str()? {
            word if word == short || word == long => words.get(at + 1)?.to_str(),
            word => word.strip_prefix(short).or_else(|| word.strip_prefix(long)?.strip_prefix('=')),
        })
    };
    let directory: PathBuf = values("-C", "--directory").collect();
    let mut names: Vec<&str> = values("-f", "--file").collect();
    if names.is_empty() {
        names = vec!["GNUmakefile", "makefile", "Makefile"];
    }
    // Read only regular files: if the Makefile is a pipe, reading it here would leave nothing for
    // make.
    let files = names.into_iter().map(|name| directory.join(name)).filter(|path| path.is_file());
    files.filter_map(|path| std::fs::read(path).ok()).any(|bytes| {
        String::from_utf8_lossy(&bytes).lines().filter_map(|line| line.split_once('=')).any(
            |(name, value)| {
                name.trim_end_matches([' ', '\t', '+', ':', '?']).ends_with("MAKEFLAGS")
                    && value.contains('j')
            },
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_jobs_of_a_build_are_taken_from_its_words() {
        for (line, expected) in [
            ("make -j 8 all", Some(("make all", 8))),
            ("/usr/bin/gmake -j2 -k --jobs=4", Some(("/usr/bin/gmake -k", 4))),
            ("make -j all", Some(("make all", usize::MAX))),
            ("make all", Some(("make all", 0))),
            ("make -skj8 -fall.mk", Some(("make -sk -fall.mk", 8))),
            ("make -Cj2", None),
            ("ninja -j 3", Some(("ninja", 3))),
            ("ninja -t clean -j 3", None),
            ("cargo +nightly test --jobs 2 -- -j 5", Some(("cargo +nightly test -- -j 5", 2))),
            ("cargo run -j 2 input -j 4", None),
            ("cargo build -j -1", None),
            ("cargo build -qj1", None),
            ("cargo nextest run -j 2", None),
            ("tar -j 8", None),
        ] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let found = Tool::of(&words).and_then(|tool| tool.split_jobs(&words));
            let found =
                found.map(|(rest, jobs)| (rest.join(" ".as_ref() as &std::ffi::OsStr), jobs));
            assert_eq!(
                found,
                expected.map(|(rest, jobs)| (rest.into(), NonZeroUsize::new(jobs))),
                "{line}"
            );
        }
    }
}
