//! The files that a command names.

use std::env;
use std::ffi::OsStr;
use std::mem::take;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileTypeExt;
use std::path::{self, Path, PathBuf};

pub use stamps::FileStamps;
pub(crate) use stamps::{Sharing, TreeScanner};

mod stamps;

/// Gives each path a single spelling: relative to the working directory if the path is below it,
/// and otherwise absolute.
pub(crate) fn from_here(path: &Path) -> String {
    let absolute = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let relative = absolute.strip_prefix(env::current_dir().unwrap_or_default());
    let plain: PathBuf = relative.unwrap_or(&absolute).components().collect();
    if plain.is_empty() { ".".to_owned() } else { plain.display().to_string() }
}

/// The words of a shell `command` as paths, given that the command starts in `directory`. Files
/// that the command appends to are left out, since other commands append to them too.
pub fn paths_in(command: &OsStr, directory: &Path) -> Vec<PathBuf> {
    let mut directory = directory.to_owned();
    let mut paths = Vec::new();
    let mut words = words_of(command.as_bytes()).into_iter();
    while let Some(word) = words.next() {
        match &word[..] {
            b">>" => drop(words.next()),
            b"cd" => directory.push(OsStr::from_bytes(&words.next().unwrap_or_default())),
            [b'-', ..] if !word.contains(&b'=') => {}
            _ => {
                // An option or a variable may have the file as its value.
                let value = word.splitn(2, |byte| *byte == b'=').skip(1);
                let names = value.chain([&word[..]]);
                paths.extend(names.map(|name| directory.join(OsStr::from_bytes(name))));
            }
        }
    }
    paths
}

/// The first pipe that `command` has from a process substitution of the calling shell, such as
/// `/dev/fd/63`.
pub(crate) fn substitution_in(command: &OsStr) -> Option<PathBuf> {
    // Scripts use the descriptors below 10 themselves, mostly for their logs.
    let is_of_shell = |path: &PathBuf| {
        path.parent().is_some_and(|folder| folder.ends_with("fd"))
            && path.file_name().and_then(|name| name.to_str()?.parse::<u32>().ok()) >= Some(10)
            && path.metadata().is_ok_and(|file| file.file_type().is_fifo())
    };
    command.as_bytes().windows(4).find(|part| part == b"/fd/")?;
    paths_in(command, Path::new("")).into_iter().find(is_of_shell)
}

/// Splits at blanks and operators, and removes quotes. Of the operators, only `>>` remains.
fn words_of(command: &[u8]) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut word = Vec::new();
    let mut quote = None;
    let mut bytes = command.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        match (quote, byte) {
            (Some(open), _) if byte == open => quote = None,
            (None | Some(b'"'), b'\\') => word.extend(bytes.next()),
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'>') if bytes.next_if_eq(&b'>').is_some() => {
                words.extend([take(&mut word), b">>".to_vec()]);
            }
            (None, _) if b" \t\n;|&<>()`".contains(&byte) => words.push(take(&mut word)),
            _ => word.push(byte),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_follow_quotes_options_and_cd() {
        let command = r#"./x -v <'a b' >> log;cd "sub" || y --in=c\ d"#;
        let expected = ["w/./x", "w/a b", "w/sub/y", "w/sub/c d", "w/sub/--in=c d"];
        assert_eq!(paths_in(command.as_ref(), "w".as_ref()), expected.map(PathBuf::from));
    }
}
