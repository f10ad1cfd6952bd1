//! The calls through which the HTTP layer informs the heap accounting about a request and its
//! client.

use std::sync::{Arc, MutexGuard};

use tripod_memory::heap::STEP_BYTES;

use super::class::BODY_BYTES_MIN;
use super::explain::mib;
use super::overload::Overload;
use super::{Attempt, Class, HandlerEnding, Heap, lock};

/// A handler that returns at its first poll and within this time counts as instant. Routes with
/// instant handlers that need almost no memory are treated like health checks: their requests may
/// use an emergency slot.
const INSTANT_NS: u64 = 1_000_000;

impl Class {
    /// Whether a request of this route needs almost no memory and time, as a health check does.
    pub(crate) fn is_trivial(&self, body_bytes: u64) -> bool {
        let forecasts = self.forecasts();
        let size_bytes = body_bytes.max(BODY_BYTES_MIN);
        let need = forecasts.work.need(size_bytes);
        let bytes = need.bytes() + forecasts.native.bytes(size_bytes);
        need.is_known && need.is_instant && !need.spawns && bytes < STEP_BYTES
    }

    pub(crate) fn overload(&self) -> MutexGuard<'_, Overload> {
        lock(&self.overload)
    }
}

impl Attempt {
    /// Notes that the handler has received `bytes` more of the request's body. `None` means that it
    /// has to wait for the client.
    pub(crate) fn note_input(&self, bytes: Option<u64>) {
        let exchange = &mut self.state().exchange;
        exchange.received_bytes += bytes.unwrap_or(0);
        (exchange.has_new_input, exchange.waits_for_sender) = (bytes.is_some(), bytes.is_none());
    }

    pub(crate) fn waits_for_sender(&self) -> bool {
        self.state().exchange.waits_for_sender
    }

    /// Whether the input received so far has raised the attempt's need, so that it has to yield and
    /// ask for more memory.
    pub(crate) fn lacks_room_for_input(&self) -> bool {
        let state = self.state();
        self.must_ask(&state, self.need(&state))
    }

    /// Notes the length of a response body that is complete in memory. Any part that the task has
    /// not allocated itself was allocated by other threads.
    pub(crate) fn note_length(&self, bytes: u64) {
        let exchange = &mut self.state().exchange;
        exchange.whole_bytes = Some(bytes);
        exchange.body_outside_bytes =
            self.probe.newer_part(bytes.saturating_sub(self.usage().bytes));
    }

    /// Notes that this poll hands a frame to the server, which asks for the next frame when the
    /// client has read enough.
    pub(crate) fn note_output(&self) {
        self.state().exchange.waits_for_reader = true;
    }
}

impl Heap {
    /// Called when the handler has returned a response. Ends the handler's stage of the attempt,
    /// and releases all reserved memory except the amount that sending the body is expected to
    /// need.
    pub(crate) fn note_response(&self, attempt: &Arc<Attempt>, ending: HandlerEnding, now_ns: u64) {
        let mut state = attempt.state();
        let ending =
            HandlerEnding { is_instant: ending.is_instant && state.busy_ns < INSTANT_NS, ..ending };
        attempt.begin_sending(&mut state, ending);
        self.report(attempt, state, Some(now_ns));
    }

    pub(crate) fn log_refusal(&self, cause: &str, now_ns: u64) {
        if lock(&self.warnings.refusals).is_due(now_ns) {
            tracing::warn!("requests get the status 503: {cause}");
        }
    }

    /// A number that changes whenever the line in which a request waits for memory advances; `None`
    /// if the request does not wait. A caller compares two values to detect a stalled line.
    pub(crate) fn moves_for(&self, attempt: &Attempt) -> Option<u64> {
        self.gate().moves_for(attempt.seniority)
    }

    /// Whether the process is near the limit of its container or machine, and no task holds the
    /// memory that a waiting request lacks.
    pub(crate) fn can_never_fit(&self, attempt: &Attempt, now_ns: u64) -> bool {
        self.is_near_limit() && {
            let gate = self.gate();
            self.decide(now_ns, gate.held_bytes(), |at| {
                Some(gate.can_never_fit(attempt.seniority, self.is_full(), at))
            }) == Some(true)
        }
    }

    /// Explains to the client why its request gets no memory.
    pub(crate) fn shortage(&self, attempt: &Attempt) -> String {
        let need = attempt.need(&attempt.state());
        let need_bytes = need.bytes() + need.native_bytes;
        if self.gate().has_too_many_clients(attempt.seniority, self.limit_bytes()) {
            return "slow clients of this route hold half of the memory budget".to_owned();
        }
        format!(
            "the request needs about {} MiB of memory; {}",
            mib(need_bytes),
            self.describe_load()
        )
    }
}
