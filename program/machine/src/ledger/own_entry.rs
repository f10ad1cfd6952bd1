//! A member's own entry, and how measurements of its command change it.

use std::time::Duration;

use crate::rules::processors::load_of;
use crate::rules::{Entry, EntryState};

/// A peak is remembered for one to two of these periods.
const PEAK_PERIOD: Duration = Duration::from_secs(30);
/// After this time, the guessed need of a run's command is lowered to what its measured peak
/// suggests.
const GUESS_LASTS: Duration = Duration::from_secs(30);
/// A command counts as active each time it has used this much processor time within one
/// [`WORK_PERIOD`]. A server that only looks for work, or a loop that polls and sleeps, needs less.
const WORK_MIN: Duration = Duration::from_millis(300);
const WORK_PERIOD: Duration = Duration::from_secs(3);
/// A command counts as growing for this long after its highest use has risen by the budget divided
/// by `GROWTH_STEPS`.
const GROWTH_LASTS: Duration = Duration::from_secs(2);
const GROWTH_STEPS: u64 = 1024;

#[derive(Debug)]
pub(super) struct OwnEntry {
    pub(super) entry: Entry,
    /// The slot of the entry's record in the file, and the entry that was last written there.
    pub(super) record: Option<(usize, Option<Entry>)>,
    /// The start of the current period, and the peak within it.
    period: (Duration, u64),
    /// When the command last grew, and to how much.
    grown: Option<(Duration, u64)>,
    /// The start of the current work period, and the processor time then.
    work_period: Option<(Duration, Duration)>,
    /// The processor time when the command was last active, or at the start of the work period if
    /// that is later.
    processor_time: Duration,
}

impl OwnEntry {
    pub(super) fn new(entry: Entry) -> Self {
        Self {
            entry,
            record: None,
            period: (Duration::ZERO, 0),
            grown: None,
            work_period: None,
            processor_time: Duration::ZERO,
        }
    }

    /// Records the memory that the command uses, and its processor time so far if that was
    /// measured.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        used_bytes: u64,
        processor_time: Option<Duration>,
    ) {
        let entry = &mut self.entry;
        // The use of a paused command says nothing about its need, so its peak does not expire.
        if entry.state == EntryState::Running && now > self.period.0 + PEAK_PERIOD {
            entry.peak_bytes = self.period.1;
            self.period = (now, 0);
        }
        self.period.1 = self.period.1.max(used_bytes);
        entry.peak_bytes = entry.peak_bytes.max(used_bytes);
        entry.used_bytes = used_bytes;
        if entry.is_guess
            && entry.has_cap
            && entry.state == EntryState::Running
            && now > entry.started + GUESS_LASTS
        {
            entry.need_bytes = entry.need_bytes.min(entry.observed_need_bytes());
        }
        self.observe_growth(now);
        if let Some(processor_time) = processor_time {
            self.observe_work(now, processor_time);
        }
    }

    /// Updates whether the command is growing. A paused command counts as active and growing,
    /// because it would be both without the pause.
    fn observe_growth(&mut self, now: Duration) {
        let entry = &mut self.entry;
        let (since, bytes) = self.grown.get_or_insert((now, 0));
        if entry.state == EntryState::Paused {
            (*since, entry.active) = (now, now);
        }
        if entry.used_bytes > *bytes + entry.budget_bytes / GROWTH_STEPS {
            (*since, *bytes) = (now, entry.used_bytes);
        }
        entry.is_growing = now < *since + GROWTH_LASTS;
    }

    fn observe_work(&mut self, now: Duration, processor_time: Duration) {
        let entry = &mut self.entry;
        if processor_time.saturating_sub(self.processor_time) >= WORK_MIN {
            (self.processor_time, entry.active) = (processor_time, now);
        }
        let (since, before) = *self.work_period.get_or_insert((now, processor_time));
        if now >= since + WORK_PERIOD {
            let load = load_of(processor_time.saturating_sub(before), now - since);
            let of_tokens = entry.jobs() - 1;
            entry.load = load.saturating_sub(of_tokens.try_into().unwrap_or(u8::MAX));
            (self.work_period, self.processor_time) = (Some((now, processor_time)), processor_time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_editor_does_not_keep_a_guess_or_an_old_peak() {
        let at = |seconds: u64| Duration::from_secs(1000 + seconds);
        let entry = Entry {
            budget_bytes: 10_000,
            need_bytes: 2000,
            is_guess: true,
            has_cap: true,
            ..Entry::default()
        };
        let mut own = OwnEntry::new(Entry {
            state: EntryState::Running,
            started: at(0),
            active: at(0),
            ..entry
        });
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

    #[test]
    fn a_few_percent_of_a_processor_are_no_work() {
        let after_a_minute = |percent: u64| {
            let mut own = OwnEntry::new(Entry { state: EntryState::Running, ..Entry::default() });
            for second in 0..=60 {
                let worked = Duration::from_millis(second * percent * 10);
                own.observe(Duration::from_secs(second), 100, Some(worked));
            }
            (own.entry.active.as_secs(), own.entry.load, own.entry.is_growing)
        };
        assert_eq!(
            [8, 12, 200].map(after_a_minute),
            [(0, 0, false), (60, 1, false), (60, 2, false)]
        );
    }
}
