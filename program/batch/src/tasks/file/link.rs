//! How a task refers to other tasks.

use super::value::Pairs;
use crate::tasks::freshness::Narrowness;

/// All tasks of a matrix that have these values, however many there are.
#[derive(Debug, Clone)]
pub(super) struct Selection {
    pub(super) family: String,
    pub(super) values: Pairs,
}

/// A task whose outputs are among the inputs of another.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) position: usize,
    pub(super) bond: Bond,
    /// How narrow the pattern of the input is.
    pub(super) narrowness: Narrowness,
}

/// How sure it is that a task needs an output. In a cycle, the weakest bond gives way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Bond {
    /// The input is as wide as `.`, or the output is that of a formatter. The writer goes first if
    /// it is in the run anyway, and is not added to it.
    Loose,
    /// A directory or a wildcard takes in the output.
    Firm,
    /// Both tasks name the same file.
    Certain,
}

impl Reading {
    pub(super) fn strength(&self) -> (Bond, Narrowness) {
        (self.bond, self.narrowness)
    }
}
