//! Declares labels as types, so that the compiler checks them.
//!
//! A [`Family`](crate::Family) finds a series by the texts of its label values. If the number of values is fixed, a
//! [`TypedFamily`] finds the series by an index instead:
//!
//! 1. Declare the values of each label with [`label_enum!`](crate::label_enum) or
//!    [`label_strings!`](crate::label_strings). The type is then a [`LabelValue`].
//! 2. Join the labels in a struct with [`label_set!`](crate::label_set). The struct is then a [`LabelSet`].
//! 3. Register a [`TypedFamily`] for that struct.

pub use crate::family::TypedFamilyBuilder;
pub use crate::typed::{LABEL_SETS_MAX, LabelSet, LabelValue, TypedFamily};
