//! How much heap the next task of a [class](super::class) will need.
//!
//! The [`Learner`](crate::adaptive::Learner) is made for commands, which are killed if they outgrow
//! their reservation: it adds 50 MiB, and never forgets a peak. A task that outgrows its
//! reservation only waits, and a service runs for months. So this forecast has no margin, rises at
//! once, and fades.

use std::collections::BTreeMap;

/// After each task that needs less than the forecast, the forecast falls by this share of the
/// difference.
const FADES_BY: f64 = 1.0 / 16.0;
/// A task gets a forecast from tasks with smaller inputs only if its own input is at most this many
/// doublings larger.
const DOUBLINGS_MAX: u32 = 2;
/// A value counts as *usual* if at least `USUAL_RANK` of the last `RECENT` tasks have reached it.
pub(super) const RECENT: usize = 8;
const USUAL_RANK: usize = 3;

/// The memory that a task is expected to need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeapNeed {
    /// The peak of the task's own heap.
    pub(crate) own_bytes: u64,
    /// The usual peak of the task's own heap, which ignores outliers.
    pub(crate) usual_bytes: u64,
    /// The heap that an outlier reaches in the one poll that takes it past the usual peak. Of all
    /// such *leaps*, this is the second highest.
    pub(crate) leap_bytes: u64,
    /// The heap of the work that the task passes to other threads or tokio tasks, and awaits.
    pub(crate) outside_bytes: u64,
    /// The part of `outside_bytes` that only outliers need.
    pub(crate) rare_outside_bytes: u64,
    /// The peak of the task's [native](super::share) memory. It counts against the container and
    /// the machine, and not against the budget.
    pub(crate) native_bytes: u64,
    /// Whether the task leaves a spawned tokio task behind, whose size cannot be measured.
    pub(crate) spawns: bool,
    /// Whether the task usually awaits work that it has [handed off](super::handoff).
    pub(crate) hands_off: bool,
    /// Whether the task usually ends at once.
    pub(crate) is_instant: bool,
    /// Whether a similar task has ended. Until then, `own_bytes` is a lower bound or a guess.
    pub(crate) is_known: bool,
}

/// The memory that one task has actually needed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeakSample {
    pub(crate) own_bytes: u64,
    /// The heap of the task's work on other threads. It is `None` if the task has awaited nothing,
    /// as after a cache hit, because a hit says nothing about the work that a miss needs.
    pub(crate) outside_bytes: Option<u64>,
    /// The part of `outside_bytes` that cannot be the work of another task.
    pub(crate) sure_outside_bytes: u64,
    pub(crate) has_handed_off: bool,
    pub(crate) ending: HandlerEnding,
}

/// How the handler of a request has returned.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HandlerEnding {
    pub(crate) has_spawned: bool,
    /// Whether the handler took almost no time.
    pub(crate) is_instant: bool,
}

/// How far a task has come: its *step*. Similar tasks differ in their number of polls, but rarely
/// in their number of [handoffs](super::handoff), which are waits for work on other threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TaskProgress {
    handoffs: u64,
    /// The polls since the last handoff.
    polls: u64,
}

impl TaskProgress {
    pub(super) fn has_handoffs(self) -> bool {
        self.handoffs > 0
    }

    pub(super) fn next(self, is_handoff: bool) -> Self {
        match is_handoff {
            true => Self { handoffs: self.handoffs + 1, polls: 0 },
            false => Self { polls: self.polls + 1, ..self },
        }
    }
}

/// Forecasts by the binary logarithm of the input's size, which is `None` for tasks without one.
#[derive(Debug, Default)]
pub(crate) struct Forecast(BTreeMap<Option<u32>, MagnitudeForecast>);

/// The forecast for inputs of one magnitude. Its sizes are per byte of input, or per task if the
/// tasks have no input size.
#[derive(Debug, Default)]
struct MagnitudeForecast {
    own_peak: f64,
    /// The peak of the handed-off work that surely belongs to its task.
    sure_outside_peak: f64,
    /// The two highest leaps, with the highest first.
    leaps: [f64; 2],
    own: Recent,
    /// Other work in the process can distort the next three, so only their usual values count.
    outside: Recent,
    hands_off: Recent,
    spawns: Recent,
    takes_time: Recent,
    /// Whether a task is awaiting something, and no task that awaited something has ended yet.
    is_in_doubt: bool,
    /// While the need is unknown: the first step that no task has completed. Nobody knows how much
    /// a poll from there on allocates.
    tried: TaskProgress,
    /// While the need is unknown: the most heap that handed-off work has taken.
    tried_outside: f64,
}

#[derive(Debug, Default)]
struct Recent {
    values: Option<[f64; RECENT]>,
    usual: f64,
    /// Whether the next value replaces all values.
    is_provisional: bool,
}

/// The peak of the [native](super::share) memory of a class.
///
/// An encoder may take as much for a small input as for a large one, so a peak counts for inputs of
/// all sizes. But a small input that takes little says nothing about large ones, so each magnitude
/// also has a peak that only its own tasks lower.
#[derive(Debug, Default)]
pub(super) struct NativeForecast {
    peak_bytes: u64,
    by_magnitude: BTreeMap<Option<u32>, u64>,
    /// The most that a task has added from one poll to the next.
    pub(super) step_bytes: u64,
    /// The highest peak that a task has reached during a handoff.
    pub(super) of_handoff_bytes: u64,
}

impl NativeForecast {
    pub(super) fn bytes(&self, size_bytes: u64) -> u64 {
        let of_magnitude = self.by_magnitude.get(&size_bytes.checked_ilog2());
        self.peak_bytes.max(of_magnitude.copied().unwrap_or(0))
    }

    /// Replaces the two peaks that a task with an input of `size_bytes` has a say in.
    pub(super) fn update(&mut self, size_bytes: u64, new_peak: impl Fn(u64) -> u64) {
        let of_magnitude = self.by_magnitude.entry(size_bytes.checked_ilog2()).or_default();
        (self.peak_bytes, *of_magnitude) = (new_peak(self.peak_bytes), new_peak(*of_magnitude));
    }
}

/// How long the tasks of a class run, without their pauses.
#[derive(Debug, Default)]
pub(super) struct RunTime {
    /// The longest recent run.
    longest_ns: Option<f64>,
    /// The shortest run of a task for which others have waited in vain. That task may itself have
    /// been blocked until one of the others was allowed to exceed the budget, so its run counts
    /// only while no other run is known.
    doubtful_ns: Option<u64>,
}

impl RunTime {
    pub(super) fn expected_ns(&self) -> u64 {
        self.longest_ns.map(|ns| ns as u64).or(self.doubtful_ns).unwrap_or(0)
    }

    pub(super) fn learn(&mut self, run_ns: u64, is_doubtful: bool) {
        if is_doubtful {
            self.doubtful_ns = Some(self.doubtful_ns.map_or(run_ns, |ns| ns.min(run_ns)));
        } else {
            self.longest_ns = Some(faded(self.longest_ns.unwrap_or(0.0), run_ns as f64));
        }
    }

    /// Forgets the longest run, because waiting for that long has not helped.
    pub(super) fn forget(&mut self) {
        self.longest_ns = None;
    }
}

/// A forecast fluctuates a little, so only a heap above this size counts as larger than `bytes`.
pub(super) fn with_tolerance(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 4)
}

pub(super) fn faded(peak: f64, new: f64) -> f64 {
    new.max(peak - (peak - new) * FADES_BY)
}

impl Recent {
    fn add(&mut self, value: f64) {
        if std::mem::take(&mut self.is_provisional) {
            self.values = None;
        }
        let values = self.values.get_or_insert([value; RECENT]);
        values.rotate_right(1);
        values[0] = value;
        let mut sorted = *values;
        sorted.sort_unstable_by(f64::total_cmp);
        self.usual = sorted[RECENT - USUAL_RANK];
    }
}

impl HeapNeed {
    pub(crate) fn bytes(self) -> u64 {
        self.own_bytes.saturating_add(self.outside_bytes)
    }
}

impl Forecast {
    /// The need of a task whose input has `size_bytes`. Pass 0 for a task without an input size.
    pub(crate) fn need(&self, size_bytes: u64) -> HeapNeed {
        let scaled = |factor: f64| (factor * size_bytes.max(1) as f64) as u64;
        let exact = self.0.get(&size_bytes.checked_ilog2());
        let lower_bound_bytes = exact.map_or(0, |entry| scaled(entry.own_peak));
        let Some(similar) = self.similar(size_bytes.checked_ilog2()) else {
            let outside_bytes = exact.map_or(0, |entry| scaled(entry.tried_outside));
            return HeapNeed { own_bytes: lower_bound_bytes, outside_bytes, ..HeapNeed::default() };
        };
        HeapNeed {
            own_bytes: scaled(similar.own_peak).max(lower_bound_bytes),
            usual_bytes: scaled(similar.own.usual),
            leap_bytes: scaled(similar.leaps[1].max(exact.map_or(0.0, |entry| entry.leaps[1]))),
            outside_bytes: scaled(similar.outside.usual.max(similar.sure_outside_peak)),
            rare_outside_bytes: scaled(similar.sure_outside_peak)
                .saturating_sub(scaled(similar.outside.usual)),
            native_bytes: 0,
            spawns: similar.spawns.usual > 0.0,
            hands_off: similar.hands_off.usual > 0.0,
            is_instant: similar.takes_time.usual == 0.0,
            is_known: !similar.is_in_doubt,
        }
    }

    fn similar(&self, magnitude: Option<u32>) -> Option<&MagnitudeForecast> {
        let smallest = magnitude.map(|it| it.saturating_sub(DOUBLINGS_MAX));
        let larger = self.0.range(magnitude..).filter(|_| magnitude.is_some());
        let mut near =
            self.0.range(smallest..=magnitude).rev().chain(larger).map(|(_, entry)| entry);
        near.find(|entry| entry.own.values.is_some())
    }

    /// Learns from a task that still runs or was stopped, which can only raise the forecast.
    pub(crate) fn raise(&mut self, size_bytes: u64, own_bytes: u64) {
        let entry = self.0.entry(size_bytes.checked_ilog2()).or_default();
        entry.own_peak = entry.own_peak.max(own_bytes as f64 / size_bytes.max(1) as f64);
    }

    /// Like [`raise`](Self::raise), for the work that a task of an unknown class has handed off.
    pub(super) fn raise_outside(&mut self, size_bytes: u64, bytes: u64) {
        let entry = self.0.entry(size_bytes.checked_ilog2()).or_default();
        entry.tried_outside = entry.tried_outside.max(bytes as f64 / size_bytes.max(1) as f64);
    }

    /// Forgets all that [`raise_outside`](Self::raise_outside) has learned.
    pub(super) fn forget_outside(&mut self) {
        self.0.values_mut().for_each(|entry| entry.tried_outside = 0.0);
    }

    /// Whether a task with an input of this magnitude has ended after it had awaited something;
    /// `None` if none has ended at all.
    pub(super) fn has_awaited(&self, size_bytes: u64) -> Option<bool> {
        let entry = self.0.get(&size_bytes.checked_ilog2())?;
        entry.own.values.map(|_| entry.outside.values.is_some())
    }

    /// The first step that no task has completed.
    pub(super) fn tried(&self, size_bytes: u64) -> TaskProgress {
        self.0
            .get(&size_bytes.checked_ilog2())
            .map_or_else(TaskProgress::default, |entry| entry.tried)
    }

    /// Notes that a task was polled at the step `at`. A handoff is complete only when its task is
    /// woken, and other tasks may reach that handoff in any of their polls. So a handoff sets
    /// `tried` back to the first poll after the previous handoff.
    pub(super) fn note_tried(&mut self, size_bytes: u64, at: TaskProgress, is_handoff: bool) {
        let tried = &mut self.0.entry(size_bytes.checked_ilog2()).or_default().tried;
        if !is_handoff {
            *tried = at.next(false).max(*tried);
        } else if tried.handoffs <= at.handoffs {
            *tried = TaskProgress { polls: 0, ..at };
        }
    }

    /// Notes that a task has passed the usual peak, and has reached `own_bytes` in that poll.
    pub(crate) fn note_leap(&mut self, size_bytes: u64, own_bytes: u64) {
        let leaps = &mut self.0.entry(size_bytes.checked_ilog2()).or_default().leaps;
        let leap = own_bytes as f64 / size_bytes.max(1) as f64;
        *leaps = [leaps[0].max(leap), leaps[0].min(leap).max(leaps[1])];
    }

    /// Assumes until the next task has ended that `bytes` of the usual peak were needed only once,
    /// as for a model that the first task has loaded for all.
    pub(crate) fn discount(&mut self, size_bytes: u64, bytes: u64) {
        if let Some(entry) = self.0.get_mut(&size_bytes.checked_ilog2()) {
            entry.own.usual = (entry.own.usual - bytes as f64 / size_bytes.max(1) as f64).max(0.0);
            entry.own.is_provisional = true;
        }
    }

    /// Notes that a task awaits something. If no earlier task of this size has done so, the need
    /// counts as unknown again.
    pub(crate) fn note_await(&mut self, size_bytes: u64) {
        if let Some(entry) = self.0.get_mut(&size_bytes.checked_ilog2()) {
            entry.is_in_doubt = entry.outside.values.is_none();
        }
    }

    /// Learns from a task that has done its work.
    pub(crate) fn learn(&mut self, size_bytes: u64, sample: PeakSample) {
        let entry = self.0.entry(size_bytes.checked_ilog2()).or_default();
        let per_byte = |bytes: u64| bytes as f64 / size_bytes.max(1) as f64;
        let own = per_byte(sample.own_bytes);
        entry.own_peak = faded(entry.own_peak, own);
        entry.leaps = entry.leaps.map(|leap| faded(leap, own.min(leap)));
        entry.own.add(own);
        if let Some(bytes) = sample.outside_bytes {
            entry.outside.add(per_byte(bytes));
            entry.hands_off.add(f64::from(sample.has_handed_off));
            entry.sure_outside_peak =
                faded(entry.sure_outside_peak, per_byte(sample.sure_outside_bytes));
            entry.is_in_doubt = false;
        }
        entry.takes_time.add(f64::from(!sample.ending.is_instant));
        entry.spawns.add(f64::from(sample.ending.has_spawned));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(own_bytes: u64) -> PeakSample {
        PeakSample { own_bytes, ..PeakSample::default() }
    }

    #[test]
    fn a_peak_counts_at_once_and_fades_but_not_by_stopped_tasks() {
        let mut forecast = Forecast::default();
        forecast.raise(0, 5);
        assert_eq!(forecast.need(0), HeapNeed { own_bytes: 5, ..HeapNeed::default() });
        forecast.learn(0, own(100));
        forecast.raise(0, 1700);
        forecast.raise(0, 0);
        assert_eq!(forecast.need(0).own_bytes, 1700);
        forecast.learn(0, own(100));
        assert_eq!(forecast.need(0).own_bytes, 1600);
        (0..200).for_each(|_| forecast.learn(0, own(100)));
        assert_eq!(forecast.need(0).own_bytes, 100);
    }

    #[test]
    fn a_size_is_compared_with_similar_ones_and_a_far_larger_one_is_unknown() {
        let known = |forecast: &Forecast, size| {
            Some(forecast.need(size)).filter(|it| it.is_known).map(HeapNeed::bytes)
        };
        let mut forecast = Forecast::default();
        forecast.learn(10, own(5000));
        assert_eq!([20, 1 << 20, 0].map(|size| known(&forecast, size)), [Some(10_000), None, None]);
        forecast.learn(1 << 20, own(8 << 20));
        assert_eq!(
            [1 << 10, 3 << 20, u64::MAX].map(|size| known(&forecast, size)),
            [Some(8 << 10), Some(24 << 20), None]
        );
    }

    #[test]
    fn work_outside_counts_once_it_is_usual_or_sure() {
        let mut forecast = Forecast::default();
        let needs = [0, 900, 0, 800, 700].map(|outside_bytes| {
            forecast.learn(0, PeakSample { outside_bytes: Some(outside_bytes), ..own(1) });
            forecast.need(0).bytes()
        });
        assert_eq!(needs, [1, 1, 1, 1, 701]);
        forecast
            .learn(0, PeakSample { outside_bytes: Some(5000), sure_outside_bytes: 5000, ..own(1) });
        assert_eq!((forecast.need(0).bytes(), forecast.need(0).rare_outside_bytes), (5001, 4200));
    }
}
