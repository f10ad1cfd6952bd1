//! A member's own entry, and how measurements of its command change it.

use std::time::Duration;

use crate::rules::{Entry, State};

/// A peak is remembered for one to two of these periods.
const PEAK_PERIOD: Duration = Duration::from_secs(30);
/// After this time, what a command has used replaces the guess of its need.
const GUESS_LASTS: Duration = Duration::from_secs(30);
/// A command counts as active each time it has used this much processor time. An occasional timer needs far less.
const WORK_MIN: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(super) struct OwnEntry {
    pub(super) entry: Entry,
    /// The slot of its record in the file, and the entry that was last written there.
    pub(super) record: Option<(usize, Option<Entry>)>,
    /// The start of the current period, and the peak within it.
    period: (Duration, u64),
    /// The processor time when the command was last active.
    processor_time: Duration,
}

impl OwnEntry {
    pub(super) fn new(entry: Entry) -> Self {
        Self { entry, record: None, period: (Duration::ZERO, 0), processor_time: Duration::ZERO }
    }

    /// Records the memory that the command uses, and its processor time so far if that was measured.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        used_bytes: u64,
        processor_time: Option<Duration>,
    ) {
        let entry = &mut self.entry;
        // A paused command shows nothing of what it needs.
        if entry.state == State::Running && now > self.period.0 + PEAK_PERIOD {
            entry.peak_bytes = self.period.1;
            self.period = (now, 0);
        }
        self.period.1 = self.period.1.max(used_bytes);
        entry.peak_bytes = entry.peak_bytes.max(used_bytes);
        entry.used_bytes = used_bytes;
        if entry.is_guess && entry.state == State::Running && now > entry.started + GUESS_LASTS {
            entry.need_bytes = entry.need_bytes.min(entry.observed_need_bytes());
        }
        // The processor time falls when a process leaves the tree.
        if let Some(processor_time) = processor_time
            .filter(|processor_time| processor_time.abs_diff(self.processor_time) >= WORK_MIN)
        {
            (self.processor_time, entry.active) = (processor_time, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_editor_does_not_keep_a_guess_or_an_old_peak() {
        let at = |seconds: u64| Duration::from_secs(1000 + seconds);
        let entry =
            Entry { budget_bytes: 10_000, need_bytes: 2000, is_guess: true, ..Entry::default() };
        let mut own =
            OwnEntry::new(Entry { state: State::Running, started: at(0), active: at(0), ..entry });
        let samples = [(1, 100), (2, 3000), (3, 100), (32, 100), (63, 100), (64, 400)];
        let held = samples.map(|(seconds, used_bytes)| {
            own.observe(at(seconds), used_bytes, Some(Duration::from_millis(seconds)));
            own.entry.held_bytes()
        });
        assert_eq!(held, [2000, 3000, 3000, 3000, 150, 400]);
        assert_eq!(own.entry.active, at(0));
        own.observe(at(65), 100, Some(Duration::from_secs(1)));
        assert_eq!(own.entry.active, at(65));
    }
}
