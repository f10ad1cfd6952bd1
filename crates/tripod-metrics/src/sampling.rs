//! Follows the metrics over time, within the process.
//!
//! A [`Sampler`] is a thread that reads a collector at a fixed interval. Each reading is a *tick*. [`Rates`] has the
//! increase of each counter between two ticks, and a [`Subscriber`] receives the changes of each tick as a frame of the
//! live [`stream`](crate::stream).
//!
//! While a client follows the live stream, each tick copies the names and labels of all series.

pub use crate::live::Subscriber;
pub use crate::rates::{Rates, SeriesRate};
pub use crate::sampler::{Sampler, SamplerBuilder};
