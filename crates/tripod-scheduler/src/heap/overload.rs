//! Notices when the line of a route has become longer than its clients' patience.
//!
//! Each request then starts just before its client leaves, and almost no answer arrives. The length
//! of a line proves nothing, because its clients may be patient. So the evidence is a row of
//! clients that leave, while no client stays longer. This is a plain state machine without clock or
//! lock.

use super::forecast::RECENT;
use super::rule::SETTLE_NS;

/// A row of clients is evidence only if they have arrived over this time. Each waiting request
/// reports its age twice as often. An overload is over when no request had to be refused for this
/// time.
const LASTING_NS: u64 = 2 * SETTLE_NS;

#[derive(Debug, Default)]
pub(crate) struct Overload(Option<Disconnects>);

/// A row of clients that have left.
#[derive(Clone, Copy, Debug)]
struct Disconnects {
    count: usize,
    /// The longest time that one of them has stayed.
    patience_ns: u64,
    first_arrival_ns: u64,
    last_arrival_ns: u64,
    /// When a client last left or was refused.
    seen_ns: u64,
}

impl Disconnects {
    fn is_evidence(&self) -> bool {
        self.count >= RECENT && self.last_arrival_ns >= self.first_arrival_ns + LASTING_NS
    }

    /// How long a request may wait. That leaves its handler most of the client's time, and the line
    /// does not run empty.
    fn wait_ns(&self) -> u64 {
        self.patience_ns / 10
    }

    /// Refused clients cannot show that they have become patient, so even a lasting overload has to
    /// be proved anew at times.
    fn is_over(&self, now_ns: u64) -> bool {
        let quiet_ns = if self.is_evidence() { self.wait_ns() } else { self.patience_ns };
        now_ns > self.seen_ns + quiet_ns + LASTING_NS
            || now_ns > self.last_arrival_ns + 30 * (self.patience_ns + LASTING_NS)
    }
}

impl Overload {
    /// Notes that a client has waited for memory, and has left without an answer.
    pub(crate) fn note_disconnect(&mut self, arrival_ns: u64, now_ns: u64) {
        self.0.take_if(|row| row.is_over(now_ns));
        let row = self.0.get_or_insert(Disconnects {
            count: 0,
            patience_ns: 0,
            first_arrival_ns: arrival_ns,
            last_arrival_ns: arrival_ns,
            seen_ns: now_ns,
        });
        row.count += 1;
        row.patience_ns = row.patience_ns.max(now_ns.saturating_sub(arrival_ns));
        row.last_arrival_ns = row.last_arrival_ns.max(arrival_ns);
        row.seen_ns = now_ns;
    }

    /// Notes that a client has waited for memory, and is still there after `age_ns`.
    pub(crate) fn note_waiting_client(&mut self, age_ns: u64) {
        self.0.take_if(|row| age_ns > row.patience_ns);
    }

    /// How much longer a request of this age may wait to start, where 0 refuses it; `None` without
    /// an overload.
    pub(crate) fn time_left_ns(&mut self, age_ns: u64, now_ns: u64) -> Option<u64> {
        self.0.take_if(|row| row.is_over(now_ns));
        let row = self.0.as_mut().filter(|row| row.is_evidence())?;
        let left_ns = row.wait_ns().saturating_sub(age_ns);
        if left_ns == 0 {
            row.seen_ns = now_ns;
        }
        Some(left_ns)
    }
}
