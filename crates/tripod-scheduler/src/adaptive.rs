//! Forecasts of duration and memory, and adaptive concurrency limits, learned from tasks that have
//! ended.
//!
//! A [`Learner`] forecasts how long a task will run and how much memory it will need, based on
//! similar tasks. A scheduler whose [`Discipline`](crate::Discipline) learns has a learner.
//! Programs that start other programs can use it directly.
//!
//! A [`ConcurrencyLimit`] finds how many tasks that wait for an external service should run at
//! once. An [`Order`] shows what a discipline would do with recorded tasks.
//!
//! The learner and the limit work in constant space, and the same events lead to the same results.
//! `bench/results` shows how good they are.

mod limit;
mod order;

pub use limit::{ConcurrencyLimit, Sample};
pub use order::Order;
pub use tripod_model::{Forecast, Growth, Learner, Opened, Slope, TaskProfile};
