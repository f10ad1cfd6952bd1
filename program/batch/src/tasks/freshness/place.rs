//! Compares patterns of files with each other, without looking at the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;
use std::{env, fmt};

/// One component of a pattern.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum PatternPart {
    Name(OsString),
    Wildcard(glob::Pattern),
    /// `**`: any number of directories.
    Deep,
}

/// The files at and below the paths that a pattern matches. It is relative to the working directory
/// if it is below that.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Place {
    parts: Vec<PatternPart>,
    excluded: Vec<Self>,
}

/// Whether two places have files in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Overlap {
    /// Only if a name without an extension turns out to be that of a directory.
    Possible,
    Likely,
    Same,
}

/// How narrow a place is: the number of names before its first wildcard, of all its components, and
/// of their letters.
pub(crate) type Narrowness = (usize, usize, usize);

/// Finds the places that overlap with another, without trying each.
#[derive(Debug)]
pub(crate) struct PlaceIndex<T> {
    by_prefix: BTreeMap<Vec<u8>, Vec<(Place, T)>>,
    prefix_lengths: BTreeSet<usize>,
}

impl PatternPart {
    pub(super) fn name(&self) -> Option<&OsString> {
        if let Self::Name(name) = self { Some(name) } else { None }
    }

    pub(super) fn matches(&self, name: &OsString) -> bool {
        match self {
            Self::Name(own) => own == name,
            // A name such as `[id].tsx` also matches itself literally.
            Self::Wildcard(own) => own.matches(&name.to_string_lossy()) || name == own.as_str(),
            Self::Deep => true,
        }
    }

    fn text(&self) -> &[u8] {
        match self {
            Self::Name(name) => name.as_encoded_bytes(),
            Self::Wildcard(wildcard) => wildcard.as_str().as_bytes(),
            Self::Deep => b"",
        }
    }

    /// The text before the first wildcard, and after the last.
    fn ends(&self) -> [&[u8]; 2] {
        let mut pieces = self.text().split(|byte| b"*?[]".contains(byte));
        [pieces.next(), pieces.next_back()].map(Option::unwrap_or_default)
    }

    fn may_equal(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Name(name), part) | (part, Self::Name(name)) => part.matches(name),
            _ => {
                let ([start, end], [other_start, other_end]) = (self.ends(), other.ends());
                start.iter().zip(other_start).all(|(own, other)| own == other)
                    && end.iter().rev().zip(other_end.iter().rev()).all(|(own, other)| own == other)
            }
        }
    }
}

impl Place {
    pub(crate) fn of_path(path: &Path) -> Self {
        Self::new(path, &[], Vec::new())
    }

    /// The place of a `pattern` that is relative to `directory`.
    pub(super) fn new(directory: &Path, pattern: &[PatternPart], excluded: Vec<Self>) -> Self {
        static HERE: LazyLock<PathBuf> = LazyLock::new(|| env::current_dir().unwrap_or_default());
        let names = directory.components().filter(|name| *name != Component::CurDir);
        let names = names.map(|name| PatternPart::Name(name.as_os_str().to_owned()));
        let mut parts = Vec::<PatternPart>::new();
        for part in names.chain(pattern.iter().cloned()) {
            match (part.text(), parts.last().and_then(PatternPart::name)) {
                (b"/", _) => parts = vec![part],
                (b"..", Some(parent)) if parent != ".." => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        let depth = HERE.iter().count();
        if parts.iter().map_while(PatternPart::name).take(depth).eq(HERE.iter()) {
            parts.drain(..depth);
        }
        parts.pop_if(|last| *last == PatternPart::Deep);
        Self { parts, excluded }
    }

    /// Whether the place is one file or directory, and has no wildcard.
    pub(crate) fn is_literal(&self) -> bool {
        self.parts.iter().all(|part| part.name().is_some())
    }

    /// Whether the place takes in all of `directory`, as `.` and `**/*.js` do.
    pub(crate) fn is_all_over(&self, directory: &Path) -> bool {
        let rest = self.parts.strip_prefix(&Self::of_path(directory).parts[..]);
        matches!(rest, Some([] | [PatternPart::Deep, ..]))
    }

    pub(crate) fn narrowness(&self) -> Narrowness {
        let names = self.parts.iter().map_while(PatternPart::name).count();
        let components = self.parts.iter().filter(|part| **part != PatternPart::Deep).count();
        let letters = self.parts.iter().flat_map(PatternPart::text).filter(|it| **it != b'*');
        (names, components, letters.count())
    }

    pub(crate) fn overlap(&self, other: &Self) -> Option<Overlap> {
        let excludes = |one: &Self, other: &Self| {
            one.excluded.iter().any(|excluded| covers(&excluded.parts, &other.parts))
        };
        if excludes(self, other) || excludes(other, self) {
            None
        } else if self.parts == other.parts {
            Some(Overlap::Same)
        } else {
            meet(Walk::of(self), Walk::of(other))
        }
    }

    /// The text with which all paths of the place begin.
    fn prefix(&self) -> Vec<u8> {
        let names = self.parts.iter().take_while(|part| part.name().is_some());
        let mut prefix = Vec::from_iter(names.clone().flat_map(|it| [it.text(), b"/"].concat()));
        prefix.extend(self.parts.get(names.count()).map_or(&[][..], |part| part.ends()[0]));
        prefix
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |part: &PatternPart| match part {
            PatternPart::Deep => "**".to_owned(),
            _ => String::from_utf8_lossy(part.text()).into_owned(),
        };
        let path = PathBuf::from_iter(self.parts.iter().map(text));
        if path.is_empty() { f.write_str(".") } else { path.display().fmt(f) }
    }
}

/// The rest of a place, in a comparison with another.
#[derive(Clone, Copy)]
struct Walk<'a> {
    rest: &'a [PatternPart],
    /// Whether the component before `rest` is spelled out. It is a directory then, if more follows.
    is_spelled: bool,
    /// Whether the last name of the place has no extension.
    may_be_directory: bool,
}

impl<'a> Walk<'a> {
    fn of(place: &'a Place) -> Self {
        let has_extension = |last: &PatternPart| last.text().iter().skip(1).any(|it| *it == b'.');
        let may_be_directory = !place.parts.last().is_some_and(has_extension);
        Self { rest: &place.parts, is_spelled: true, may_be_directory }
    }

    fn step(self) -> Self {
        Self { rest: &self.rest[1..], is_spelled: self.rest[0].name().is_some(), ..self }
    }
}

fn meet(one: Walk<'_>, other: Walk<'_>) -> Option<Overlap> {
    // A relative pattern does not reach the paths outside of its directory.
    let leaves = |part: &PatternPart| matches!(part.text(), b"/" | b"..");
    if one.rest.first().is_some_and(leaves) != other.rest.first().is_some_and(leaves) {
        return None;
    }
    match (one.rest, other.rest) {
        ([], []) => Some(Overlap::Likely),
        ([], _) if other.is_spelled => Some(Overlap::Likely),
        ([], _) => one.may_be_directory.then_some(Overlap::Possible),
        ([PatternPart::Deep, rest @ ..], [_, ..]) => {
            let deeper = meet(Walk { is_spelled: false, ..one }, other.step());
            meet(Walk { rest, ..one }, other).max(deeper)
        }
        (_, [] | [PatternPart::Deep, ..]) => meet(other, one),
        ([own, ..], [part, ..]) => own.may_equal(part).then(|| meet(one.step(), other.step()))?,
    }
}

/// Whether all paths of `inner` are at or below those of `outer`.
fn covers(outer: &[PatternPart], inner: &[PatternPart]) -> bool {
    match (outer, inner) {
        ([], _) => true,
        (_, []) => false,
        ([PatternPart::Deep, rest @ ..], [_, below @ ..]) => {
            covers(rest, inner) || covers(outer, below)
        }
        ([own, rest @ ..], [part, below @ ..]) => {
            (own == part || part.name().is_some_and(|name| own.matches(name)))
                && covers(rest, below)
        }
    }
}

impl<T> Default for PlaceIndex<T> {
    fn default() -> Self {
        Self { by_prefix: BTreeMap::new(), prefix_lengths: BTreeSet::new() }
    }
}

impl<T> PlaceIndex<T> {
    pub(crate) fn add(&mut self, place: Place, value: T) {
        let prefix = place.prefix();
        self.prefix_lengths.insert(prefix.len());
        self.by_prefix.entry(prefix).or_insert_with(|| Vec::with_capacity(1)).push((place, value));
    }

    /// The entries whose places overlap with `place`.
    pub(crate) fn around(&self, place: &Place) -> Vec<(&Place, &T, Overlap)> {
        let prefix = place.prefix();
        let lengths = self.prefix_lengths.range(..prefix.len());
        let shorter = lengths.filter_map(|len| self.by_prefix.get(&prefix[..*len]));
        let later = self.by_prefix.range::<[u8], _>((Bound::Included(&*prefix), Bound::Unbounded));
        let longer = later.take_while(|(key, _)| key.starts_with(&prefix));
        let entries = shorter.chain(longer.map(|(_, entries)| entries)).flatten();
        entries.filter_map(|(own, value)| Some((own, value, own.overlap(place)?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::FileSet;
    use super::*;

    fn place(patterns: &str) -> Place {
        let set = FileSet::parse(patterns.split(' ').map(str::to_owned).collect()).unwrap();
        set.places(Path::new("")).remove(0)
    }

    #[test]
    fn places_overlap_if_a_file_can_be_in_both() {
        let absolute = env::current_dir().unwrap().join("a/b").display().to_string();
        for (one, other, expected) in [
            ("a/b", "./a/x/../b/**", Some(Overlap::Same)),
            ("a/b", &absolute, Some(Overlap::Same)),
            ("a.d", "a.d/b", Some(Overlap::Likely)),
            (".", "a.txt", Some(Overlap::Likely)),
            ("*.gz", "a.gz", Some(Overlap::Likely)),
            ("src/**/*.c", "src", Some(Overlap::Likely)),
            ("src/**/*.c", "src/x/y.c", Some(Overlap::Likely)),
            ("out/s1*", "out/s10.*", Some(Overlap::Likely)),
            ("**/*.js", "dist", Some(Overlap::Possible)),
            ("**/*.js", "report.html", None),
            ("*/x.csv", "report.html", None),
            ("out/s1.*", "out/s10.*", None),
            ("*.a", "*.b", None),
            ("a/s1", "a/s10", None),
            (". !dist", "dist/a", None),
            (".", "../a", None),
            ("**/a", "/elsewhere/a", None),
        ] {
            for (indexed, asked) in [(one, other), (other, one)] {
                let mut index = PlaceIndex::default();
                index.add(place(indexed), ());
                let found = index.around(&place(asked)).first().map(|(.., overlap)| *overlap);
                assert_eq!(found, expected, "{indexed} and {asked}");
            }
        }
    }
}
