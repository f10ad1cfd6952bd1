//! The number of jobs and the jobserver in `MAKEFLAGS` and in command lines.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The number of jobs that stands for make's `-j` without a number.
pub(super) const UNLIMITED: NonZeroUsize = NonZeroUsize::MAX;
/// The short options of make that take no value.
const MAKE_SWITCHES: &str = "BdeikLnpqrRsStw";

/// Whether `flags` name a jobserver. A named pipe that no longer exists does not count: its command
/// has ended.
pub(super) fn have_jobserver(flags: &OsStr) -> bool {
    let flags = flags.to_string_lossy();
    let mut named =
        flags.split(' ').filter_map(|word| word.strip_prefix("--jobserver-")?.split_once('='));
    let last = named.rfind(|(option, _)| ["auth", "fds"].contains(option));
    last.is_some_and(|(_, server)| {
        server.strip_prefix("fifo:").is_none_or(|path| Path::new(path).exists())
    })
}

/// Whether `path` can be written in `MAKEFLAGS` without escaping, so that all clients read it
/// correctly.
pub(super) fn can_name(path: &Path) -> bool {
    path.to_str().is_some_and(|path| {
        !path.contains(|letter: char| letter.is_whitespace() || "\\$#".contains(letter))
    })
}

/// The value of `MAKEFLAGS`, taken apart.
#[derive(Debug)]
pub(super) struct MakeFlags {
    /// All flags except for the number of jobs and the options of an earlier jobserver.
    words: Vec<OsString>,
    pub(super) jobs: Option<NonZeroUsize>,
}

impl MakeFlags {
    pub(super) fn parse(flags: &OsStr) -> Self {
        let is_jobserver = |word: &[u8]| {
            word.starts_with(b"--jobserver-auth") || word.starts_with(b"--jobserver-fds")
        };
        let words = flags.as_bytes().split(|byte| *byte == b' ').filter(|word| !is_jobserver(word));
        let mut words: Vec<OsString> = words.map(|word| OsStr::from_bytes(word).into()).collect();
        // The first word needs no dash.
        if let Some(first) = words.first_mut()
            && first.as_bytes().contains(&b'j')
            && first.as_bytes().iter().all(u8::is_ascii_alphanumeric)
        {
            *first = [OsStr::new("-"), first].into_iter().collect();
        }
        let jobs = take_jobs(&mut words, true);
        Self { words, jobs }
    }

    /// The flags with a number of jobs, and with the option that names a `server`, as make itself
    /// passes them on.
    pub(super) fn with(mut self, jobs: NonZeroUsize, server: Option<String>) -> OsString {
        let jobs = if jobs == UNLIMITED { "-j".to_owned() } else { format!("-j{jobs}") };
        let end = self.words.iter().position(|word| word == "--").unwrap_or(self.words.len());
        self.words.splice(end..end, [jobs].into_iter().chain(server).map(OsString::from));
        self.words.join(OsStr::new(" "))
    }
}

/// Whether one of these words may be a number of jobs in a form that [`take_jobs`] does not know,
/// such as `-vj2`.
pub(super) fn may_have_jobs(words: &[OsString]) -> bool {
    words.iter().take_while(|word| *word != "--").any(|word| match word.as_bytes() {
        [b'-', b'-', name @ ..] => name.starts_with(b"j"),
        [b'-', letters @ ..] => letters.contains(&b'j'),
        _ => false,
    })
}

/// Removes `-j 8`, `-j8`, `--jobs 8` and `--jobs=8` before `--`, and returns the last number. For
/// make, `-j` alone sets no limit, and it can follow other letters, as in `-sj8`.
pub(super) fn take_jobs(words: &mut Vec<OsString>, is_make: bool) -> Option<NonZeroUsize> {
    let number = |text: &str| text.parse::<NonZeroUsize>().ok();
    let mut jobs = None;
    let mut at = 0;
    while let Some(word) = words.get(at).filter(|word| *word != "--") {
        let word = word.to_string_lossy().into_owned();
        let long = word.strip_prefix("--jobs").map(|rest| ("", rest.trim_prefix('=')));
        let are_switches =
            |letters: &str| letters.chars().all(|letter| is_make && MAKE_SWITCHES.contains(letter));
        let short =
            || word.strip_prefix('-')?.split_once('j').filter(|(letters, _)| are_switches(letters));
        let next = words.get(at + 1).and_then(|next| number(next.to_str()?));
        let found = long.or_else(short).and_then(|(letters, value)| match (value, next) {
            ("", Some(jobs)) => Some((letters, jobs, 2)),
            ("", None) => is_make.then_some((letters, UNLIMITED, 1)),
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
    fn flags_of_the_user_stay() {
        for (before, jobs, after) in [
            ("", 0, " -j2 --jobserver-auth=3,4"),
            ("-j8", 8, "-j2 --jobserver-auth=3,4"),
            ("kj3", 3, "-k -j2 --jobserver-auth=3,4"),
            ("k -j 2 -- A=-j\\ 1", 2, "k -j2 --jobserver-auth=3,4 -- A=-j\\ 1"),
            (" -- --jobserver-auth=fifo:/gone", 0, " -j2 --jobserver-auth=3,4 --"),
        ] {
            assert!(!have_jobserver(before.as_ref()));
            let flags = MakeFlags::parse(before.as_ref());
            assert_eq!(flags.jobs, NonZeroUsize::new(jobs));
            assert_eq!(
                flags.with(2.try_into().unwrap(), Some("--jobserver-auth=3,4".into())),
                after
            );
        }
        assert_eq!(
            MakeFlags::parse("k -- A=1".as_ref()).with(NonZeroUsize::MIN, None),
            "k -j1 -- A=1"
        );
        assert!(have_jobserver("-j2 --jobserver-auth=3,4".as_ref()));
    }
}
