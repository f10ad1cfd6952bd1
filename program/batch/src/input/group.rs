//! Gives a command several arguments at once.

use std::iter;
use std::num::NonZeroUsize;

use crate::template::Values;

/// How many arguments a command gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grouping {
    /// The maximum number of arguments.
    pub count_max: Option<NonZeroUsize>,
    /// If set, a command gets as many arguments as fit, and the last arguments are divided among
    /// this many commands.
    pub fits: Option<NonZeroUsize>,
}

impl Default for Grouping {
    /// One argument for each command.
    fn default() -> Self {
        Self { count_max: Some(NonZeroUsize::MIN), fits: None }
    }
}

impl Grouping {
    /// The number of arguments of each command but the last, if it is fixed.
    pub fn count(&self) -> Option<usize> {
        self.count_max.filter(|_| self.fits.is_none()).map(NonZeroUsize::get)
    }
}

/// Collects rows into groups, one for each command.
#[derive(Debug)]
pub(super) struct Groups {
    grouping: Grouping,
    /// The memory that a group may take if it gets as many rows as fit.
    bytes_max: usize,
    /// The rows of the unfinished group, and their memory.
    rows: Vec<Values>,
    bytes: usize,
}

impl Groups {
    pub(super) fn new(grouping: Grouping, bytes_max: usize) -> Self {
        Self { grouping, bytes_max, rows: Vec::new(), bytes: 0 }
    }

    /// Adds a row, and returns the group that is complete by that, if any.
    pub(super) fn push(&mut self, row: Values) -> Option<Values> {
        let overflows = self.grouping.fits.is_some() && self.bytes + row.bytes() > self.bytes_max;
        let full = if overflows { self.take() } else { None };
        self.bytes += row.bytes();
        self.rows.push(row);
        let is_complete = self.grouping.count_max.is_some_and(|it| it.get() == self.rows.len());
        if is_complete { self.take() } else { full }
    }

    /// The groups that remain at the end of the input. If commands get as many rows as fit, these
    /// rows are divided evenly among the commands that can run at once.
    pub(super) fn finish(&mut self) -> impl Iterator<Item = Values> {
        let size = self.rows.len().div_ceil(self.grouping.fits.map_or(1, NonZeroUsize::get));
        let mut rows = self.rows.drain(..);
        iter::from_fn(move || rows.by_ref().take(size).reduce(Values::joined))
    }

    fn take(&mut self) -> Option<Values> {
        self.bytes = 0;
        self.rows.drain(..).reduce(Values::joined)
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    /// The lengths of the groups of `count` rows.
    fn groups(grouping: Grouping, count: usize, bytes_max: usize) -> Vec<usize> {
        let numbers = (0..count).map(|number| OsString::from(number.to_string()));
        let mut groups = Groups::new(grouping, bytes_max);
        let mut all = Vec::from_iter(numbers.clone().filter_map(|row| groups.push(row.into())));
        all.extend(groups.finish());
        assert!(all.iter().flat_map(Values::iter).eq(numbers));
        all.iter().map(Values::len).collect()
    }

    #[test]
    fn each_gets_as_many_as_it_may() {
        let two = Grouping { count_max: NonZeroUsize::new(2), fits: None };
        assert_eq!(groups(two, 5, 0), [2, 2, 1]);
        assert_eq!(groups(Grouping::default(), 3, 0), [1, 1, 1]);
    }

    #[test]
    fn as_many_as_fit_are_shared_out_at_the_end() {
        let size = size_of::<OsString>() + 1;
        let fits = Grouping { count_max: None, fits: NonZeroUsize::new(2) };
        assert_eq!(groups(fits, 5, 1 << 20), [3, 2]);
        assert_eq!(groups(fits, 9, 3 * size), [3, 3, 2, 1]);
        assert_eq!(groups(fits, 1, 0), [1]);
        let four = Grouping { count_max: NonZeroUsize::new(4), ..fits };
        assert_eq!(groups(four, 6, 1 << 20), [4, 1, 1]);
    }
}
