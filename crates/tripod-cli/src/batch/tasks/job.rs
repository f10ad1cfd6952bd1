//! A job: a command, from its argument to its final result.

use std::sync::Arc;

use tripod_runner::{Limits, Need};

use super::freshness::Claim;
use super::work::{CommandOptions, Work};
use crate::batch::input::{Argument, Block};
use crate::batch::log::journal::{Attempt, Known};
use crate::batch::output::{Composed, Finished};
use crate::batch::template::Values;

/// A job without a final result.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) number: u64,
    /// Its number in the run log.
    pub(crate) entry: u64,
    pub(crate) values: Values,
    pub(crate) stdin: Option<Arc<Block>>,
    /// The command, if a front end has made it.
    pub(crate) composed: Option<Arc<dyn Composed>>,
    pub(crate) need: Need,
    pub(crate) attempts: u32,
    pub(crate) options: CommandOptions,
    /// Its result in the resumed run, if it has already ended.
    pub(crate) finished: Option<Box<Finished>>,
    /// Whether the resumed run had it, and none of its dependencies has run since.
    pub(crate) is_resumed: bool,
    /// What to record once it has succeeded.
    pub(crate) claim: Option<Box<Claim>>,
}

impl Job {
    /// Creates a job; `known` is its state in an earlier run.
    pub(crate) fn new(
        number: u64,
        argument: Argument,
        known: Known,
        work: &Work,
        limits: Limits,
    ) -> Self {
        let (mut options, kind) = (work.options(number), work.kind_of(&argument.values, number));
        options.retries = argument.composed.as_ref().map_or(options.retries, |it| it.retries());
        let traits = work.traits(number);
        let known = match traits.service || traits.always {
            // Their earlier result is of no use to this run.
            true => Known { entry: known.entry, is_resumed: known.is_resumed, ..Known::default() },
            false => known,
        };
        let (size_bytes, memory_stops) = (argument.size_bytes, known.memory_stops);
        let mut need = Need::new(kind, size_bytes, options.memory_bytes, memory_stops, limits);
        need.is_service = traits.service;
        Self {
            number,
            entry: known.entry,
            values: argument.values,
            stdin: argument.stdin,
            composed: argument.composed,
            need,
            attempts: known.attempts,
            options,
            finished: known.finished.map(Box::new),
            is_resumed: known.is_resumed,
            claim: None,
        }
    }

    /// The current attempt, or the last one.
    pub(crate) fn attempt(&self) -> Attempt {
        Attempt { entry: self.entry, number: self.attempts }
    }

    /// Drops the result of the resumed run.
    pub(crate) fn begin_anew(&mut self) {
        self.is_resumed = false;
        if self.finished.take().is_some() {
            (self.attempts, self.need.memory_stops) = (0, 0);
        }
    }

    /// Whether retries are left after a failure.
    pub(crate) fn has_retries(&self) -> bool {
        let failed_attempts = self.attempts - self.need.memory_stops;
        failed_attempts <= self.options.retries
    }
}
