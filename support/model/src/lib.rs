//! Priorities of tasks, and forecasts of their duration and memory.
//!
//! A [`Priority`] says how urgent a task is. A [`Learner`] forecasts how long it will run and how
//! much memory it will need, based on similar tasks. `tripod-scheduler` re-exports both; this crate
//! is for programs without an async runtime.

mod learner;
mod magnitude;
mod priority;

pub use learner::{Forecast, Growth, Learner, Opened, Slope, TaskProfile};
pub use magnitude::{Magnitude, Spread};
pub use priority::{ParsePriorityError, Priority};
