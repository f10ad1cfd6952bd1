//! How make, ninja and cargo learn of a jobserver, and what would make them ignore it.
//!
//! No single form serves all. make before 4.4 fails on `--jobserver-auth=fifo:PATH`, and ninja knows no other. But make
//! takes what follows `--` in `MAKEFLAGS` for variables, and the others take the last such word wherever it stands. So
//! the named pipe comes last, and make gets descriptors. It gets them only if somebody has asked for several jobs: not
//! every Makefile can run in parallel.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroUsize;
use std::os::fd::RawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::process::{Command, Stdio};

/// The commands of cargo, besides `run`, whose `-j` counts compilers.
const CARGO_BUILDS: [&str; 12] =
    ["b", "bench", "build", "c", "check", "clippy", "d", "doc", "fix", "install", "t", "test"];
/// The short options of make that take no value.
const MAKE_SWITCHES: &str = "BdeikLnpqrRsStw";

/// Whether `flags` name a jobserver, other than a pipe that is gone with the command that had it.
pub(super) fn have_jobserver(flags: &OsStr) -> bool {
    let flags = flags.to_string_lossy();
    let mut named =
        flags.split(' ').filter_map(|word| word.strip_prefix("--jobserver-")?.split_once('='));
    let last = named.rfind(|(option, _)| ["auth", "fds"].contains(option));
    last.is_some_and(|(_, server)| {
        server.strip_prefix("fifo:").is_none_or(|path| Path::new(path).exists())
    })
}

/// Whether all clients read `path` as it is.
pub(super) fn can_name(path: &Path) -> bool {
    path.to_str().is_some_and(|path| {
        !path.contains(|letter: char| letter.is_whitespace() || "\\$#".contains(letter))
    })
}

/// The flags without a number of jobs or an old jobserver, and that number.
pub(super) fn without_jobs(flags: &OsStr) -> (OsString, Option<NonZeroUsize>) {
    let words = flags
        .as_bytes()
        .split(|byte| *byte == b' ')
        .filter(|word| !word.starts_with(b"--jobserver-"));
    let mut words: Vec<OsString> = words.map(|word| OsStr::from_bytes(word).into()).collect();
    let jobs = take_option(&mut words, true);
    (words.join(OsStr::new(" ")), jobs)
}

/// The flags `before` with a jobserver at `path`, and for make at these `ends`.
pub(super) fn naming(before: &OsStr, path: &Path, ends: Option<[RawFd; 2]>) -> OsString {
    let (mut flags, variables) = split(before);
    flags.push(
        ends.map(|[read, write]| format!(" -j --jobserver-auth={read},{write}"))
            .unwrap_or_default(),
    );
    flags.extend([
        " --".as_ref(),
        &*variables,
        " --jobserver-auth=fifo:".as_ref(),
        path.as_os_str(),
    ]);
    flags
}

/// The flags `before` with a number of jobs.
pub(super) fn with_jobs(before: &OsStr, jobs: NonZeroUsize) -> OsString {
    let (mut flags, variables) = split(before);
    flags.push(format!(" -j{jobs}"));
    if !variables.is_empty() {
        flags.extend([" --".as_ref(), &*variables]);
    }
    flags
}

/// What stands before `--`, and what after.
fn split(flags: &OsStr) -> (OsString, OsString) {
    let flags = [b" ", flags.as_bytes(), b" "].concat();
    let at = flags.windows(4).position(|bytes| bytes == b" -- ");
    let (options, variables) =
        at.map_or((&flags[..], &[][..]), |at| (&flags[..at], &flags[at + 3..]));
    let options = options.get(1..).unwrap_or_default();
    [options, variables].map(|part| OsString::from_vec(part.trim_ascii_end().to_vec())).into()
}

/// Removes the number of jobs from a command line of make, ninja or cargo, and returns it.
pub(super) fn take_jobs(words: &mut Vec<OsString>) -> Option<NonZeroUsize> {
    let is_option = |word: &OsString| matches!(word.as_bytes().first(), Some(b'+' | b'-'));
    let verb = (1..words.len()).find(|at| !is_option(&words[*at]));
    match (Path::new(words.first()?).file_name()?.to_str()?, verb.and_then(|at| words[at].to_str()))
    {
        ("make" | "gmake", _) => take_option(words, true),
        // The tools of ninja have options of their own.
        ("ninja", _) if !words.iter().any(|word| word == "-t") => {
            let mut rest = words.clone();
            let jobs = take_option(&mut rest, false).filter(|_| is_client_ninja(&words[0]))?;
            *words = rest;
            Some(jobs)
        }
        ("cargo", Some("r" | "run")) => {
            // From the first word that may be no option of cargo, all belong to the program.
            let is_own = |at: &usize| {
                is_option(&words[*at]) || ["-j", "--jobs"].iter().any(|name| words[at - 1] == *name)
            };
            let of_program = words
                .split_off((verb? + 1..words.len()).find(|at| !is_own(at)).unwrap_or(words.len()));
            let jobs = take_option(words, false);
            words.extend(of_program);
            jobs
        }
        ("cargo", Some(verb)) if CARGO_BUILDS.contains(&verb) => take_option(words, false),
        _ => None,
    }
}

/// Whether this ninja knows jobservers. An older one would take all processors without its `-j`.
fn is_client_ninja(program: &OsStr) -> bool {
    let output = Command::new(program).arg("--version").stdin(Stdio::null()).output();
    let version = output
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default();
    let numbers = version.trim().split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.take(2).ge([1, 13])
}

/// Removes `-j 8`, `-j8`, `--jobs 8` and `--jobs=8` before `--`, and returns the last number. For make, `-j` alone sets
/// no limit, and it can follow other letters, as in `-sj8`.
fn take_option(words: &mut Vec<OsString>, is_make: bool) -> Option<NonZeroUsize> {
    let number = |text: &str| text.parse::<NonZeroUsize>().ok();
    let (mut jobs, mut at) = (None, 0);
    while let Some(word) = words.get(at).filter(|word| *word != "--") {
        let word = word.to_string_lossy().into_owned();
        let long =
            word.strip_prefix("--jobs").map(|rest| ("", rest.strip_prefix('=').unwrap_or(rest)));
        let are_switches =
            |letters: &str| letters.chars().all(|letter| is_make && MAKE_SWITCHES.contains(letter));
        let short =
            || word.strip_prefix('-')?.split_once('j').filter(|(letters, _)| are_switches(letters));
        let next = words.get(at + 1).and_then(|next| number(next.to_str()?));
        let found = long.or_else(short).and_then(|(letters, value)| match (value, next) {
            ("", Some(jobs)) => Some((letters, jobs, 2)),
            ("", None) => is_make.then_some((letters, NonZeroUsize::MAX, 1)),
            (value, _) => Some((letters, number(value)?, 1)),
        });
        match found {
            Some((letters, number, count)) => {
                jobs = Some(number);
                words.splice(
                    at..at + count,
                    (!letters.is_empty()).then(|| format!("-{letters}").into()),
                );
            }
            None => at += 1,
        }
    }
    jobs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_jobs_of_a_build_are_taken_from_its_words() {
        for (line, rest, jobs) in [
            ("make -j 8 all", "make all", 8),
            ("/usr/bin/gmake -j2 -k --jobs=4", "/usr/bin/gmake -k", 4),
            ("make -j all", "make all", usize::MAX),
            ("make all", "make all", 0),
            ("make -skj8 -fjobs.mk -Cj2", "make -sk -fjobs.mk -Cj2", 8),
            ("/no/such/ninja -j 3", "/no/such/ninja -j 3", 0),
            ("cargo run -j 2 --release input -j 4", "cargo run --release input -j 4", 2),
            ("cargo +nightly test --jobs 2 -- -j 5", "cargo +nightly test -- -j 5", 2),
            ("cargo build -j -1", "cargo build -j -1", 0),
            ("cargo nextest run -j 2", "cargo nextest run -j 2", 0),
            ("tar -j 8", "tar -j 8", 0),
        ] {
            let mut words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert_eq!(take_jobs(&mut words), NonZeroUsize::new(jobs), "{line}");
            assert_eq!(words.join(OsStr::new(" ")), rest);
        }
    }

    #[test]
    fn flags_of_the_user_stay() {
        for (before, jobs, after) in [
            ("", 0, " -- --jobserver-auth=fifo:/p"),
            ("-j8", 8, " -j --jobserver-auth=3,4 -- --jobserver-auth=fifo:/p"),
            (
                "k -j 2 -- A=-j\\ 1",
                2,
                "k -j --jobserver-auth=3,4 -- A=-j\\ 1 --jobserver-auth=fifo:/p",
            ),
            (" -- --jobserver-auth=fifo:/gone", 0, " -- --jobserver-auth=fifo:/p"),
        ] {
            assert!(!have_jobserver(before.as_ref()));
            let (rest, found) = without_jobs(before.as_ref());
            assert_eq!(found, NonZeroUsize::new(jobs));
            assert_eq!(naming(&rest, "/p".as_ref(), found.map(|_| [3, 4])), after);
        }
        assert_eq!(with_jobs("k -- A=1".as_ref(), NonZeroUsize::MIN), "k -j1 -- A=1");
        assert!(have_jobserver("-j2 --jobserver-auth=3,4".as_ref()));
    }
}
