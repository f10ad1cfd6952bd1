//! The values that a command is run for.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::ops::Index;

/// The values of one command: a single argument, or one from each list, column or member of a
/// group. There is at least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Values {
    first: OsString,
    others: Vec<OsString>,
}

impl Values {
    /// `None` if there are no values.
    pub fn new(values: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let mut values = values.into_iter();
        Some(Self { first: values.next()?, others: values.collect() })
    }

    #[expect(clippy::len_without_is_empty, reason = "a command always has a value")]
    pub fn len(&self) -> usize {
        1 + self.others.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &OsStr> {
        std::iter::once(&self.first).chain(&self.others).map(OsString::as_os_str)
    }

    /// All values, separated by blanks.
    pub fn text(&self) -> Cow<'_, OsStr> {
        match self.others[..] {
            [] => self.first.as_os_str().into(),
            _ => self.iter().collect::<Vec<_>>().join(OsStr::new(" ")).into(),
        }
    }

    /// The approximate memory that the values use.
    pub fn bytes(&self) -> usize {
        self.iter().map(|value| value.len() + size_of::<OsString>()).sum()
    }

    pub fn joined(mut self, other: Self) -> Self {
        self.others.push(other.first);
        self.others.extend(other.others);
        self
    }
}

/// Converts a position to an index among `count` values. Positions count from 1 at the start, or
/// from -1 at the end.
pub fn index_of_position(position: i64, count: usize) -> Option<usize> {
    let distance =
        usize::try_from(position.unsigned_abs()).ok().filter(|d| (1..=count).contains(d))?;
    Some(if position > 0 { distance - 1 } else { count - distance })
}

impl Index<usize> for Values {
    type Output = OsStr;

    fn index(&self, index: usize) -> &OsStr {
        index.checked_sub(1).map_or(&self.first, |index| &self.others[index])
    }
}

impl From<OsString> for Values {
    fn from(first: OsString) -> Self {
        Self { first, others: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_from_either_end() {
        let values = Values::new(["a", "b", "c"].map(OsString::from)).unwrap();
        let at = |position| index_of_position(position, 3).map(|index| &values[index]);
        assert_eq!([1, 3, -1, -3].map(|position| at(position).unwrap()), ["a", "c", "c", "a"]);
        assert_eq!([0, 4, -4, i32::MIN.into()].map(at), [None; 4]);
        assert_eq!(&*values.text(), "a b c");
    }
}
