//! Combines several lists: into all combinations of their arguments, or side by side.

use std::ffi::OsString;
use std::io;

/// A list whose arguments are read one at a time.
pub trait ArgumentList<T = OsString> {
    /// `None` at the end of the list.
    fn next(&mut self) -> io::Result<Option<T>>;
}

/// The Cartesian product of groups of linked lists. The last group changes fastest, and each is
/// read only as far as the next row needs it.
pub struct Combinations<L, T = OsString> {
    groups: Vec<LinkedLists<L, T>>,
    has_begun: bool,
}

/// Lists that advance together.
struct LinkedLists<L, T> {
    lists: Vec<L>,
    /// If set, short lists start over until the longest list has ended, and this field holds the
    /// arguments that each list has given so far. If `None`, the group ends with its shortest list.
    seen: Option<Vec<Vec<T>>>,
    /// The rows so far. The first group of a product never needs a row again, and so keeps only the
    /// current one.
    rows: Vec<Vec<T>>,
    /// The index of the current row.
    position: usize,
}

impl<L: ArgumentList<T>, T: Clone + Default> Combinations<L, T> {
    /// Combines `lists`. The flag beside each list says whether it is linked to the previous list.
    /// With `links_all`, all lists are linked, and short lists start over.
    pub fn new(lists: Vec<(L, bool)>, links_all: bool) -> Self {
        let mut seen = (links_all && lists.len() > 1).then(|| vec![Vec::new(); lists.len()]);
        let mut groups: Vec<LinkedLists<L, T>> = Vec::new();
        for (list, is_linked) in lists {
            match groups.last_mut().filter(|_| is_linked || links_all) {
                Some(group) => group.lists.push(list),
                None => {
                    let lists = vec![list];
                    let seen = seen.take();
                    groups.push(LinkedLists { lists, seen, rows: Vec::new(), position: 0 });
                }
            }
        }
        Self { groups, has_begun: false }
    }

    /// Reads all groups but the first to their ends.
    pub(super) fn read_inner_lists(&mut self) -> io::Result<()> {
        self.groups.iter_mut().skip(1).try_for_each(|group| group.has_row(usize::MAX).map(drop))
    }

    pub fn next_row(&mut self) -> io::Result<Option<Vec<T>>> {
        if let [only] = &mut self.groups[..] {
            return only.read_row();
        }
        if !self.advance()? {
            self.groups.clear();
        }
        let row = self.groups.iter().flat_map(|group| &group.rows[group.position]);
        Ok((!self.groups.is_empty()).then(|| row.cloned().collect()))
    }

    /// Moves to the next combination; false if there is none.
    fn advance(&mut self) -> io::Result<bool> {
        if !std::mem::replace(&mut self.has_begun, true) {
            let mut groups = self.groups.iter_mut().rev();
            return groups.try_fold(true, |has_all, group| Ok(has_all && group.has_row(0)?));
        }
        for (index, group) in self.groups.iter_mut().enumerate().rev() {
            if group.has_row(group.position + 1)? {
                match index {
                    0 => drop(group.rows.remove(0)),
                    _ => group.position += 1,
                }
                return Ok(true);
            }
            group.position = 0;
        }
        Ok(false)
    }

    /// Whether reading the next row may block, once the inner lists are read. `may_wait` says
    /// whether reading from one list may block.
    pub(super) fn may_wait(&self, may_wait: impl Fn(&L) -> bool) -> bool {
        let Some((first, inner)) = self.groups.split_first() else { return false };
        inner.iter().all(|group| group.position + 1 == group.rows.len())
            && first.lists.iter().any(may_wait)
    }
}

impl<L: ArgumentList<T>, T: Clone + Default> LinkedLists<L, T> {
    /// Reads up to the row at `index`, and returns whether it exists.
    fn has_row(&mut self, index: usize) -> io::Result<bool> {
        while self.rows.len() <= index && !self.lists.is_empty() {
            match self.read_row()? {
                Some(row) => self.rows.push(row),
                None => self.lists.clear(),
            }
        }
        Ok(index < self.rows.len())
    }

    fn read_row(&mut self) -> io::Result<Option<Vec<T>>> {
        let Some(seen) = &mut self.seen else {
            return self.lists.iter_mut().map(L::next).collect();
        };
        let index = seen.iter().map(Vec::len).max().unwrap_or(0);
        for (list, seen) in self.lists.iter_mut().zip(&mut *seen) {
            // Skip a list that is shorter than the others: it has already ended.
            if seen.len() == index {
                seen.extend(list.next()?);
            }
        }
        let value =
            |seen: &Vec<T>| seen.get(index % seen.len().max(1)).cloned().unwrap_or_default();
        Ok(seen.iter().any(|seen| seen.len() > index).then(|| seen.iter().map(value).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl ArgumentList for std::vec::IntoIter<OsString> {
        fn next(&mut self) -> io::Result<Option<OsString>> {
            Ok(Iterator::next(self))
        }
    }

    /// A list that begins with `+` is linked to the one before it.
    fn rows(lists: &[&str], links_all: bool) -> String {
        let list = |text: &&str| {
            let words = text.trim_start_matches('+').split_whitespace().map(OsString::from);
            (words.collect::<Vec<_>>().into_iter(), text.starts_with('+'))
        };
        let mut combinations = Combinations::new(lists.iter().map(list).collect(), links_all);
        let rows = std::iter::from_fn(|| combinations.next_row().unwrap());
        let rows: Vec<_> = rows.map(|row| row.join("".as_ref()).into_string().unwrap()).collect();
        rows.join(" ")
    }

    #[test]
    fn the_last_list_changes_fastest() {
        assert_eq!(rows(&["a b", "1 2", "x y"], false), "a1x a1y a2x a2y b1x b1y b2x b2y");
        assert_eq!(rows(&["a b", ""], false), "");
        assert_eq!(rows(&["a b"], false), "a b");
    }

    #[test]
    fn linked_lists_end_with_the_shortest_or_begin_again() {
        assert_eq!(rows(&["a b c", "+1 2"], false), "a1 b2");
        assert_eq!(rows(&["a b c", "1 2"], true), "a1 b2 c1");
        assert_eq!(rows(&["a", "1 2 3", "x y"], true), "a1x a2y a3x");
        assert_eq!(rows(&["a b", "1 2", "+x y"], false), "a1x a2y b1x b2y");
    }
}
