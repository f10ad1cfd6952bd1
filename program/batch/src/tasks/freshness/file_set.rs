//! Finds the files that the patterns of `inputs` or `outputs` name.

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsString;
use std::fs::{self, FileType, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::place::{PatternPart, Place};
use crate::log::location::PROJECT_DIR;

/// Directories that change all the time. Only a pattern that spells out their name enters them.
const SKIPPED: [&str; 2] = [".git", PROJECT_DIR];
/// A pattern is refused if its braces expand to more alternatives than this.
const ALTERNATIVES_MAX: usize = 1000;

/// A list of patterns, in which a later pattern overrules the earlier ones.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct FileSet(Vec<Pattern>);

#[derive(Debug, Clone)]
struct Pattern {
    text: String,
    /// Whether the pattern begins with `!`.
    excludes: bool,
    /// The components of a path for each alternative in its braces.
    paths: Vec<Vec<PatternPart>>,
}

/// The paths that a [`FileSet`] matches.
#[derive(Debug, Default)]
pub(super) struct MatchedPaths {
    /// The matched paths. Unless they are [entries](FileSet::entries), directories are among them
    /// only if they are empty.
    matches: BTreeMap<PathBuf, Match>,
    /// The patterns that match nothing, not even an empty directory.
    pub(super) unmatched: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
struct Match {
    is_directory: bool,
    precision: Precision,
}

/// How specific a pattern is: the number of names before its first wildcard, then the number of its
/// parts other than `**`. So `**/*.js` < `dist` < `dist/*.js` < `dist/main.js`.
type Precision = (usize, usize);

/// A file or directory that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {error}")]
pub(super) struct Unreadable {
    pub(super) path: PathBuf,
    pub(super) error: io::Error,
}

#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("a pattern is empty; write for example \"src/**/*.c\"")]
    Empty,
    #[error("invalid pattern `{pattern}`: {reason}")]
    Invalid { pattern: String, reason: &'static str },
    #[error("`{0}` has nothing to leave out; put it after the other patterns")]
    ExcludesFirst(String),
}

impl FileSet {
    pub fn parse(patterns: Vec<String>) -> Result<Self, PatternError> {
        let set = Self(patterns.into_iter().map(Pattern::parse).collect::<Result<_, _>>()?);
        match set.0.first() {
            Some(Pattern { text, excludes: true, .. }) => {
                Err(PatternError::ExcludesFirst(text.clone()))
            }
            _ => Ok(set),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The files that [`find`](Self::find) finds; an empty list if the search fails.
    pub fn files(&self, directory: &Path) -> Vec<PathBuf> {
        self.try_files(directory).unwrap_or_default()
    }

    pub(crate) fn try_files(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.find(directory)?.files().cloned().collect())
    }

    /// Finds the paths that the patterns match, relative to `directory`. An empty `directory` means
    /// the working directory.
    pub(super) fn find(&self, directory: &Path) -> Result<MatchedPaths, Unreadable> {
        self.search(directory, false)
    }

    /// Finds all that would have to be removed for the patterns to match nothing: files, links and
    /// directories. It leaves out what a link leads to, and the repositories of git.
    pub(super) fn entries(&self, directory: &Path) -> Result<MatchedPaths, Unreadable> {
        self.search(directory, true)
    }

    /// All paths whose state decides what [`find`](Self::find) finds, even if they do not exist.
    pub(crate) fn watched(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for pattern in &self.0 {
            let mut search = Search { visited: Some(Vec::new()), ..Search::default() };
            pattern.paths.iter().try_for_each(|parts| search.start(directory, parts))?;
            paths.extend(search.visited.into_iter().flatten().chain(search.matches.into_keys()));
        }
        Ok(paths)
    }

    /// The paths to give to a program, in the order of the patterns. A directory that a pattern
    /// names stays one path.
    pub(super) fn arguments(&self, directory: &Path) -> Result<Vec<PathBuf>, Unreadable> {
        let mut arguments = Vec::new();
        for parts in self.including().flat_map(|pattern| &pattern.paths) {
            if let (path, []) = named_path(directory, parts) {
                arguments.extend(path.exists().then_some(path));
            } else {
                let (mut search, all) = (Search::default(), self.find(directory)?);
                search.start(directory, parts)?;
                let found = MatchedPaths { matches: search.matches, unmatched: Vec::new() };
                arguments.extend(found.files().filter(|path| all.has(path)).cloned());
            }
        }
        Ok(arguments)
    }

    /// The folders that are sure to hold the files, as far as the patterns spell them out.
    pub(super) fn folders(&self, directory: &Path) -> Vec<PathBuf> {
        let folder = |pattern: &Pattern, parts| match named_path(directory, parts) {
            (path, []) if !pattern.text.ends_with('/') => path.parent().map(Path::to_owned),
            (path, _) => Some(path),
        };
        let each = self.including().flat_map(|it| it.paths.iter().map(move |parts| (it, parts)));
        each.filter_map(|(pattern, parts)| folder(pattern, parts)).collect()
    }

    /// The paths of the patterns without a wildcard.
    pub(super) fn spelled(&self, directory: &Path) -> impl Iterator<Item = PathBuf> {
        let all = self.including().flat_map(|pattern| &pattern.paths);
        all.map(|parts| named_path(directory, parts)).filter(|it| it.1.is_empty()).map(|it| it.0)
    }

    pub(super) fn spells(&self, directory: &Path, path: &Path) -> bool {
        self.spelled(directory).any(|spelled| spelled == path)
    }

    /// A place for each alternative of each pattern.
    pub(crate) fn places(&self, directory: &Path) -> Vec<Place> {
        let (mut places, mut excluded) = (Vec::new(), Vec::new());
        for pattern in self.0.iter().rev() {
            let later = if pattern.excludes { Vec::new() } else { excluded.clone() };
            let own = pattern.paths.iter().map(|it| Place::new(directory, it, later.clone()));
            if pattern.excludes { excluded.extend(own) } else { places.extend(own) }
        }
        places
    }

    fn including(&self) -> impl Iterator<Item = &Pattern> {
        self.0.iter().filter(|pattern| !pattern.excludes)
    }

    fn search(&self, directory: &Path, wants_entries: bool) -> Result<MatchedPaths, Unreadable> {
        let mut found = MatchedPaths::default();
        for pattern in &self.0 {
            let mut search = Search { wants_entries, ..Search::default() };
            pattern.paths.iter().try_for_each(|parts| search.start(directory, parts))?;
            if pattern.excludes {
                found.matches.retain(|path, _| !search.matches.contains_key(path));
            } else if search.has_match {
                for (path, new) in search.matches {
                    found.add(path, new);
                }
            } else {
                found.unmatched.push(pattern.text.clone());
            }
        }
        Ok(found)
    }
}

impl TryFrom<Vec<String>> for FileSet {
    type Error = PatternError;

    fn try_from(patterns: Vec<String>) -> Result<Self, PatternError> {
        Self::parse(patterns)
    }
}

impl From<FileSet> for Vec<String> {
    fn from(set: FileSet) -> Self {
        set.0.into_iter().map(|pattern| pattern.text).collect()
    }
}

/// The path that `parts` spell out before their first wildcard, and the parts from there on.
fn named_path<'a>(directory: &Path, parts: &'a [PatternPart]) -> (PathBuf, &'a [PatternPart]) {
    let names = parts.iter().map_while(PatternPart::name);
    let mut path = directory.to_owned();
    path.extend(names.clone());
    (path, &parts[names.count()..])
}

impl From<Unreadable> for io::Error {
    fn from(error: Unreadable) -> Self {
        Self::other(error)
    }
}

impl MatchedPaths {
    /// The matched files and empty directories.
    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.matches.keys()
    }

    /// The matched paths that are not directories.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.matches.iter().filter(|(_, found)| !found.is_directory).map(|(path, _)| path)
    }

    /// The matched directories, each after those below it.
    pub(super) fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        self.matches.iter().rev().filter(|(_, found)| found.is_directory).map(|(path, _)| path)
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        self.matches.contains_key(path)
    }

    /// Whether `path` was found here by a more specific pattern than in `other`.
    pub(super) fn has_more_precisely(&self, path: &Path, other: &Self) -> bool {
        let precision = |found: &Self| found.matches.get(path).map(|found| found.precision);
        precision(self) > precision(other)
    }

    fn add(&mut self, path: PathBuf, new: Match) {
        let old = self.matches.entry(path).or_insert(new);
        old.precision = old.precision.max(new.precision);
    }
}

impl Pattern {
    fn parse(text: String) -> Result<Self, PatternError> {
        let path = text.trim_prefix('!');
        if path.is_empty() {
            return Err(PatternError::Empty);
        }
        let problem = |reason| PatternError::Invalid { pattern: text.clone(), reason };
        let paths = alternatives(path).ok_or_else(|| problem("too many alternatives"))?;
        let paths = paths.iter().map(|path| parts(path)).collect::<Result<_, _>>();
        let paths = paths.map_err(|error| problem(error.msg))?;
        Ok(Self { excludes: text.starts_with('!'), text, paths })
    }
}

/// Expands `*.{c,h}` to `*.c` and `*.h`; `None` if there are too many.
fn alternatives(pattern: &str) -> Option<Vec<String>> {
    let mut open = vec![pattern.to_owned()];
    let mut done = Vec::new();
    while let Some(pattern) = open.pop() {
        let innermost = pattern.rmatch_indices('{').find_map(|(at, _)| {
            let (inside, after) = pattern[at + 1..].split_once('}')?;
            inside.contains(',').then_some((&pattern[..at], inside, after))
        });
        match innermost {
            Some((before, inside, after)) => {
                open.extend(inside.rsplit(',').map(|one| [before, one, after].concat()));
            }
            None => done.push(pattern),
        }
        if open.len() + done.len() > ALTERNATIVES_MAX {
            return None;
        }
    }
    Some(done)
}

fn parts(path: &str) -> Result<Vec<PatternPart>, glob::PatternError> {
    let names = Path::new(path).components().filter(|name| *name != Component::CurDir);
    let part = |name: Component<'_>| match &*name.as_os_str().to_string_lossy() {
        "**" => Ok(PatternPart::Deep),
        name if name.contains(['*', '?', '[']) => {
            glob::Pattern::new(name).map(PatternPart::Wildcard)
        }
        name => Ok(PatternPart::Name(name.into())),
    };
    names.map(part).collect()
}

/// The matches of one pattern.
#[derive(Debug, Default)]
struct Search {
    /// Whether this is a search for [entries](FileSet::entries).
    wants_entries: bool,
    matches: BTreeMap<PathBuf, Match>,
    has_match: bool,
    precision: Precision,
    /// The directories that are being searched at any depth, outermost first.
    open: Vec<DirectoryId>,
    /// The directories that a link has led to, each with the number of parts left in the pattern.
    /// Each is entered once, because a tree of linked packages has countless paths.
    linked: HashSet<(DirectoryId, usize)>,
    /// The paths that were looked at, if they are wanted.
    visited: Option<Vec<PathBuf>>,
}

/// The device and inode numbers of a directory.
type DirectoryId = (u64, u64);

impl Search {
    fn start(&mut self, directory: &Path, parts: &[PatternPart]) -> Result<(), Unreadable> {
        let names = parts.iter().take_while(|part| matches!(part, PatternPart::Name(_))).count();
        self.precision =
            (names, parts.iter().filter(|part| !matches!(part, PatternPart::Deep)).count());
        self.linked.clear();
        self.follow(directory, parts)
    }

    fn follow(&mut self, path: &Path, parts: &[PatternPart]) -> Result<(), Unreadable> {
        if parts.first().and_then(PatternPart::name).is_none() {
            self.visit(path);
        }
        match parts {
            [] if self.wants_entries && path.is_symlink() => {
                self.has_match = true;
                self.insert(path.to_owned(), false);
                Ok(())
            }
            [] | [PatternPart::Deep] => self.add(path),
            [PatternPart::Name(name), rest @ ..] => self.follow(&path.join(name), rest),
            [wildcard @ PatternPart::Wildcard(_), rest @ ..] => {
                let mut entries = entries(path)?;
                entries.retain(|(name, _)| wildcard.matches(name));
                entries.iter().try_for_each(|(name, _)| self.follow(&path.join(name), rest))
            }
            [PatternPart::Deep, rest @ ..] => match if_present(path, fs::metadata)? {
                Some(directory) => self.descend(path, &directory, Some(rest)),
                None => Ok(()),
            },
        }
    }

    /// Adds a file, or all files below a directory.
    fn add(&mut self, path: &Path) -> Result<(), Unreadable> {
        let metadata = if_present(path, fs::metadata)?;
        self.has_match |= metadata.is_some();
        match metadata {
            Some(directory) if directory.is_dir() => return self.descend(path, &directory, None),
            Some(_) => self.insert(path.to_owned(), false),
            None if path.is_symlink() => self.insert(path.to_owned(), false),
            None => {}
        }
        Ok(())
    }

    /// Searches a directory and all directories below it for the `rest` of a pattern. If `rest` is
    /// `None`, adds all their files.
    fn descend(
        &mut self,
        path: &Path,
        directory: &Metadata,
        rest: Option<&[PatternPart]>,
    ) -> Result<(), Unreadable> {
        let entries = entries(path)?;
        match rest {
            Some(rest) => {
                // The search for the rest detects its own loops.
                let open = std::mem::take(&mut self.open);
                self.follow(path, rest)?;
                self.open = open;
            }
            None if self.wants_entries && path.join(".git").exists() => return Ok(()),
            None if path.is_empty() => {}
            None if self.wants_entries || entries.is_empty() => self.insert(path.to_owned(), true),
            None => {}
        }
        self.open.push((directory.dev(), directory.ino()));
        for (name, kind) in entries {
            let path = path.join(name);
            if let Some(below) = self.enter(&path, kind, rest.map_or(0, <[PatternPart]>::len))? {
                self.descend(&path, &below, rest)?;
            }
            if rest.is_none() && !kind.is_dir() {
                self.insert(path, false);
            }
        }
        self.open.pop();
        Ok(())
    }

    /// The directory that an entry is or links to, unless entering it would be a loop.
    fn enter(
        &mut self,
        path: &Path,
        kind: FileType,
        parts_left: usize,
    ) -> Result<Option<Metadata>, Unreadable> {
        if !(kind.is_dir() || (kind.is_symlink() && !self.wants_entries)) {
            return Ok(None);
        }
        self.visit(path);
        Ok(if_present(path, fs::metadata)?.filter(|found| {
            let id = (found.dev(), found.ino());
            found.is_dir()
                && !self.open.contains(&id)
                && (kind.is_dir() || self.linked.insert((id, parts_left)))
        }))
    }

    fn visit(&mut self, path: &Path) {
        if let Some(visited) = &mut self.visited {
            visited.push(path.to_owned());
        }
    }

    fn insert(&mut self, path: PathBuf, is_directory: bool) {
        self.matches.insert(path, Match { is_directory, precision: self.precision });
    }
}

/// The entries of a directory, sorted by name; none if it does not exist.
pub(super) fn entries(directory: &Path) -> Result<Vec<(OsString, FileType)>, Unreadable> {
    let read = |directory| {
        let entry = |entry: fs::DirEntry| Ok((entry.file_name(), entry.file_type()?));
        fs::read_dir(directory)?.map(|found| entry(found?)).collect::<io::Result<Vec<_>>>()
    };
    let mut entries = if_present(directory, read)?.unwrap_or_default();
    entries.retain(|(name, _)| !SKIPPED.iter().any(|skipped| name == skipped));
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(entries)
}

pub(super) fn if_present<'a, T>(
    path: &'a Path,
    read: impl FnOnce(&'a Path) -> io::Result<T>,
) -> Result<Option<T>, Unreadable> {
    let path = if path.is_empty() { Path::new(".") } else { path };
    match read(path) {
        Ok(read) => Ok(Some(read)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) if tripod_os::files::is_link_loop(&error) => Ok(None),
        Err(error) => Err(Unreadable { path: path.to_owned(), error }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(patterns: &str) -> Result<FileSet, PatternError> {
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
            let files = found.paths().map(|file| file.strip_prefix(&folder).unwrap());
            let files: Vec<_> = files.map(Path::to_string_lossy).collect();
            assert_eq!([files.join(" "), found.unmatched.join(" ")], [expected, unmatched]);
        }
    }

    #[test]
    fn links_are_followed_once_and_not_in_circles() {
        let folder = tempfile::tempdir().unwrap();
        for directory in ["src/empty", "common"] {
            fs::create_dir_all(folder.path().join(directory)).unwrap();
        }
        fs::write(folder.path().join("common/a.c"), "").unwrap();
        for (link, target) in [
            ("src/one", "../common"),
            ("src/two", "../common"),
            ("common/back", "../src"),
            ("src/lost.c", "nowhere"),
            ("src/self.c", "self.c"),
        ] {
            std::os::unix::fs::symlink(target, folder.path().join(link)).unwrap();
        }
        for (patterns, expected) in [
            ("src", "empty lost.c one one/a.c one/back self.c two"),
            ("src/**/*.c", "lost.c one/a.c self.c"),
            ("src/*/a.c", "one/a.c two/a.c"),
            ("src !src/one/* !src/**/*.c", "empty one one/back two"),
        ] {
            let found = parse(patterns).unwrap().find(folder.path()).unwrap();
            let paths = found.paths().map(|path| path.strip_prefix(folder.path().join("src")));
            let paths: Vec<_> = paths.map(|path| path.unwrap().to_string_lossy()).collect();
            assert_eq!(paths.join(" "), expected, "{patterns}");
        }
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for patterns in ["", "!a b", "a[", "a**", &"{a,b}".repeat(40)] {
            assert!(parse(patterns).is_err(), "{patterns}");
        }
    }
}
