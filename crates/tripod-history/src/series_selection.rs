//! Selects series by their labels, and recognises the end of a series.
//!
//! [`Source::select`](crate::Source::select) returns the series that satisfy every [`Matcher`](crate::Matcher). A matcher
//! compares one label with a text by a [`MatchOp`]. As in Prometheus, the name of a metric is a label too:
//! [`NAME_LABEL`].
//!
//! The value [`STALE_NAN`] marks the end of a series. Test for it with [`is_stale`], since a NaN is not equal to itself.

pub use crate::labels::NAME_LABEL;
pub use crate::matcher::{MatchOp, MatcherError};
pub use crate::source::{STALE_NAN, SelectError, is_stale};
