//! Reads lists side by side, and skips their blank lines.
//!
//! A blank line keeps its place among linked lists, so that no argument gets another partner. Lists
//! must therefore be blank in the same places, and end together.

use std::io;

use super::ArgumentList;
use super::list::{Entry, List};

/// One list, or several that advance together.
pub(super) struct Linked {
    lists: Vec<List>,
}

/// An argument that has no partner in a linked list.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error(
        "{entry} has no partner, because {other} is shorter; linked lists must be equally long"
    )]
    Shorter { entry: String, other: String },
    #[error(
        "{entry} is linked to a blank line of {other}; --keep-blank passes that as an argument"
    )]
    Blank { entry: String, other: String },
}

impl Linked {
    /// Joins each of `lists` to the previous one if its flag says so, or with `links_all`.
    pub(super) fn groups(lists: Vec<(List, bool)>, links_all: bool) -> Vec<Self> {
        let mut groups = Vec::<Self>::new();
        for (list, is_linked) in lists {
            match groups.last_mut().filter(|_| is_linked || links_all) {
                Some(group) => group.lists.push(list),
                None => groups.push(Self { lists: vec![list] }),
            }
        }
        groups
    }

    /// Whether reading the next row may block.
    pub(super) fn may_wait(&self) -> bool {
        self.lists.iter().any(List::may_wait)
    }
}

impl ArgumentList<Vec<Entry>> for Linked {
    /// The next entry of each list.
    fn next(&mut self) -> io::Result<Option<Vec<Entry>>> {
        let has_text = |entry: &Option<Entry>| entry.as_ref().is_some_and(|it| !it.is_blank);
        loop {
            let row = self.lists.iter_mut().map(List::next).collect::<io::Result<Vec<_>>>()?;
            let Some(lacking) = row.iter().position(|entry| !has_text(entry)) else {
                return Ok(row.into_iter().collect());
            };
            if let Some(single) = row.iter().position(has_text) {
                let entry = row[single].as_ref().expect("it has text");
                let entry = entry.describe(self.lists[single].name());
                let other = self.lists[lacking].name().to_owned();
                return Err(io::Error::other(match row[lacking] {
                    Some(_) => LinkError::Blank { entry, other },
                    None => LinkError::Shorter { entry, other },
                }));
            }
            if row.iter().all(Option::is_none) {
                return Ok(None);
            }
        }
    }
}
