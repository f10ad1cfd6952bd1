//! The files that a command names, and whether they have changed since it ended.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsStr;
use std::mem::take;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{self, Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// For each file its size, and the seconds and nanoseconds of its last modification.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FileStamps(BTreeMap<String, (u64, i64, i64)>);

impl FileStamps {
    /// The present state of each of `paths` that is an ordinary file.
    pub fn of(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let stamped = |path: PathBuf| {
            let stamp = stamp(&path)?;
            Some((path.into_string().ok()?, stamp))
        };
        Self(paths.into_iter().filter_map(stamped).collect())
    }

    /// Makes a file count as changed if it was modified after the command's `start`, although the
    /// command `only_reads` it. The stamp of such a file is set back to `start`.
    pub(crate) fn mark_changed_inputs(
        &mut self,
        start: SystemTime,
        only_reads: impl Fn(&Path) -> bool,
    ) {
        let start = start.duration_since(UNIX_EPOCH).unwrap_or_default();
        let start = (start.as_secs().cast_signed(), i64::from(start.subsec_nanos()));
        for (path, (_, seconds, nanoseconds)) in &mut self.0 {
            if (*seconds, *nanoseconds) > start && only_reads(path.as_ref()) {
                (*seconds, *nanoseconds) = start;
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Splits off the stamp of the file at `path`.
    pub fn take(&mut self, path: &Path) -> Self {
        let name = from_here(path);
        Self(self.0.extract_if(.., |known, _| from_here(known.as_ref()) == name).collect())
    }

    /// A phrase such as "a.txt has changed" for each file that is no longer as it was.
    pub fn changes(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|(path, then)| match stamp(Path::new(path)) {
            None => Some(format!("{path} has been removed")),
            Some(now) => (now != *then).then(|| format!("{path} has changed")),
        })
    }
}

fn stamp(path: &Path) -> Option<(u64, i64, i64)> {
    // A name such as `/dev/stdout` means another file in each process.
    let is_device = path.starts_with("/dev") && !path.starts_with("/dev/shm");
    let file = path.metadata().ok().filter(|file| file.is_file() && !is_device)?;
    Some((file.len(), file.mtime(), file.mtime_nsec()))
}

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
