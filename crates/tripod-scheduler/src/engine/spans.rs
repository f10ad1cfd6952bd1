//! The `tracing` spans of a task, and the choice of their parent.
//!
//! A span keeps all its ancestors alive, and subscribers close them by recursion. If each task of a
//! chain had its span within that of the previous task, the chain would fill the memory and then
//! overflow the stack. So the nesting has a limit, at which it begins again within the span in
//! which the chain began.

use tracing::span::EnteredSpan;
use tracing::{Span, info_span};
use tripod_model::Priority;

use crate::queue::TaskId;
use crate::sync::{Mutex, lock};

/// How many spans of tasks may lie within each other.
const DEPTH_MAX: u8 = 32;
/// The target of the spans. Users name it in their filters, so it does not follow the name of this
/// module.
const TARGET: &str = "tripod_scheduler::engine::extra";

/// Whether a subscriber records the spans of tasks.
#[inline]
pub(crate) fn are_enabled() -> bool {
    tracing::span_enabled!(target: TARGET, tracing::Level::INFO, "task")
}

#[derive(Debug)]
pub(crate) struct Spans {
    parent: Span,
    /// The span in which the first task of the chain was submitted.
    origin: Span,
    /// How many spans of tasks lie around the spans of this task.
    depth: u8,
    attempt: Mutex<Option<Span>>,
}

impl Spans {
    /// Chooses the parent for a task that is submitted now. `submitter` belongs to the task that
    /// this thread polls.
    pub(crate) fn new(submitter: Option<&Self>) -> Self {
        let (parent, origin, depth) = match submitter {
            Some(Self { origin, depth, .. }) if depth + 1 < DEPTH_MAX => {
                (Span::current(), origin.clone(), depth + 1)
            }
            Some(Self { origin, .. }) => (origin.clone(), origin.clone(), 0),
            None => {
                let (parent, depth) = parent_outside_of_tasks();
                (parent.clone(), parent, depth)
            }
        };
        Self { parent, origin, depth, attempt: Mutex::new(None) }
    }

    /// Creates the span of an attempt.
    pub(crate) fn begin_attempt(
        &self,
        id: TaskId,
        kind: Option<&str>,
        priority: Priority,
        attempt: u32,
    ) {
        let parent = &self.parent;
        let span = if self.depth == 0 && !is_of_task(parent) {
            info_span!(target: TARGET, parent: parent, "task", %id, kind, %priority, attempt)
        } else {
            // A field without a value marks the span, and does not appear in the log.
            let nested = tracing::field::Empty;
            info_span!(target: TARGET, parent: parent, "task", %id, kind, %priority, attempt, nested)
        };
        // Closing a span calls the subscriber, so it happens after the lock is released.
        let _previous = lock(&self.attempt).replace(span);
    }

    /// Enters the span of the current attempt.
    pub(crate) fn enter(&self) -> Option<EnteredSpan> {
        let span = lock(&self.attempt).clone();
        span.map(Span::entered)
    }
}

/// Returns the parent and the depth for a task that no task submits.
///
/// A task can pass its span on to a thread or a tokio task, which continues the chain. The depth of
/// a nested span is unknown there, so the chain begins again without a parent.
fn parent_outside_of_tasks() -> (Span, u8) {
    match Span::current() {
        span if !is_of_task(&span) => (span, 0),
        span if span.has_field("nested") => (Span::none(), 0),
        span => (span, 1),
    }
}

fn is_of_task(span: &Span) -> bool {
    span.metadata().is_some_and(|metadata| metadata.target() == TARGET)
}
