//! How much a task of each kind adds to the memory of its process.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use tripod_machine::estimates::{Kind, Learning, Measurement, with_margin};

use crate::rules::Need;

/// A peak counts for one to two times this number of tasks, so that one outlier does not slow a worker down for ever.
const PERIOD_TASKS: u64 = 100;
/// After so many tasks, a kind whose peaks hardly differ gets a narrow margin.
const STEADY_FROM_TASKS: u64 = 3;
const STEADY_SPARE_BYTES: u64 = 16 << 20;
/// How often the reservation of a task doubles before it runs alone.
const DOUBLINGS_MAX: u32 = 3;
/// How many killed tasks to remember. Other workers may have finished them.
const KILLED_MAX: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Estimates {
    program: Arc<str>,
    kinds: HashMap<String, Peaks>,
    /// How often each task was killed for memory, and what it gets next.
    killed: BTreeMap<u64, (u32, u64)>,
}

#[derive(Debug, Default)]
struct Peaks {
    stored_bytes: Option<u64>,
    /// The highest of the previous period, and of this one.
    bytes: [Option<u64>; 2],
    lowest_bytes: Option<u64>,
    tasks: u64,
}

impl Peaks {
    fn need_bytes(&self) -> Option<u64> {
        let bytes = self.bytes[0].max(self.bytes[1])?;
        let narrow =
            |lowest_bytes| with_margin(bytes, false) + STEADY_SPARE_BYTES + (bytes - lowest_bytes);
        let narrow_bytes =
            self.lowest_bytes.filter(|_| self.tasks >= STEADY_FROM_TASKS).map_or(u64::MAX, narrow);
        Some(with_margin(bytes, true).min(narrow_bytes))
    }
}

impl Estimates {
    pub(crate) fn new(words: &[OsString]) -> Self {
        Self { program: Kind::of(words).text, kinds: HashMap::new(), killed: BTreeMap::new() }
    }

    /// Begins with what earlier workers have learned about a kind.
    pub(crate) fn recall(&mut self, kind: &str, learning: &Learning) {
        let stored_bytes =
            learning.forecast(&self.name(kind), None).and_then(|it| it.memory_peak_bytes);
        self.kinds.entry(kind.to_owned()).or_insert(Peaks {
            stored_bytes,
            bytes: [stored_bytes, None],
            ..Peaks::default()
        });
    }

    fn name(&self, kind: &str) -> Arc<str> {
        format!("work\0{}\0{kind}", self.program).into()
    }

    /// The need of a kind, or of one of its tasks.
    pub(crate) fn need<'a>(&self, kind: &'a str, task: Option<u64>) -> Need<'a> {
        let rerun_bytes = task.and_then(|task| self.killed.get(&task)).map(|(_, bytes)| *bytes);
        let bytes = self.kinds.get(kind).and_then(Peaks::need_bytes).max(rerun_bytes);
        Need { kind, bytes, is_rerun: rerun_bytes.is_some() }
    }

    /// Learns from a task that has ended by itself. Returns what is worth storing for later workers.
    pub(crate) fn learn(
        &mut self,
        kind: &str,
        task: u64,
        bytes: u64,
        ran: Duration,
    ) -> Option<Measurement> {
        self.killed.remove(&task);
        let peaks = self.kinds.get_mut(kind)?;
        (peaks.bytes[1], peaks.tasks) = (peaks.bytes[1].max(Some(bytes)), peaks.tasks + 1);
        peaks.lowest_bytes = Some(peaks.lowest_bytes.unwrap_or(bytes).min(bytes));
        if peaks.tasks.is_multiple_of(PERIOD_TASKS) {
            peaks.bytes = [peaks.bytes[1], None];
        }
        if peaks.stored_bytes.is_some_and(|stored_bytes| bytes <= with_margin(stored_bytes, false))
        {
            return None;
        }
        peaks.stored_bytes = Some(bytes);
        Some(Measurement { kind: self.name(kind), size_bytes: None, ran, peak_bytes: Some(bytes) })
    }

    /// Notes that a task was killed when it had added `bytes`, or had that much reserved.
    pub(crate) fn outgrew(&mut self, task: u64, bytes: u64, budget_bytes: u64) {
        if self.killed.len() >= KILLED_MAX {
            self.killed.pop_first();
        }
        let (kills, next_bytes) = self.killed.entry(task).or_default();
        *kills += 1;
        *next_bytes =
            if *kills > DOUBLINGS_MAX { budget_bytes } else { budget_bytes.min(2 * bytes) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outlier_counts_for_a_while_and_a_kill_only_for_its_task() {
        let mut estimates = Estimates::new(&[]);
        estimates.recall("ocr", &Learning::of_file(None, drop));
        let mib = |estimates: &Estimates, task| {
            estimates.need("ocr", Some(task)).bytes.map(|bytes| bytes >> 20)
        };
        let doubled = [10, 20, 40, 80].map(|had_mib: u64| {
            estimates.outgrew(1, had_mib << 20, 1000 << 20);
            mib(&estimates, 1).unwrap()
        });
        assert_eq!((doubled, mib(&estimates, 2)), ([20, 40, 80, 1000], None));
        assert!(estimates.learn("ocr", 1, 500 << 20, Duration::ZERO).is_some());
        for _ in 1..2 * PERIOD_TASKS {
            assert_eq!(mib(&estimates, 1), Some(600));
            assert!(estimates.learn("ocr", 2, 10 << 20, Duration::ZERO).is_none());
        }
        assert_eq!(mib(&estimates, 1), Some(26), "the margin of a steady kind");
    }
}
