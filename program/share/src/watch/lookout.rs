//! Looks for news between two turns, which costs far less than a turn.
//!
//! A turn walks through all processes of the command, and reads the ledger. Without news, ten turns
//! a second are enough. News is a change of [the machine's memory](tripod_machine::gauge), a new
//! process, or the end of a job.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use tripod_machine::gauge::{Gauge, GaugeReading};
use tripod_os::process::kill_detector::KillDetector;
use tripod_os::process::table;
use tripod_os::{capacity, fifo};

#[derive(Debug, Default)]
pub(super) struct Lookout {
    /// When to look next, and how often; `None` if the next turn comes soon enough.
    looks: Option<(Instant, Duration)>,
    gauge: Gauge,
    /// How far the size may change without a turn; `None` if the size is not watched.
    tolerance_bytes: Option<u64>,
    watches_starts: bool,
    /// The newest process ID before the last measurement.
    newest_id: Option<i32>,
    /// The running jobs whose ends would let a paused job continue.
    ends: BTreeMap<i32, KillDetector>,
}

impl Lookout {
    /// Call this before the command is measured. The turn then says what to watch.
    pub(super) fn begin_turn(&mut self) {
        if let Some(reading) = reading() {
            self.gauge.set_baseline(reading);
        }
        (self.looks, self.tolerance_bytes, self.watches_starts) = (None, None, false);
        self.newest_id = table::newest_id();
    }

    /// Checks at least this often that the size has changed by at most `tolerance_bytes`. With 0,
    /// each look is a turn.
    pub(super) fn watch_size(&mut self, every: Duration, tolerance_bytes: u64) {
        self.tolerance_bytes = Some(tolerance_bytes.min(self.tolerance_bytes.unwrap_or(u64::MAX)));
        self.look(every);
    }

    /// Checks at least this often whether a process has been started.
    pub(super) fn watch_starts(&mut self, every: Duration) {
        self.watches_starts = true;
        self.look(every);
    }

    /// Watches for the ends of exactly these processes. Returns whether the system can report them
    /// all.
    pub(super) fn watch_ends(&mut self, pids: &[i32]) -> bool {
        self.ends.retain(|pid, _| pids.contains(pid));
        for pid in pids.iter().take(KillDetector::count_max()) {
            self.ends.entry(*pid).or_insert_with(|| KillDetector::of(*pid));
        }
        self.descriptors().count() == pids.len()
    }

    fn look(&mut self, every: Duration) {
        let every = self.looks.map_or(every, |(_, earlier)| every.min(earlier));
        self.looks = Some((Instant::now() + every, every));
    }

    /// The descriptors that become readable with news.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.ends.values().filter_map(KillDetector::descriptor)
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.looks.map(|(due, _)| due)
    }

    /// Whether a turn is needed now.
    pub(super) fn sees_news(&mut self) -> bool {
        let now = Instant::now();
        let Some((_, every)) = self.looks.filter(|(due, _)| now >= *due) else {
            return self.has_job_ended();
        };
        self.looks = Some((now + every, every));
        let has_started = || table::newest_id().is_none_or(|id| Some(id) != self.newest_id);
        (self.watches_starts && has_started())
            || self
                .tolerance_bytes
                .is_some_and(|bytes| bytes == 0 || !self.gauge.is_level(reading(), Some(bytes)))
    }

    fn has_job_ended(&mut self) -> bool {
        let descriptors = Vec::from_iter(self.descriptors());
        let has_ended = !descriptors.is_empty()
            && fifo::wait_for_any(&descriptors, Some(Duration::ZERO)).contains(&true);
        if has_ended {
            // The descriptor would stay readable, even if the turn cannot renew the list.
            self.ends.clear();
        }
        has_ended
    }
}

/// The command's known size is the same from one turn to the next, so it need not be subtracted.
fn reading() -> Option<GaugeReading> {
    Some(GaugeReading { machine_bytes: capacity::program_bytes()?, own_bytes: 0 })
}
