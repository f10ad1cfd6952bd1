//! The metrics of the server, as received from its live stream.

use std::collections::VecDeque;

use tripod_frames::{Decoder, SeriesView};

/// A frame that claims to be longer than this is treated as a broken stream.
const FRAME_BYTES_MAX: usize = 32 << 20;

/// How much of the past to keep: 15 minutes, with a frame each second.
const POINTS_MAX: usize = 900;

/// The shortest time span over which a rate is computed.
const SPAN_MIN_MS: i64 = 900;

/// The maximum number of series on the metrics page whose past values are kept for their trend
/// curves.
pub(crate) const FOLLOWED_MAX: usize = 40;

/// The name of the metric with the heap of all tasks. Only a program that counts its heap has it.
pub(crate) const HEAP: &str = "tripod_scheduler_heap_bytes";

/// The current values of all series, and the past values of the series that are shown.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// The bytes of a frame that has only partly arrived.
    bytes: Vec<u8>,
    decoder: Decoder,
    past: VecDeque<Moment>,
    followed: Vec<(u32, VecDeque<f64>)>,
    /// The IDs of Tripod's own series from which the totals are computed, so that a sum need not
    /// look at all other series.
    own: Vec<u32>,
    /// Whether the next frame is the first of a connection.
    is_new: bool,
    /// A counter that increases when the queues' counts or paused states change, and with each new
    /// connection.
    stamp: u64,
}

/// The values that the overview draws as curves, at one time. `finished` and `failed` are running
/// totals, not rates.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Moment {
    pub(crate) ms: i64,
    pub(crate) finished: f64,
    pub(crate) failed: f64,
    pub(crate) memory_bytes: f64,
}

/// The stream has sent an invalid frame, and has to be reopened.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Broken;

impl Live {
    /// Takes the next bytes of the stream; returns whether they completed a frame.
    pub(crate) fn take(&mut self, chunk: &[u8]) -> Result<bool, Broken> {
        self.bytes.extend_from_slice(chunk);
        let mut has_frame = false;
        while let Some((length, rest)) = self.bytes.split_first_chunk::<4>() {
            let length = u32::from_le_bytes(*length) as usize;
            if length > FRAME_BYTES_MAX {
                return Err(Broken);
            }
            let Some(frame) = rest.get(..length) else { break };
            if std::mem::take(&mut self.is_new) {
                // Another process may use the same IDs for other series.
                self.followed.clear();
            }
            self.decoder.apply(frame).map_err(|_| Broken)?;
            self.bytes.drain(..4 + length);
            self.note();
            has_frame = true;
        }
        Ok(has_frame)
    }

    /// Prepares for a new connection, whose first frame has all values. The old values stay until
    /// that frame arrives.
    pub(crate) fn restart(&mut self) {
        self.bytes.clear();
        self.is_new = true;
        self.stamp += 1;
    }

    /// Notes the values of a new frame.
    fn note(&mut self) {
        let changed = self.decoder.changed().iter().filter_map(|id| self.decoder.get(*id));
        let is_news = |name: &str| {
            ["tripod_queue_tasks", "tripod_queue_attempts", "tripod_queue_paused"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        if changed.into_iter().any(|series| is_news(series.family.name)) {
            self.stamp += 1;
        }
        let own = self.decoder.series().filter(|series| series.family.name.starts_with("tripod_"));
        self.own = own
            .filter(|series| series.family.name != "tripod_queue_tasks")
            .map(|series| series.id)
            .collect();
        for (id, past) in &mut self.followed {
            let value = self.decoder.get(*id).map_or(f64::NAN, |series| series.value.as_f64());
            push(past, value);
        }
        let moment = Moment {
            ms: self.decoder.time_ms(),
            finished: self.finished(),
            failed: self.failed(),
            memory_bytes: self.memory().used_bytes,
        };
        push(&mut self.past, moment);
    }

    /// Whether the current connection has had no frame yet.
    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.decoder.needs_key_frame()
    }

    pub(crate) fn time_ms(&self) -> i64 {
        self.decoder.time_ms()
    }

    pub(crate) fn stamp(&self) -> u64 {
        self.stamp
    }

    pub(crate) fn past(&self) -> &VecDeque<Moment> {
        &self.past
    }

    /// Replaces the past moments with `earlier`, as far as `earlier` reaches. These moments come
    /// from the server's history, which has no gaps where the page was not connected.
    pub(crate) fn add_earlier(&mut self, earlier: Vec<Moment>) {
        let Some(last) = earlier.last() else { return };
        while self.past.front().is_some_and(|moment| moment.ms <= last.ms) {
            self.past.pop_front();
        }
        for moment in earlier.into_iter().rev().take(POINTS_MAX - self.past.len()) {
            self.past.push_front(moment);
        }
    }

    pub(crate) fn series(&self) -> impl Iterator<Item = SeriesView<'_>> {
        self.decoder.series()
    }

    /// Keeps the past values of the series with these IDs, and of no other series.
    pub(crate) fn follow(&mut self, ids: &[u32]) {
        self.followed.retain(|(id, _)| ids.contains(id));
        for id in ids.iter().take(FOLLOWED_MAX) {
            if self.values(*id).is_none() {
                self.followed.push((*id, VecDeque::new()));
            }
        }
    }

    /// The values of a followed series, one for each frame since it was first shown.
    pub(crate) fn values(&self, id: u32) -> Option<&VecDeque<f64>> {
        self.followed.iter().find(|(own, _)| *own == id).map(|(_, values)| values)
    }

    /// The series with this name, which must begin with `tripod_`. Finds none for
    /// `tripod_queue_tasks`.
    pub(crate) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = SeriesView<'a>> {
        let own = self.own.iter().filter_map(|id| self.decoder.get(*id));
        own.filter(move |series| series.family.name == name)
    }

    /// The sum of the series with this name for which `fits` accepts every label. `None` if there
    /// is no such series.
    fn sum(&self, name: &str, fits: &dyn Fn(&str, &str) -> bool) -> Option<f64> {
        let fitting = self
            .named(name)
            .filter(|series| series.labels().all(|(name, value)| fits(name, value)));
        fitting.map(|series| series.value.as_f64()).reduce(|sum, value| sum + value)
    }

    /// The sum of all series of a name; `None` if there is none.
    pub(crate) fn total(&self, name: &str) -> Option<f64> {
        self.sum(name, &|_, _| true)
    }

    pub(crate) fn all(&self, name: &str) -> f64 {
        self.total(name).unwrap_or_default()
    }

    /// The total of finished tasks in the queues. In a process without queues, it is the total of
    /// the scheduler's finished tasks.
    fn finished(&self) -> f64 {
        self.total("tripod_queue_tasks_finished_total")
            .unwrap_or_else(|| self.all("tripod_scheduler_tasks_finished_total"))
    }

    fn failed(&self) -> f64 {
        self.total("tripod_queue_attempts_failed_total").unwrap_or_else(|| {
            let is_failure = |name: &str, value: &str| name != "outcome" || value == "failed";
            self.sum("tripod_scheduler_tasks_finished_total", &is_failure).unwrap_or_default()
        })
    }

    pub(crate) fn memory(&self) -> Memory {
        // A collector may add constant labels to all series.
        let of = |name, label: &'static str, wanted: &'static str| {
            self.sum(name, &|own, value| own != label || value == wanted).unwrap_or_default()
        };
        // Commands and the heap of tasks use memory that the budget counts as reserved. Show that
        // memory as used instead.
        let within = ["tripod_serve_memory_used_bytes", "tripod_map_memory_used_bytes", HEAP];
        let within_bytes: f64 = within.map(|name| self.all(name)).into_iter().sum();
        Memory {
            used_bytes: of("tripod_memory_bytes", "state", "used") + within_bytes,
            reserved_bytes: (of("tripod_memory_bytes", "state", "reserved") - within_bytes)
                .max(0.0),
            budget_bytes: of("tripod_memory_budget_bytes", "budget", "root"),
        }
    }

    /// Tasks and commands that run in the process itself.
    pub(crate) fn running(&self) -> f64 {
        self.all("tripod_scheduler_running")
    }

    pub(crate) fn waiting(&self) -> f64 {
        self.all("tripod_scheduler_queued")
    }
}

/// The memory of the process's budget.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Memory {
    pub(crate) used_bytes: f64,
    /// The memory that is reserved but not yet used.
    pub(crate) reserved_bytes: f64,
    pub(crate) budget_bytes: f64,
}

/// The value of a label.
pub(crate) fn label<'a>(series: &SeriesView<'a>, name: &str) -> Option<&'a str> {
    series.labels().find_map(|(own, value)| (own == name).then_some(value))
}

fn push<T>(past: &mut VecDeque<T>, value: T) {
    if past.len() == POINTS_MAX {
        past.pop_front();
    }
    past.push_back(value);
}

/// The increase of `total` per second between successive moments, each with the time of the later
/// moment. A total that falls has restarted from 0.
pub(crate) fn rates(past: &VecDeque<Moment>, total: fn(&Moment) -> f64) -> Vec<(i64, f64)> {
    let mut moments = past.iter();
    let Some(mut before) = moments.next() else { return Vec::new() };
    let mut rates = Vec::with_capacity(past.len());
    for after in moments {
        let span_ms = after.ms - before.ms;
        // A page gets its first frame between two ticks, so the next frame follows after less than
        // a second. A rate over such a short span would show a false peak.
        if span_ms < SPAN_MIN_MS {
            continue;
        }
        let increase = total(after) - total(before);
        let increase = if increase < 0.0 { total(after) } else { increase };
        rates.push((after.ms, increase * 1000.0 / span_ms as f64));
        before = after;
    }
    rates
}

#[cfg(test)]
mod tests {
    use super::*;
    use tripod_frames::{Encoder, FamilyInfo, Kind, Number};

    fn with_length(frame: &[u8]) -> Vec<u8> {
        [&(frame.len() as u32).to_le_bytes(), frame].concat()
    }

    fn family(name: &str) -> FamilyInfo<'_> {
        FamilyInfo { name, help: "", unit: None, kind: Kind::Counter }
    }

    #[test]
    fn frames_arrive_whole_however_the_bytes_are_cut() {
        let mut encoder = Encoder::new(1);
        let name = "tripod_queue_tasks_finished_total";
        let one = encoder.add(family(name), [("queue", "a")], Number::Whole(1)).unwrap();
        encoder.add(family(name), [("queue", "b")], Number::Whole(10)).unwrap();
        encoder.tick(1_000, &[]);
        let mut bytes = with_length(&encoder.key_frame().bytes);
        bytes.extend(with_length(&encoder.tick(3_000, &[(one, Number::Whole(5))]).bytes));
        for size in [1, 7, bytes.len()] {
            let mut live = Live::default();
            let frames = bytes.chunks(size).filter(|chunk| live.take(chunk).unwrap()).count();
            assert_eq!(frames, if size < 30 { 2 } else { 1 });
            assert_eq!(live.sum(name, &|_, value| value == "a"), Some(5.0));
            assert_eq!(rates(live.past(), |moment| moment.finished), [(3_000, 2.0)]);
        }
    }

    #[test]
    fn the_heap_is_a_used_part_of_what_is_reserved_whatever_the_constant_labels() {
        let mut encoder = Encoder::new(1);
        for (name, label, bytes) in [
            ("tripod_memory_bytes", Some(("state", "used")), 1),
            ("tripod_memory_bytes", Some(("state", "reserved")), 30),
            ("tripod_memory_budget_bytes", Some(("budget", "root")), 16),
            ("tripod_memory_budget_bytes", Some(("budget", "uploads")), 8),
            (HEAP, None, 20),
        ] {
            let labels = [("zone", "b")].into_iter().chain(label);
            encoder.add(family(name), labels, Number::Whole(bytes)).unwrap();
        }
        encoder.tick(1_000, &[]);
        let mut live = Live::default();
        live.take(&with_length(&encoder.key_frame().bytes)).unwrap();
        let expected = Memory { used_bytes: 21.0, reserved_bytes: 10.0, budget_bytes: 16.0 };
        assert_eq!(live.memory(), expected);
    }

    #[test]
    fn what_is_no_stream_is_refused() {
        assert_eq!(Live::default().take(b"<html>"), Err(Broken));
        assert_eq!(Live::default().take(&with_length(b"no frame")), Err(Broken));
    }

    #[test]
    fn a_total_that_begins_anew_is_no_negative_rate() {
        let moment = |ms, finished| Moment { ms, finished, ..Moment::default() };
        let past = [moment(0, 100.0), moment(1_000, 3.0), moment(1_000, 3.0)].into();
        assert_eq!(rates(&past, |moment| moment.finished), [(1_000, 3.0)]);
    }

    #[test]
    fn two_frames_in_a_row_are_no_peak() {
        let moment = |ms, finished| Moment { ms, finished, ..Moment::default() };
        let past =
            [moment(0, 0.0), moment(1_000, 10.0), moment(1_100, 20.0), moment(2_000, 20.0)].into();
        assert_eq!(rates(&past, |moment| moment.finished), [(1_000, 10.0), (2_000, 10.0)]);
    }
}
