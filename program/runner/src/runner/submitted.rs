//! The commands that were submitted, running or waiting.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::watch;
use tripod_scheduler::adaptive::Forecast;

use crate::monitor::CommandSnapshot;
use crate::need::CommandNeed;

/// The submitted commands, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Submitted {
    entries: HashMap<u64, SubmittedCommand>,
    services: usize,
}

/// What the caller wants of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wish {
    Run,
    /// It should not start. If it was admitted meanwhile, it runs to its end.
    Withdraw,
    Cancel,
}

#[derive(Debug)]
pub(crate) struct SubmittedCommand {
    /// Nothing listens once the command has ended.
    pub(crate) wish: watch::Sender<Wish>,
    pub(crate) label: String,
    pub(crate) need: CommandNeed,
}

impl Submitted {
    pub(crate) fn add(&mut self, number: u64, command: SubmittedCommand) {
        self.services += usize::from(command.need.is_service);
        self.entries.insert(number, command);
    }

    pub(crate) fn remove(&mut self, number: u64) {
        let removed = self.entries.remove(&number);
        self.services -= usize::from(removed.is_some_and(|entry| entry.need.is_service));
    }

    pub(crate) fn get(&self, number: u64) -> Option<&SubmittedCommand> {
        self.entries.get(&number)
    }

    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.entries.keys().copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// How many of the submitted commands are not services.
    pub(crate) fn jobs(&self) -> usize {
        self.len() - self.services
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The forecast of each command, and how long it has run.
    pub(crate) fn progress(
        &self,
        running: Vec<CommandSnapshot>,
    ) -> impl Iterator<Item = (Option<&Forecast>, Duration)> {
        let elapsed: HashMap<u64, Duration> =
            running.into_iter().map(|c| (c.number, c.ran)).collect();
        self.entries.iter().map(move |(number, entry)| {
            (entry.need.expected.as_ref(), elapsed.get(number).copied().unwrap_or_default())
        })
    }
}
