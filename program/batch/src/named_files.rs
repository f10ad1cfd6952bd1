//! The files that a command names.

use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{self, Path, PathBuf};

pub use stamps::FileStamps;
pub(crate) use stamps::{Sharing, TreeScanner};
use words::words_of;

mod stamps;
mod words;

/// Gives each path a single spelling: relative to the working directory if the path is below it,
/// and otherwise absolute.
pub(crate) fn from_here(path: &Path) -> String {
    let absolute = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let relative = absolute.strip_prefix(env::current_dir().unwrap_or_default());
    let plain: PathBuf = relative.unwrap_or(&absolute).components().collect();
    if plain.is_empty() { ".".to_owned() } else { plain.display().to_string() }
}

/// What a command names.
#[derive(Debug, Default)]
pub struct NamedFiles {
    pub(crate) paths: Vec<PathBuf>,
    /// The words with wildcards, in the syntax of [`glob`].
    pub(crate) patterns: Vec<String>,
}

impl NamedFiles {
    /// The words of a shell `command`, given that the command starts in `directory`. Files that the
    /// command appends to are left out, since other commands append to them too.
    pub(crate) fn of(command: &OsStr, directory: &Path) -> Self {
        let mut directory = directory.to_owned();
        let mut named = Self::default();
        let mut words = words_of(command.as_bytes()).into_iter();
        while let Some(word) = words.next() {
            let text = word.text();
            // An option or a variable may have the file as its value.
            let value = text.splitn(2, |byte| *byte == b'=').nth(1);
            let names = match &text[..] {
                b">>" => {
                    words.next();
                    continue;
                }
                b"cd" => {
                    directory.push(OsStr::from_bytes(&words.next().unwrap_or_default().text()));
                    continue;
                }
                [b'-', b'-', ..] | [b'-'] | [b'-', _] => [value, None],
                [b'-', _, attached @ ..] => [value, Some(attached)],
                whole => [value, Some(whole)],
            };
            let names = names.into_iter().flatten();
            named.paths.extend(names.map(|name| directory.join(OsStr::from_bytes(name))));
            // A word may be a program itself, as after `sh -c`.
            if text.iter().any(|byte| b" (".contains(byte)) {
                let inner = words_of(&text).into_iter().map(|it| it.text());
                let inner = inner.map(|name| directory.join(OsStr::from_bytes(&name)));
                named.paths.extend(inner.filter(|path| path.is_file()));
            }
            named.patterns.extend(word.pattern().and_then(|pattern| {
                let directory = glob::Pattern::escape(directory.to_str()?);
                Path::new(&directory).join(pattern).to_str().map(str::to_owned)
            }));
        }
        named
    }
}

/// The paths that a shell `command` [names](NamedFiles::of).
pub fn paths_in(command: &OsStr, directory: &Path) -> Vec<PathBuf> {
    NamedFiles::of(command, directory).paths
}

/// The first pipe that `command` has from a process substitution of the calling shell, such as
/// `/dev/fd/63`.
pub fn substitution_in(command: &OsStr) -> Option<PathBuf> {
    // Scripts use the descriptors below 10 themselves, mostly for their logs.
    let is_of_shell = |path: &PathBuf| {
        path.parent().is_some_and(|folder| folder.ends_with("fd"))
            && path.file_name().and_then(|name| name.to_str()?.parse::<u32>().ok()) >= Some(10)
            && path.metadata().is_ok_and(|file| file.file_type().is_fifo())
    };
    command.as_bytes().windows(4).find(|part| part == b"/fd/")?;
    paths_in(command, Path::new("")).into_iter().find(is_of_shell)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_follow_quotes_options_and_cd() {
        let command = r#"./x -v <'a b' >> log;cd "sub" || y --in=c\ d"#;
        let expected = ["w/./x", "w/a b", "w/sub/y", "w/sub/c d"];
        assert_eq!(paths_in(command.as_ref(), "w".as_ref()), expected.map(PathBuf::from));
    }

    #[test]
    fn only_what_the_shell_would_expand_is_expanded() {
        let command = r#"a.{x,y{1,2}} '{b,c}' -fref '$HOME' "${CARGO_PKG_NAME}"/$UNSET"#;
        let expected =
            ["a.x", "a.y1", "a.x", "a.y2", "{b,c}", "ref", "$HOME", "tripod-batch/$UNSET"];
        assert_eq!(paths_in(command.as_ref(), "".as_ref()), expected.map(PathBuf::from));
        let named = NamedFiles::of("[ 'a.*' ] && cat 's?'_**.fq".as_ref(), "w[1]".as_ref());
        assert_eq!(named.patterns, ["w[[]1[]]/s[?]_*.fq"]);
        let script = "case a in *7|*8) ls b*;; *) :;; esac; [[ a == *.gz ]] && : $((2 * 3)) c*; sql <<E\nselect *\nE";
        assert_eq!(NamedFiles::of(script.as_ref(), "".as_ref()).patterns, ["b*", "c*"]);
    }
}
