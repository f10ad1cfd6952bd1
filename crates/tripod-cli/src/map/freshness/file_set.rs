//! Finds the files that the patterns of `inputs` or `outputs` name.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, FileType};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use crate::run_log::place::PROJECT_DIR;

/// Directories that change all the time. Only a pattern that spells out their name enters them.
const SKIPPED: [&str; 2] = [".git", PROJECT_DIR];
/// How many patterns the braces of one may stand for.
const ALTERNATIVES_MAX: usize = 1000;

/// A list of patterns, of which a later one overrules the earlier ones.
#[derive(Debug, Default)]
pub(crate) struct FileSet(Vec<Pattern>);

#[derive(Debug)]
struct Pattern {
    text: String,
    /// Whether it begins with `!`.
    excludes: bool,
    /// The components of a path for each alternative in its braces.
    paths: Vec<Vec<Part>>,
}

#[derive(Debug)]
enum Part {
    Name(OsString),
    Wildcard(glob::Pattern),
    /// `**`: any number of directories.
    Deep,
}

/// What a [`FileSet`] matches.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// Everything but directories.
    pub(super) files: BTreeSet<PathBuf>,
    /// The patterns that match nothing, not even an empty directory.
    pub(super) unmatched: Vec<String>,
}

/// A file or directory that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{}: {error}", path.display())]
pub(super) struct Unreadable {
    pub(super) path: PathBuf,
    pub(super) error: io::Error,
}

impl FileSet {
    /// # Errors
    /// A phrase about the first invalid pattern.
    pub(crate) fn parse(patterns: Vec<String>) -> Result<Self, String> {
        let set = Self(patterns.into_iter().map(Pattern::parse).collect::<Result<_, _>>()?);
        match set.0.first() {
            Some(Pattern { text, excludes: true, .. }) => {
                Err(format!("`{text}` has nothing to leave out; put it after the other patterns"))
            }
            _ => Ok(set),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Searches from `directory`, which is empty for the working directory.
    pub(super) fn find(&self, directory: &Path) -> Result<Found, Unreadable> {
        let mut found = Found::default();
        for pattern in &self.0 {
            let mut search = Search::default();
            pattern.paths.iter().try_for_each(|parts| search.follow(directory, parts))?;
            if pattern.excludes {
                found.files.retain(|file| !search.files.contains(file));
            } else if search.has_match {
                found.files.append(&mut search.files);
            } else {
                found.unmatched.push(pattern.text.clone());
            }
        }
        Ok(found)
    }
}

impl Pattern {
    fn parse(text: String) -> Result<Self, String> {
        let path = text.strip_prefix('!').unwrap_or(&text);
        if path.is_empty() {
            return Err("a pattern is empty; write for example \"src/**/*.c\"".to_owned());
        }
        let problem = |problem: &str| format!("invalid pattern `{text}`: {problem}");
        let paths = alternatives(path).ok_or_else(|| problem("too many alternatives"))?;
        let paths = paths.iter().map(|path| parts(path)).collect::<Result<_, _>>();
        let paths = paths.map_err(|error| problem(error.msg))?;
        Ok(Self { excludes: text.starts_with('!'), text, paths })
    }
}

/// Expands `*.{c,h}` to `*.c` and `*.h`; `None` if there are too many.
fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let (mut open, mut done) = (vec![pattern.to_owned()], Vec::new());
    while let Some(pattern) = open.pop() {
        let innermost = pattern.rmatch_indices('{').find_map(|(at, _)| {
            let (inside, after) = pattern[at + 1..].split_once('}')?;
            inside.contains(',').then_some((&pattern[..at], inside, after))
        });
        match innermost {
            Some((before, inside, after)) => {
                open.extend(inside.split(',').map(|one| [before, one, after].concat()));
            }
            None => done.push(pattern),
        }
        if open.len() + done.len() > ALTERNATIVES_MAX {
            return None;
        }
    }
    Some(done)
}

fn parts(path: &str) -> Result<Vec<Part>, glob::PatternError> {
    let names = Path::new(path).components().filter(|name| *name != Component::CurDir);
    let part = |name: Component<'_>| match &*name.as_os_str().to_string_lossy() {
        "**" => Ok(Part::Deep),
        name if name.contains(['*', '?', '[']) => glob::Pattern::new(name).map(Part::Wildcard),
        name => Ok(Part::Name(name.into())),
    };
    names.map(part).collect()
}

/// The matches of one pattern.
#[derive(Debug, Default)]
struct Search {
    files: BTreeSet<PathBuf>,
    has_match: bool,
}

impl Search {
    fn follow(&mut self, path: &Path, parts: &[Part]) -> Result<(), Unreadable> {
        match parts {
            [] => self.add(path),
            [Part::Name(name), rest @ ..] => self.follow(&path.join(name), rest),
            [Part::Wildcard(wildcard), rest @ ..] => {
                // Names such as `[id].tsx` also stand for themselves.
                let matches = |name: &str| wildcard.matches(name) || wildcard.as_str() == name;
                let mut entries = entries(path)?;
                entries.retain(|(name, _)| matches(&name.to_string_lossy()));
                entries.iter().try_for_each(|(name, _)| self.follow(&path.join(name), rest))
            }
            [Part::Deep] => self.add(path),
            [Part::Deep, rest @ ..] => {
                self.follow(path, rest)?;
                let mut below = entries(path)?.into_iter().filter(|(_, kind)| kind.is_dir());
                below.try_for_each(|(name, _)| self.follow(&path.join(name), parts))
            }
        }
    }

    /// Adds a file, or all that is in a directory.
    fn add(&mut self, path: &Path) -> Result<(), Unreadable> {
        let Some(metadata) = if_present(path, fs::metadata)? else { return Ok(()) };
        self.has_match = true;
        if !metadata.is_dir() {
            self.files.insert(path.to_owned());
            return Ok(());
        }
        for (name, kind) in entries(path)? {
            // A link to a directory is not entered: it may lead in a circle.
            match kind.is_dir() {
                true => self.add(&path.join(name))?,
                false => drop(self.files.insert(path.join(name))),
            }
        }
        Ok(())
    }
}

/// What is in a directory; nothing if there is none.
fn entries(directory: &Path) -> Result<Vec<(OsString, FileType)>, Unreadable> {
    let read = |directory| {
        let entry = |entry: fs::DirEntry| Ok((entry.file_name(), entry.file_type()?));
        fs::read_dir(directory)?.map(|found| entry(found?)).collect::<io::Result<Vec<_>>>()
    };
    let mut entries = if_present(directory, read)?.unwrap_or_default();
    entries.retain(|(name, _)| !SKIPPED.iter().any(|skipped| name == skipped));
    Ok(entries)
}

fn if_present<'a, T>(
    path: &'a Path,
    read: impl FnOnce(&'a Path) -> io::Result<T>,
) -> Result<Option<T>, Unreadable> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    match read(path) {
        Ok(read) => Ok(Some(read)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(Unreadable { path: path.to_owned(), error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(patterns: &str) -> Result<FileSet, String> {
        FileSet::parse(patterns.split(' ').map(str::to_owned).collect())
    }

    #[test]
    fn patterns_match_what_people_expect() {
        let folder = tempfile::tempdir().unwrap();
        for file in ["a.c", ".b.c", "src/c.c", "src/c.h", "src/x/d.c", ".git/e.c", "p/[id].ts"] {
            let path = folder.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        std::os::unix::fs::symlink("..", folder.path().join("src/x/up")).unwrap();
        for (patterns, expected, unmatched) in [
            ("*.c", ".b.c a.c", ""),
            ("**/*.c", ".b.c a.c src/c.c src/x/d.c", ""),
            ("./src/", "src/c.c src/c.h src/x/d.c src/x/up", ""),
            ("src/** !src/x src/x/?.c", "src/c.c src/c.h src/x/d.c", ""),
            ("{a.c,none,src/*.{h,o}}", "a.c src/c.h", ""),
            ("src/x/up/[a-c].h .git/*", ".git/e.c src/x/up/c.h", ""),
            ("p/[id].ts", "p/[id].ts", ""),
            ("a.c a.c/x **/*.o", "a.c", "a.c/x **/*.o"),
        ] {
            let found = parse(patterns).unwrap().find(folder.path()).unwrap();
            let files = found.files.iter().map(|file| file.strip_prefix(&folder).unwrap());
            let files: Vec<_> = files.map(Path::to_string_lossy).collect();
            assert_eq!([files.join(" "), found.unmatched.join(" ")], [expected, unmatched]);
        }
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for patterns in ["", "!a b", "a[", "a**", &"{a,b}".repeat(40)] {
            assert!(parse(patterns).is_err(), "{patterns}");
        }
    }
}
