//! Gives a command several arguments at once.

use std::io;
use std::num::NonZeroUsize;

use crate::template::Values;

/// How many arguments a command gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grouping {
    /// The maximum number of arguments.
    pub count_max: Option<NonZeroUsize>,
    /// If set, a command gets as many arguments as fit, and the last arguments are divided among this many
    /// commands.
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

/// Finished groups in reverse order, and the row that did not fit into the last group.
#[derive(Debug, Default)]
pub(super) struct Groups {
    made: Vec<Values>,
    left_over: Option<Values>,
}

impl Groups {
    /// Returns the values of the next command, which it groups from the rows that `next` returns.
    pub(super) fn next(
        &mut self,
        grouping: Grouping,
        bytes_max: usize,
        mut next: impl FnMut() -> io::Result<Option<Values>>,
    ) -> io::Result<Option<Values>> {
        if let Some(group) = self.made.pop() {
            return Ok(Some(group));
        }
        let count_max = grouping.count_max.map_or(usize::MAX, NonZeroUsize::get);
        let Some(commands) = grouping.fits else {
            let Some(mut group) = next()? else { return Ok(None) };
            for _ in 1..count_max {
                let Some(row) = next()? else { break };
                group = group.joined(row);
            }
            return Ok(Some(group));
        };
        let mut rows: Vec<Values> = self.left_over.take().into_iter().collect();
        let mut bytes: usize = rows.iter().map(Values::bytes).sum();
        while rows.len() < count_max {
            let Some(row) = next()? else {
                // The input has ended. Divide the rest evenly among the commands that can run at once.
                let size = rows.len().div_ceil(commands.get()).max(1);
                while !rows.is_empty() {
                    let start = (rows.len() - 1) / size * size;
                    self.made.extend(rows.drain(start..).reduce(Values::joined));
                }
                return Ok(self.made.pop());
            };
            bytes += row.bytes();
            if bytes > bytes_max && !rows.is_empty() {
                self.left_over = Some(row);
                break;
            }
            rows.push(row);
        }
        Ok(rows.into_iter().reduce(Values::joined))
    }

    /// Whether a group is available without reading more.
    pub(super) fn is_ready(&self) -> bool {
        !self.made.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    /// The lengths of the groups of `count` rows.
    fn groups(grouping: Grouping, count: usize, bytes_max: usize) -> Vec<usize> {
        let numbers = (0..count).map(|number| OsString::from(number.to_string()));
        let mut rows = numbers.clone().map(Values::from);
        let mut groups = Groups::default();
        let next = || groups.next(grouping, bytes_max, || Ok(rows.next())).unwrap();
        let all: Vec<Values> = std::iter::from_fn(next).collect();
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
