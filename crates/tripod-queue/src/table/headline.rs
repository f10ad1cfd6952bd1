//! The line of an error that tells what went wrong. The crate `tripod-headline` finds it, for the
//! dashboard too.

use std::borrow::Cow;

pub(crate) use tripod_headline::{CAUSED_BY, LEFT_OUT, with_cause};

/// Sums up an error in one line: the exception of a traceback with its root cause, or else the
/// first line.
///
/// # Examples
/// ```
/// let error = "Traceback (most recent call last):\n  File \"app.py\", line 3, in work\nKeyError: 'id'\n";
/// assert_eq!(tripod_queue::headline(error), "KeyError: 'id'");
/// ```
#[must_use]
pub fn headline(error: &str) -> Cow<'_, str> {
    tripod_headline::headline(error)
}
