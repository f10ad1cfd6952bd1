//! Advances the windows of a collector's summaries as time passes.
//!
//! A value has no time of its own: it belongs to the span that was open when it was recorded. So
//! spans must end on time even if nobody reads them. Reading the clock would cost more than the
//! rest of an observation, so a thread ends the spans instead. It starts with the first summary.
//!
//! No thread can follow a clock that the user has set, since that may jump at any time, and some
//! systems have no threads. Each observation then advances the windows itself.

use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use crate::periodic::Periodic;
use crate::series::WindowedSummary;
use crate::shared::ms_since_1970;
use crate::sync::{Arc, Mutex, lock};

/// The number of ticks in the shortest window, which has five spans.
const TICKS_PER_WINDOW: u32 = 10;

/// The thread, and the series that it advances.
#[derive(Debug)]
pub(crate) struct Ticker {
    /// Whether observations must advance the windows. It changes only before a family is visible to
    /// other threads, so `Relaxed` is enough.
    is_off: AtomicBool,
    /// The thread, with the shortest window that it serves.
    thread: Mutex<Option<(Duration, Periodic)>>,
    summaries: Arc<Mutex<Vec<Weak<WindowedSummary>>>>,
}

impl Ticker {
    pub(crate) fn new(has_system_clock: bool) -> Self {
        Self {
            is_off: AtomicBool::new(!has_system_clock),
            thread: Mutex::default(),
            summaries: Arc::default(),
        }
    }

    #[inline]
    pub(crate) fn is_off(&self) -> bool {
        self.is_off.load(Ordering::Relaxed)
    }

    /// Makes the thread tick often enough for a window of this length.
    pub(crate) fn serve(&self, window: Duration) {
        let mut thread = lock(&self.thread);
        if self.is_off() || thread.as_ref().is_some_and(|(shortest, _)| *shortest <= window) {
            return;
        }
        let summaries = Arc::clone(&self.summaries);
        let pause = window / TICKS_PER_WINDOW;
        match Periodic::start("metrics-windows", pause, move || tick(&summaries)) {
            Ok(started) => *thread = Some((window, started)),
            Err(_) => self.is_off.store(true, Ordering::Relaxed),
        }
    }

    /// Advances the windows of `summary` for as long as it exists.
    pub(crate) fn follow(&self, summary: &Arc<WindowedSummary>) {
        if !self.is_off() {
            lock(&self.summaries).push(Arc::downgrade(summary));
        }
    }
}

fn tick(summaries: &Mutex<Vec<Weak<WindowedSummary>>>) {
    // The list is taken out, so that a new series does not wait for the round.
    let mut known = std::mem::take(&mut *lock(summaries));
    let now_ms = ms_since_1970(SystemTime::now());
    known.retain(|summary| summary.upgrade().inspect(|summary| summary.advance(now_ms)).is_some());
    let mut added = lock(summaries);
    known.append(&mut added);
    *added = known;
}
