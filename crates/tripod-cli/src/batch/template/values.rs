//! The values that a command is run for.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// The values of one command: a single argument, or one from each list, column or member of a group. There is at
/// least one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Values {
    first: OsString,
    others: Vec<OsString>,
}

impl Values {
    /// `None` if there are no values.
    pub(crate) fn new(values: impl IntoIterator<Item = OsString>) -> Option<Self> {
        let mut values = values.into_iter();
        Some(Self { first: values.next()?, others: values.collect() })
    }

    pub(crate) fn len(&self) -> usize {
        1 + self.others.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &OsStr> {
        std::iter::once(&self.first).chain(&self.others).map(OsString::as_os_str)
    }

    /// The value at a position from 1, or from the end if it is negative.
    pub(crate) fn at(&self, position: i32) -> Option<&OsStr> {
        let distance = usize::try_from(position.unsigned_abs()).ok()?.checked_sub(1)?;
        let index = if position > 0 { distance } else { self.len().checked_sub(distance + 1)? };
        self.iter().nth(index)
    }

    pub(crate) fn is_empty_text(&self) -> bool {
        self.iter().all(OsStr::is_empty)
    }

    /// All values, separated by blanks.
    pub(crate) fn text(&self) -> Cow<'_, OsStr> {
        if self.others.is_empty() {
            return self.first.as_os_str().into();
        }
        let mut text = self.first.clone();
        for value in &self.others {
            text.push(" ");
            text.push(value);
        }
        text.into()
    }

    /// The approximate memory that the values use.
    pub(crate) fn bytes(&self) -> usize {
        self.iter().map(|value| value.as_bytes().len() + size_of::<OsString>()).sum()
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.others.push(other.first);
        self.others.extend(other.others);
    }
}

impl IntoIterator for Values {
    type Item = OsString;
    type IntoIter = std::iter::Chain<std::iter::Once<OsString>, std::vec::IntoIter<OsString>>;

    fn into_iter(self) -> Self::IntoIter {
        std::iter::once(self.first).chain(self.others)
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
        let found = [1, 3, -1, -3].map(|position| values.at(position).unwrap());
        assert_eq!(found, ["a", "c", "c", "a"]);
        assert_eq!([0, 4, -4, i32::MIN].map(|position| values.at(position)), [None; 4]);
        assert_eq!(&*values.text(), "a b c");
    }
}
