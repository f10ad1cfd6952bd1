//! Half of the kinds change their duration tenfold during the run: half of those up, the others
//! down.

use std::hash::{DefaultHasher, Hash, Hasher};

use tripod_replay::{Forecasts, Log, LoggedTask};
use tripod_scheduler::Discipline;

use super::{TAIL_LOAD, WORKERS};
use crate::target::Target;

/// The change happens after this share of the log.
const CHANGE_AT: f64 = 0.6;

pub(super) fn target(name: &str, log: &Log) -> Target {
    let from = (log.tasks().len() as f64 * CHANGE_AT) as usize;
    let change = |(index, task): (usize, &LoggedTask)| {
        let mut hasher = DefaultHasher::new();
        format!("{:?}", task.profile).hash(&mut hasher);
        let ran = match hasher.finish() % 4 {
            0 if index >= from => task.ran * 10,
            1 if index >= from => task.ran / 10,
            _ => task.ran,
        };
        LoggedTask { ran, ..task.clone() }
    };
    let changed = Log::new(log.tasks().iter().enumerate().map(change).collect());
    let orders = [(Discipline::Adaptive, Forecasts::Learned)];
    let comparison = changed.scaled(WORKERS, TAIL_LOAD).compare(WORKERS, &orders);
    let ratio = comparison.rows[0].whole_ratio;
    Target::at_most(format!("{name}: mean by FIFO, half of the kinds change tenfold"), ratio, 1.0)
}
