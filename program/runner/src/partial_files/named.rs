//! Finds changes to the files that a command names.
//!
//! The kernel counts no page for a write to a tmpfs, or to the end of a file to which another
//! command has just appended. So its counts cannot tell `date >> rows` from `now=$(date)`. The time
//! of `rows` can.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tripod_os::process::open_files;

/// How much of a script is read, and how many names are looked up.
const SCRIPT_BYTES_MAX: u64 = 64 << 10;
const NAMES_MAX: usize = 4096;
/// How many names are looked up before a command starts.
const FIRST_NAMES_MAX: usize = 32;
const SCRIPT_ENDINGS: &[&str] =
    &["awk", "bash", "jl", "js", "lua", "mjs", "php", "pl", "py", "r", "rb", "sh"];
const SEPARATORS: &[u8] = b" \t\r\n;|&<>()=,`\"'";

/// What is needed to find the files of a command, and the time at which it has begun.
#[derive(Debug)]
pub(crate) struct NamedFiles {
    pub(crate) words: Vec<OsString>,
    pub(crate) directory: PathBuf,
    pub(crate) variables: Vec<(OsString, OsString)>,
    pub(crate) since: SystemTime,
}

impl NamedFiles {
    /// Whether a file has changed that the command or one of its scripts names, other than those
    /// that are `explained`.
    pub(crate) fn has_change(&self, explained: impl Fn(&Path) -> bool) -> bool {
        let mut files = self.paths().into_iter().flat_map(|path| path.canonicalize());
        files.any(|it| self.has_changed(&it) && !explained(&it))
    }

    /// The folders in which the command may write files of computed names: its directory, the
    /// folders that it names, and those in which it names a missing file, as `out/part-` does.
    pub(crate) fn folders(&self) -> Vec<PathBuf> {
        let folder_of = |path: PathBuf| match path.canonicalize() {
            Ok(path) => path.is_dir().then_some(path),
            Err(_) => path.parent()?.canonicalize().ok().filter(|it| it.is_dir()),
        };
        let paths = BTreeSet::from_iter(self.paths());
        let folders = paths.into_iter().filter_map(folder_of);
        // In a script, `/` alone is a division.
        let folders = folders.filter(|it| *it != Path::new("/") && open_files::is_of_user(it));
        Vec::from_iter(BTreeSet::from_iter(folders.chain(self.directory.canonicalize())))
    }

    /// The paths that the command and its scripts name.
    fn paths(&self) -> Vec<PathBuf> {
        let of_words =
            Vec::from_iter(self.words.iter().flat_map(|it| self.paths_in(it)).take(NAMES_MAX));
        let scripts = of_words.iter().filter_map(|path| script_at(path));
        let of_scripts = scripts.flat_map(|text| self.paths_in(OsStr::from_bytes(&text)));
        of_words.iter().cloned().chain(of_scripts.take(NAMES_MAX)).collect()
    }

    fn has_changed(&self, path: &Path) -> bool {
        let is_recent = |file: fs::Metadata| {
            file.is_file() && file.len() > 0 && file.modified().is_ok_and(|at| at >= self.since)
        };
        open_files::is_of_user(path) && path.metadata().is_ok_and(is_recent)
    }

    /// Whether the command or a script among its first words contains one of these `texts`.
    pub(crate) fn mention_any(&self, texts: &[&str]) -> bool {
        let has_any = |bytes: &[u8]| {
            let whole = String::from_utf8_lossy(bytes);
            texts.iter().any(|text| whole.contains(text))
        };
        let paths = self.words.iter().flat_map(|it| self.paths_in(it)).take(FIRST_NAMES_MAX);
        self.words.iter().any(|word| has_any(word.as_bytes()))
            || BTreeSet::from_iter(paths).iter().flat_map(|it| script_at(it)).any(|it| has_any(&it))
    }

    /// The paths that a `text` may stand for: as a whole, between quotes, and word by word.
    fn paths_in(&self, text: &OsStr) -> Vec<PathBuf> {
        let bytes = text.as_bytes();
        let quoted = bytes.split(|byte| b"\"'".contains(byte));
        let names = quoted.chain(bytes.split(|byte| SEPARATORS.contains(byte)));
        // A script names a variable without `$` too, as in `os.environ["OUT"]` or `env.OUT`.
        let words = bytes.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
        let values = words.filter_map(|word| self.variable(OsStr::from_bytes(word)));
        let values = values.filter(|value| Path::new(value).is_absolute());
        let names = values.chain(names.map(|name| self.expand(name))).filter(|it| !it.is_empty());
        names.map(|name| self.directory.join(name)).collect()
    }

    /// The value that a variable has in the environment of the command.
    fn variable(&self, name: &OsStr) -> Option<OsString> {
        let own = self.variables.iter().find(|(own, _)| own == name);
        own.map(|(_, value)| value.clone()).or_else(|| std::env::var_os(name))
    }

    /// Replaces the variables of the environment in `name`. The name ends before any other
    /// variable.
    fn expand(&self, name: &[u8]) -> OsString {
        let mut parts = name.split(|byte| *byte == b'$');
        let mut expanded = OsStr::from_bytes(parts.next().unwrap_or_default()).to_owned();
        for part in parts {
            let part = part.trim_prefix(b"{");
            let len =
                part.iter().take_while(|it| it.is_ascii_alphanumeric() || **it == b'_').count();
            let (variable, rest) = (OsStr::from_bytes(&part[..len]), &part[len..]);
            let Some(value) = self.variable(variable) else { break };
            expanded.extend([&*value, OsStr::from_bytes(rest.trim_prefix(b"}"))]);
        }
        expanded
    }
}

/// The beginning of the file at `path`, if that is a script.
fn script_at(path: &Path) -> Option<Vec<u8>> {
    let path = path.canonicalize().ok().filter(|it| open_files::is_of_user(it) && it.is_file())?;
    let mut text = Vec::new();
    File::open(&path).ok()?.take(SCRIPT_BYTES_MAX).read_to_end(&mut text).ok()?;
    let ending = path.extension().unwrap_or_default();
    let has_ending = SCRIPT_ENDINGS.iter().any(|it| ending.eq_ignore_ascii_case(it));
    (has_ending || text.starts_with(b"#!")).then_some(text)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_change_is_found_wherever_the_command_names_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let since = SystemTime::now() - Duration::from_secs(60);
        for (name, text, is_old) in [
            ("new rows", "1", false),
            ("rows", "1", false),
            ("old", "1", true),
            ("job", "#!/bin/sh\ndate >>rows", true),
        ] {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            if is_old {
                File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
        }
        let has_change = |text: &str, explained: &str| {
            let variables = vec![
                ("NAME".into(), "row".into()),
                ("OUT".into(), folder.path().join("rows").into()),
            ];
            let files = NamedFiles {
                words: vec![text.into()],
                directory: folder.path().into(),
                variables,
                since,
            };
            files.has_change(|path| path.ends_with(explained))
        };
        for text in [
            "date>>rows;job",
            "tee -a 'new rows'",
            "job --to=${NAME}s",
            "./job",
            "new rows",
            "open(environ['OUT'])",
        ] {
            assert!(has_change(text, "other"), "{text}");
        }
        for text in
            ["sort old > missing", "cat /proc/self/stat /dev/null", "date >> rows", "$UNKNOWN"]
        {
            assert!(!has_change(text, "rows"), "{text}");
        }
    }
}
