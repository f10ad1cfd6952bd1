//! Tells the server the options and schedules in the program's code, and the state of this worker.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tripod::queue::{QueueError, Requests};
use tripod_api::work::{Declared, Function, Functions, WorkerStatus};

use super::Worker;
use crate::protocol::Abilities;

/// The server lets older code take over if it has not heard of this code for a minute.
const DECLARE_EVERY: Duration = Duration::from_secs(15);
const RETRY_AFTER: Duration = Duration::from_millis(250);
const TELL_STATUS_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Declaring {
    functions: Functions,
    /// The JSON of `functions`, to compare them.
    text: String,
    /// The functions in the request that is under way, as their JSON.
    sent: Option<String>,
    /// Whether the server has answered for the present functions. No task is leased before, since
    /// it could lack its options.
    pub(super) is_settled: bool,
    due: Option<Instant>,
    /// The warnings of the last answer, which are not logged again.
    warnings: BTreeSet<String>,
    /// When the next status is due; `None` while a status is under way.
    pub(super) status_due: Option<Instant>,
}

impl Declaring {
    pub(super) fn new(now: Instant) -> Self {
        Self { status_due: Some(now), ..Self::default() }
    }

    /// Takes the functions of the newest process. A program that describes none declares its kinds
    /// without options.
    pub(super) fn set(&mut self, abilities: &Abilities, mut functions: Vec<Function>) {
        if functions.is_empty() {
            let pairs = abilities
                .queues
                .iter()
                .flat_map(|queue| abilities.kinds.iter().map(move |it| (queue, it)));
            functions.extend(pairs.map(|(queue, kind)| {
                let mut function = Function::default();
                (function.options.queue, function.options.kind) =
                    (queue.clone(), Some(kind.clone()));
                function
            }));
        }
        let text = serde_json::to_string(&functions).expect("all keys are strings");
        if text != self.text {
            (self.functions.functions, self.text) = (functions, text);
            (self.is_settled, self.due) = (false, None);
        }
    }

    pub(super) fn on_answer(&mut self, answer: Result<Declared, QueueError>) {
        let is_current = self.sent.take().as_ref() == Some(&self.text);
        let says_anything = self.functions.functions.iter().any(|it| it.changed_at.is_some());
        let warnings = match answer {
            Ok(declared) => declared.warnings,
            Err(error @ QueueError::Unreachable(_)) if !self.is_settled => {
                self.due = Some(Instant::now() + RETRY_AFTER);
                return self.warn(vec![format!("{error}; trying again")]);
            }
            // The requests for leases report an outage.
            Err(error) if !says_anything || (self.is_settled && Requests::is_outage(&error)) => Vec::new(),
            Err(QueueError::Server { status: 404 | 405, .. }) => vec![
                "the server is too old to know functions, so schedules in the code do not run, and the options of a \
                 function apply only to tasks that Python adds"
                    .to_owned(),
            ],
            Err(error) => vec![format!("cannot declare the options and schedules of the functions: {error}")],
        };
        self.warn(warnings);
        if is_current {
            (self.is_settled, self.due) = (true, Some(Instant::now() + DECLARE_EVERY));
        }
    }

    fn warn(&mut self, warnings: Vec<String>) {
        let warnings = BTreeSet::from_iter(warnings);
        warnings.difference(&self.warnings).for_each(|warning| tracing::warn!("{warning}"));
        self.warnings = warnings;
    }
}

impl Worker {
    /// Sends the declaration and the status, if they are due.
    pub(super) fn declare(&mut self, now: Instant) {
        let declaring = &mut self.declaring;
        if declaring.text.is_empty() {
            return;
        }
        if declaring.sent.is_none() && declaring.due.is_none_or(|due| now >= due) {
            declaring.sent = Some(declaring.text.clone());
            self.server.declare(declaring.functions.clone());
        }
        if declaring.status_due.take_if(|due| now >= *due).is_some() {
            let totals = self.runner.monitor().totals();
            let mut status = WorkerStatus::default();
            status.name.clone_from(&self.name);
            status.jobs = self.options.limits.jobs.get().try_into().ok();
            status.memory_used_bytes = Some(totals.used_bytes);
            status.memory_budget_bytes = Some(totals.budget_bytes);
            self.server.tell_status(status);
        }
    }

    pub(super) fn on_status_told(&mut self) {
        self.declaring.status_due = Some(Instant::now() + TELL_STATUS_EVERY);
    }
}
