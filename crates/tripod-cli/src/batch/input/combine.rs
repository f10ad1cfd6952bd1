//! Combines several lists: into all combinations of their arguments, or side by side.

use std::ffi::OsString;
use std::io;

use super::columns::Columns;
use super::list::List;

/// Lists that advance together.
#[derive(Debug)]
pub(super) struct Linked {
    lists: Vec<WrappingList>,
    /// Whether a list that has ended begins again, until the longest has ended. Otherwise the
    /// shortest ends all.
    wraps: bool,
}

#[derive(Debug)]
struct WrappingList {
    list: List,
    /// The arguments so far, if the list may have to begin again.
    seen: Vec<OsString>,
    /// After the end of the list, the index of its next argument in `seen`.
    again: Option<usize>,
}

impl Linked {
    pub(super) fn new(lists: Vec<List>, wraps: bool) -> Self {
        let wraps = wraps && lists.len() > 1;
        let member = |list| WrappingList { list, seen: Vec::new(), again: None };
        Self { lists: lists.into_iter().map(member).collect(), wraps }
    }

    pub(super) fn lists(&mut self) -> impl Iterator<Item = &mut List> {
        self.lists.iter_mut().map(|member| &mut member.list)
    }

    fn next(&mut self) -> io::Result<Option<Vec<OsString>>> {
        let mut row = Vec::with_capacity(self.lists.len());
        let mut has_new = false;
        for member in &mut self.lists {
            let new = if member.again.is_some() { None } else { member.list.next()? };
            has_new |= new.is_some();
            match new {
                Some(value) => {
                    if self.wraps {
                        member.seen.push(value.clone());
                    }
                    row.push(value);
                }
                None if !self.wraps => return Ok(None),
                None => {
                    let position = member.again.get_or_insert(0);
                    row.push(member.seen.get(*position).cloned().unwrap_or_default());
                    *position = (*position + 1) % member.seen.len().max(1);
                }
            }
        }
        Ok(has_new.then_some(row))
    }
}

/// All combinations of several groups of lists. The last group changes fastest.
///
/// The first group is read as it comes. The others are read completely before the first combination.
#[derive(Debug)]
pub(super) struct Combinations {
    first: Linked,
    others: Vec<Linked>,
    columns: Option<Columns>,
    /// The rows of the other groups, once they are read.
    known: Option<Vec<Vec<Vec<OsString>>>>,
    /// The current row of the first group, and the current index into each other group.
    current: Option<(Vec<OsString>, Vec<usize>)>,
}

impl Combinations {
    pub(super) fn new(first: Linked, others: Vec<Linked>, columns: Option<Columns>) -> Self {
        Self { first, others, columns, known: None, current: None }
    }

    /// Takes the first line of each list, and returns the names of the columns there.
    pub(super) fn take_header(&mut self) -> io::Result<Vec<OsString>> {
        let mut names = Vec::new();
        for list in std::iter::once(&mut self.first).chain(&mut self.others).flat_map(Linked::lists)
        {
            names.extend(list.next()?);
        }
        Ok(self.in_columns(names))
    }

    fn in_columns(&self, row: Vec<OsString>) -> Vec<OsString> {
        match &self.columns {
            Some(columns) => row.iter().flat_map(|value| columns.split(value)).collect(),
            None => row,
        }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<Vec<OsString>>> {
        if self.others.is_empty() {
            let row = self.first.next()?;
            return Ok(row.map(|row| self.in_columns(row)));
        }
        let known = match self.known.take() {
            Some(known) => known,
            None => self.others.iter_mut().map(read_all).collect::<io::Result<_>>()?,
        };
        let known = self.known.insert(known);
        if known.iter().any(Vec::is_empty) {
            return Ok(None);
        }
        let is_over = match &mut self.current {
            Some((_, positions)) => !advance(positions, known),
            None => true,
        };
        if is_over {
            let Some(row) = self.first.next()? else {
                self.current = None;
                return Ok(None);
            };
            self.current = Some((row, vec![0; known.len()]));
        }
        let Some((row, positions)) = &self.current else { return Ok(None) };
        let others = known.iter().zip(positions).flat_map(|(rows, position)| &rows[*position]);
        let row = row.iter().chain(others).cloned().collect();
        Ok(Some(self.in_columns(row)))
    }

    /// Whether the next row may have to be waited for.
    pub(super) fn may_wait(&self) -> bool {
        let is_last = |(_, positions): &(_, Vec<usize>)| {
            let known = self.known.iter().flatten();
            positions.iter().zip(known).all(|(position, rows)| position + 1 == rows.len())
        };
        self.current.as_ref().is_none_or(is_last)
            && self
                .first
                .lists
                .iter()
                .any(|member| member.again.is_none() && member.list.may_wait())
    }
}

/// Moves to the next combination; false if that was the last one.
fn advance(positions: &mut [usize], known: &[Vec<Vec<OsString>>]) -> bool {
    for (position, rows) in positions.iter_mut().zip(known).rev() {
        *position += 1;
        if *position < rows.len() {
            return true;
        }
        *position = 0;
    }
    false
}

fn read_all(group: &mut Linked) -> io::Result<Vec<Vec<OsString>>> {
    std::iter::from_fn(|| group.next().transpose()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn linked(lists: &[&str], wraps: bool) -> Linked {
        let list = |words: &&str| {
            let words: Vec<_> = words.split_whitespace().map(OsString::from).collect();
            List::Given(words.into_iter())
        };
        Linked::new(lists.iter().map(list).collect(), wraps)
    }

    fn rows(first: Linked, others: Vec<Linked>) -> Vec<String> {
        let mut combinations = Combinations::new(first, others, None);
        let rows = std::iter::from_fn(|| combinations.next().unwrap());
        rows.map(|row| row.join("".as_ref()).into_string().unwrap()).collect()
    }

    #[test]
    fn the_last_list_changes_fastest() {
        let others = || vec![linked(&["1 2"], false), linked(&["x y"], false)];
        let expected = ["a1x", "a1y", "a2x", "a2y", "b1x", "b1y", "b2x", "b2y"];
        assert_eq!(rows(linked(&["a b"], false), others()), expected);
        assert_eq!(rows(linked(&["a b"], false), vec![linked(&[""], false)]), [""; 0]);
        assert_eq!(rows(linked(&["a b"], false), vec![]), ["a", "b"]);
    }

    #[test]
    fn linked_lists_end_with_the_shortest_or_begin_again() {
        assert_eq!(rows(linked(&["a b c", "1 2"], false), vec![]), ["a1", "b2"]);
        assert_eq!(rows(linked(&["a b c", "1 2"], true), vec![]), ["a1", "b2", "c1"]);
        assert_eq!(rows(linked(&["a", "1 2 3", "x y"], true), vec![]), ["a1x", "a2y", "a3x"]);
        let expected = ["a1x", "a2y", "b1x", "b2y"];
        assert_eq!(rows(linked(&["a b"], false), vec![linked(&["1 2", "x y"], false)]), expected);
    }
}
