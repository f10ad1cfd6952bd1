//! Follows the output of the task that is shown.

use tripod_api::{Task, Time};

use super::{App, Effect, OUTPUT};
use crate::output::OutputText;
use crate::place::Place;

/// How often to reopen the stream of output that may be incomplete.
const REOPEN_MS: f64 = 2_000.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AttemptId {
    task: u64,
    number: u32,
    /// When the task was due to run. A manual retry counts attempts from 1 again but changes this
    /// time, which tells its attempts from the earlier ones.
    run_at: Time,
}

impl AttemptId {
    fn of(task: &Task) -> Self {
        Self { task: task.id, number: task.attempts, run_at: task.run_at }
    }
}

#[derive(Debug)]
pub(crate) struct TaskOutput {
    attempt: AttemptId,
    opened_ms: Option<f64>,
    /// Whether the stream stays open until the command ends.
    follows: bool,
    pub(crate) flow: Flow,
    pub(crate) text: OutputText,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    /// The stream is being opened. The text of the previous stream stays until the new stream sends
    /// its first bytes.
    Opening,
    Open,
    /// No stream is open, and there may be more output than the page has read.
    Interrupted,
    Ended,
}

impl TaskOutput {
    pub(super) fn push(&mut self, chunk: &[u8]) {
        if self.flow == Flow::Opening {
            (self.flow, self.text) = (Flow::Open, OutputText::default());
        }
        self.text.push(chunk);
    }

    pub(super) fn end(&mut self, status: u16) {
        // A refusal counts as the end too, since another request would only be refused again.
        let has_ended = self.follows && (200..500).contains(&status);
        self.flow = if has_ended { Flow::Ended } else { Flow::Interrupted };
        self.text.finish();
    }

    fn has_stream(&self) -> bool {
        matches!(self.flow, Flow::Opening | Flow::Open)
    }
}

impl App {
    /// Opens the output stream of the shown task. Closes the stream of any other task or attempt.
    pub(super) fn follow_output(&mut self) {
        let task = match self.place {
            Place::Task(id) => self.data.task(id),
            _ => None,
        };
        let task = task.filter(|task| task.command.is_none() || task.attempts > 0);
        let other = self.output.take_if(|output| task.map(AttemptId::of) != Some(output.attempt));
        if other.is_some_and(|output| output.has_stream()) {
            self.outbox.effects.push(Effect::Close { stream: OUTPUT });
        }
        let Some(task) = task else { return };
        // A paused page reads the output that a running command has written so far, and does not
        // follow it.
        let follows = !self.is_paused() || task.state.is_final();
        let output = self.output.get_or_insert_with(|| TaskOutput {
            attempt: AttemptId::of(task),
            opened_ms: None,
            follows,
            flow: Flow::Interrupted,
            text: OutputText::default(),
        });
        if output.has_stream() {
            if self.link.is_suspended() || (output.follows && !follows) {
                output.flow = Flow::Interrupted;
                self.outbox.effects.push(Effect::Close { stream: OUTPUT });
            }
            return;
        }
        let is_whole = output.flow == Flow::Ended && task.state.is_final();
        let is_due = output.opened_ms.is_none_or(|ms| follows && self.now_ms - ms >= REOPEN_MS);
        if is_due && !is_whole && !self.link.is_suspended() {
            output.flow = Flow::Opening;
            (output.opened_ms, output.follows) = (Some(self.now_ms), follows);
            self.outbox.open(OUTPUT, format!("v1/tasks/{}/output?follow={follows}", task.id));
        }
    }
}
