//! What the layer for HTTP tells the heap about a request and its client.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::{STEP_BYTES, waiting_threads};

use super::class::BODY_BYTES_MIN;
use super::explain::mib;
use super::{Attempt, Class, Ending, Heap, STALL_NS};

impl Class {
    /// Whether a request of this route needs next to no memory and time, as a health check does.
    pub(crate) fn is_trivial(self: &Arc<Self>, route: &str, body_bytes: u64) -> bool {
        let need = self.route(route).forecasts().work.need(body_bytes.max(BODY_BYTES_MIN));
        need.is_known && need.is_instant && !need.spawns && need.bytes() < STEP_BYTES
    }
}

impl Attempt {
    /// Notes that the handler has got a part of the request's body, or has found none.
    pub(crate) fn note_input(&self, bytes: Option<u64>) {
        let exchange = &mut self.course().exchange;
        exchange.received_bytes += bytes.unwrap_or(0);
        exchange.waits_for_sender = bytes.is_none();
    }

    pub(crate) fn waits_for_sender(&self) -> bool {
        self.course().exchange.waits_for_sender
    }

    /// Whether the input has raised its need, so that it has to yield and ask for more.
    pub(crate) fn lacks_room_for_input(&self) -> bool {
        self.must_ask(&self.course())
    }

    /// Notes the length of a body that is whole. What the task has not allocated of it, other threads have.
    pub(crate) fn note_length(&self, bytes: u64) {
        let exchange = &mut self.course().exchange;
        exchange.is_whole = true;
        exchange.body_outside_bytes =
            self.probe.newer_part(bytes.saturating_sub(self.usage().bytes));
    }

    /// Notes that this poll hands a frame to the server, which asks for the next when the client has read enough.
    pub(crate) fn note_output(&self) {
        self.course().exchange.waits_for_reader = true;
    }
}

impl Heap {
    /// Notes that the handler has returned a response.
    pub(crate) fn note_response(&self, attempt: &Arc<Attempt>, ending: Ending, now_ns: u64) {
        self.log_waiting_threads(now_ns);
        let mut course = attempt.course();
        attempt.begin_sending(&mut course, ending);
        self.report(attempt, course, Some(now_ns));
    }

    /// The allocator cannot log. This does it, at most once in the time of a standstill.
    fn log_waiting_threads(&self, now_ns: u64) {
        let logged_ns = self.logged_ns.load(Relaxed);
        if waiting_threads() > 0 && (logged_ns == 0 || now_ns >= logged_ns + STALL_NS) {
            self.logged_ns.store(now_ns, Relaxed);
            tracing::warn!("{}", self.describe_load());
        }
    }

    /// A number that changes while the line of a waiting request moves; `None` if it does not wait.
    pub(crate) fn moves_for(&self, attempt: &Attempt) -> Option<u64> {
        self.gate().moves_for(attempt.seniority)
    }

    /// Says why a request gets no memory, for its client.
    pub(crate) fn shortage(&self, attempt: &Attempt) -> String {
        let need_bytes = attempt.need(&attempt.course()).bytes();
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
