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

/// The commands of cargo whose `-j` counts compilers.
const CARGO_BUILDS: [&str; 14] = [
    "b", "bench", "build", "c", "check", "clippy", "d", "doc", "fix", "install", "r", "run", "t",
    "test",
];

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
    let before = [before.as_bytes(), b" "].concat();
    let split = if before.starts_with(b"-- ") {
        Some(0)
    } else {
        before.windows(4).position(|bytes| bytes == b" -- ")
    };
    let (options, variables) = before.split_at(split.unwrap_or(before.len()));
    let for_make = ends
        .map(|[read, write]| format!(" -j --jobserver-auth={read},{write}"))
        .unwrap_or_default();
    let variables = if split.is_some() { variables.trim_ascii() } else { b"--" };
    let path = path.as_os_str().as_bytes();
    let parts = [
        options.trim_ascii_end(),
        for_make.as_bytes(),
        b" ",
        variables,
        b" --jobserver-auth=fifo:",
        path,
    ];
    OsString::from_vec(parts.concat())
}

/// Removes the number of jobs from a command line of make, ninja or cargo, and returns it.
pub(super) fn take_jobs(words: &mut Vec<OsString>) -> Option<NonZeroUsize> {
    let is_verb =
        |word: &&OsString| !word.as_bytes().starts_with(b"+") && !word.as_bytes().starts_with(b"-");
    let verb = words.iter().skip(1).find(is_verb).and_then(|verb| verb.to_str());
    match Path::new(words.first()?).file_name()?.to_str()? {
        "make" | "gmake" => take_option(words, true),
        // The tools of ninja have options of their own.
        "ninja" if !words.iter().any(|word| word == "-t") => take_option(words, false),
        "cargo" if verb.is_some_and(|verb| CARGO_BUILDS.contains(&verb)) => {
            take_option(words, false)
        }
        _ => None,
    }
}

/// Removes `-j 8`, `-j8`, `--jobs 8` and `--jobs=8` before `--`, and returns the last number. `-j` alone sets no limit
/// where it `may_be_bare`.
fn take_option(words: &mut Vec<OsString>, may_be_bare: bool) -> Option<NonZeroUsize> {
    let (mut jobs, mut at) = (None, 0);
    while let Some(word) =
        words.get(at).filter(|word| *word != "--").map(|word| word.to_string_lossy())
    {
        let number = |text: &str| text.parse::<NonZeroUsize>().ok();
        let next = words.get(at + 1).and_then(|next| number(next.to_str()?));
        let found = match word
            .strip_prefix("--jobs=")
            .or(word.strip_prefix("--jobs"))
            .or(word.strip_prefix("-j"))
        {
            Some("") => {
                next.map(|jobs| (jobs, 2)).or(may_be_bare.then_some((NonZeroUsize::MAX, 1)))
            }
            attached => attached.and_then(number).map(|jobs| (jobs, 1)),
        };
        match found {
            Some((number, count)) => {
                jobs = Some(number);
                words.drain(at..at + count);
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
            ("ninja -C out -j 3", "ninja -C out", 3),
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
        assert!(have_jobserver("-j2 --jobserver-auth=3,4".as_ref()));
    }
}
