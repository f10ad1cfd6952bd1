//! Measures the resident memory of the process and its children, and gives each change to the
//! attempts that were at work meanwhile.
//!
//! The kernel does not say which task has touched a page. But a task grows only while it is polled,
//! or awaits a [handoff](super::handoff). So these attempts share each change, and keep the sum as
//! their [`Share`](super::share::Share). The result is exact for a task that works alone, as a
//! trial does, and a mean for similar tasks that work together.
//!
//! Each thread lists its polls in a shard of its own. Lock order: the handoffs, then a shard, then
//! the state of an attempt.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tripod_memory::heap::uncounted;
use tripod_os::thread_clock::ThreadClock;
use tripod_os::{fast_clock, own_threads};

use super::attempt::GateStatus;
use super::rule::{BRIEF_NS, LITTLE_PARTS, SETTLE_NS, Seniority};
use super::share::ProcessSize;
use super::{Attempt, Heap, Sort, lock};

/// The kernel is asked at most this often, on the real clock. A thread touches at most a few MiB in
/// this time.
const READ_EVERY_NS: u64 = 1_000_000;

#[derive(Debug)]
pub(super) struct Meter {
    workers: Mutex<Workers>,
    polls: Box<[Polls]>,
    /// When the next reading is due, on the real clock.
    due_ns: AtomicU64,
    /// The last reading.
    resident_bytes: AtomicU64,
    /// What the container and the machine can hold; `u64::MAX` if that is unknown.
    capacity_bytes: AtomicU64,
    pub(super) is_half_full: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct Workers {
    /// The attempts that await a handoff.
    handoffs: BTreeMap<Seniority, Worker>,
    last: Option<ProcessSize>,
    capacity_due_ns: u64,
}

/// An attempt at work.
#[derive(Debug)]
struct Worker {
    attempt: Arc<Attempt>,
    /// Whether the attempt has got a part of a change during this poll or handoff.
    has_changed: bool,
    activity: Activity,
}

/// What shows that a worker is not asleep.
#[derive(Debug)]
enum Activity {
    /// An async poll always runs.
    Sure,
    /// The clock of a blocking task's thread, and what it has shown at the last change.
    Thread(ThreadClock, Option<Duration>),
    /// When a handoff began, or was last thought to grow.
    Since(u64),
}

impl Worker {
    /// Whether the worker may have caused a change.
    fn is_active(&mut self, now_ns: u64) -> bool {
        match &mut self.activity {
            Activity::Sure => true,
            Activity::Thread(clock, shown) => std::mem::replace(shown, clock.read()) != *shown,
            Activity::Since(since_ns) => now_ns < *since_ns + BRIEF_NS,
        }
    }

    fn blame(&mut self, now_ns: u64) -> Arc<Attempt> {
        self.has_changed = true;
        if let Activity::Since(since_ns) = &mut self.activity {
            *since_ns = now_ns;
        }
        Arc::clone(&self.attempt)
    }
}

/// The attempts that one or a few threads are polling.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Polls {
    attempts: Mutex<Vec<Worker>>,
    /// The length of that list.
    count: AtomicUsize,
}

/// A poll that the meter knows of, until this is dropped.
pub(super) struct MeteredPoll<'a> {
    heap: &'a Heap,
    polls: &'a Polls,
    attempt: &'a Arc<Attempt>,
}

impl MeteredPoll<'_> {
    /// An attempt that was seen to grow may have freed that memory since, so its poll ends with a
    /// reading.
    pub(super) fn end(self, now_ns: u64) {
        let is_own = |worker: &&Worker| Arc::ptr_eq(&worker.attempt, self.attempt);
        let has_changed =
            lock(&self.polls.attempts).iter().find(is_own).is_some_and(|it| it.has_changed);
        if has_changed || self.heap.meter.is_due() {
            self.heap.read_then(now_ns, |_| has_changed, |_| ());
        }
    }
}

impl Drop for MeteredPoll<'_> {
    fn drop(&mut self) {
        let mut attempts = lock(&self.polls.attempts);
        attempts.retain(|worker| !Arc::ptr_eq(&worker.attempt, self.attempt));
        self.polls.count.store(attempts.len(), Relaxed);
    }
}

impl Meter {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            workers: Mutex::default(),
            polls: (0..shards).map(|_| Polls::default()).collect(),
            due_ns: AtomicU64::new(0),
            resident_bytes: AtomicU64::new(0),
            capacity_bytes: AtomicU64::new(u64::MAX),
            is_half_full: Arc::default(),
        }
    }

    pub(super) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes.load(Relaxed)
    }

    fn is_due(&self) -> bool {
        fast_clock::now_ns() >= self.due_ns.load(Relaxed)
    }

    /// The polls and the handoffs that may have caused a change. Those that seem asleep count only
    /// if all do, since they may be waiting for the work that grows. A handoff does not count
    /// beside a poll of its class, which teaches that class anyway.
    fn suspects(&self, workers: &mut Workers, now_ns: u64) -> [Vec<Arc<Attempt>>; 2] {
        let (mut polls, mut handoffs) = (Vec::new(), Vec::new());
        for takes_all in [false, true] {
            let blame =
                |it: &mut Worker| (takes_all || it.is_active(now_ns)).then(|| it.blame(now_ns));
            for shard in &self.polls {
                polls.extend(lock(&shard.attempts).iter_mut().filter_map(blame));
            }
            let is_unpolled = |worker: &&mut Worker| {
                !polls.iter().any(|poll| Arc::ptr_eq(&poll.class, &worker.attempt.class))
            };
            handoffs.extend(workers.handoffs.values_mut().filter(is_unpolled).filter_map(blame));
            if polls.len() + handoffs.len() > 0 {
                break;
            }
        }
        [polls, handoffs]
    }
}

/// Divides a change, during which the process has had up to `peak_bytes`.
///
/// A poll certainly runs, whereas handed-off work may be asleep. So the polls share the whole
/// change, and the handoffs share what would remain for them beside the polls. A trial is the
/// likeliest cause, so trials share the whole change too. That counts some growth twice, which only
/// makes forecasts higher.
fn divide(
    [polls, handoffs]: &[Vec<Arc<Attempt>>; 2],
    change: ProcessSize,
    peak_bytes: i64,
    processors: usize,
) {
    let running_handoffs = handoffs.len().min(processors) as f64;
    let of_handoffs = running_handoffs / (polls.len() as f64 + running_handoffs);
    let (trials, others): (Vec<_>, Vec<_>) =
        polls.iter().cloned().partition(|attempt| attempt.state().is_trial());
    for (attempts, fraction, is_of_handoff) in [
        (&trials, 1.0 / trials.len() as f64, false),
        (&others, 1.0 / polls.len() as f64, false),
        (handoffs, of_handoffs / handoffs.len() as f64, true),
    ] {
        let part = |bytes| (bytes as f64 * fraction) as i64;
        let part = ProcessSize {
            resident_bytes: part(change.resident_bytes),
            uncounted_bytes: part(change.uncounted_bytes),
        };
        for attempt in attempts {
            let mut state = attempt.state();
            state.share.add(part, peak_bytes);
            state.is_share_of_handoff = is_of_handoff;
        }
    }
}

impl Heap {
    /// Notes that this thread polls an attempt from now on.
    pub(super) fn note_poll<'a>(
        &'a self,
        attempt: &'a Arc<Attempt>,
        now_ns: u64,
    ) -> MeteredPoll<'a> {
        self.read_meter(now_ns);
        let polls = &self.meter.polls[own_threads::number() % self.meter.polls.len()];
        let clock = (attempt.task.sort == Sort::Blocking).then(ThreadClock::of_this_thread);
        let activity = clock.flatten().map_or(Activity::Sure, |it| Activity::Thread(it, None));
        let mut attempts = lock(&polls.attempts);
        attempts.push(Worker { attempt: Arc::clone(attempt), has_changed: false, activity });
        polls.count.store(attempts.len(), Relaxed);
        MeteredPoll { heap: self, polls, attempt }
    }

    /// Notes whether an attempt awaits a handoff from now on. Like a poll, a handoff that was seen
    /// to grow ends with a reading.
    pub(super) fn note_handoff(&self, attempt: &Arc<Attempt>, awaits: bool, now_ns: u64) {
        let has_changed = |workers: &Workers| {
            workers.handoffs.get(&attempt.seniority).is_some_and(|it| it.has_changed)
        };
        self.read_then(now_ns, has_changed, |workers| {
            // The task of a request can end on another thread during its poll.
            if awaits && attempt.state().status != GateStatus::Ended {
                let activity = Activity::Since(now_ns);
                let worker = Worker { attempt: Arc::clone(attempt), has_changed: false, activity };
                workers.handoffs.insert(attempt.seniority, worker);
            } else {
                workers.handoffs.remove(&attempt.seniority);
            }
        });
    }

    /// Reads the size of the process if that is due, so that long polls and handoffs are measured
    /// while they last. Returns whether attempts were at work while the size has changed.
    pub(crate) fn read_meter(&self, now_ns: u64) -> bool {
        self.is_limited() && self.meter.is_due() && self.read_then(now_ns, |_| false, |_| ())
    }

    /// How many attempts are being polled, or await a handoff that has not woken them yet.
    pub(crate) fn working(&self) -> usize {
        let polls: usize = self.meter.polls.iter().map(|polls| polls.count.load(Relaxed)).sum();
        let workers = lock(&self.meter.workers);
        polls + workers.handoffs.values().filter(|it| !it.attempt.probe.is_due()).count()
    }

    /// The resident memory of the process; 0 if that is unknown.
    pub(crate) fn resident_bytes(&self, now_ns: u64) -> u64 {
        self.read_meter(now_ns);
        self.meter.resident_bytes.load(Relaxed)
    }

    /// The last reading, as a bound on the heap that is resident; `u64::MAX` if there is none.
    pub(super) fn most_resident_bytes(&self) -> u64 {
        let bytes = Some(self.meter.resident_bytes.load(Relaxed));
        bytes.filter(|bytes| *bytes > 0 && !self.options.is_simulated).unwrap_or(u64::MAX)
    }

    /// The room for native memory: the container or the machine, and without a counting allocator
    /// no more than the budget.
    pub(super) fn native_room_bytes(&self) -> u64 {
        let budget_bytes = if self.is_counted { u64::MAX } else { self.limit_bytes() };
        self.meter.capacity_bytes().min(budget_bytes)
    }

    /// Whether the last reading was above three quarters of what the container and the machine can
    /// hold.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.meter.resident_bytes.load(Relaxed) > self.meter.capacity_bytes() / 4 * 3
    }

    /// Whether the last reading was above the safe limit.
    pub(crate) fn is_full(&self) -> bool {
        let capacity_bytes = self.meter.capacity_bytes();
        self.meter.resident_bytes.load(Relaxed) > capacity_bytes - capacity_bytes / LITTLE_PARTS
    }

    fn read_then(
        &self,
        now_ns: u64,
        is_urgent: impl FnOnce(&Workers) -> bool,
        then: impl FnOnce(&mut Workers),
    ) -> bool {
        let mut workers = lock(&self.meter.workers);
        let real_ns = fast_clock::now_ns();
        let mut changed = Vec::new();
        if real_ns >= self.meter.due_ns.load(Relaxed) || is_urgent(&workers) {
            changed = uncounted(|| self.read(&mut workers, real_ns, now_ns)).unwrap_or_default();
            self.meter.due_ns.store(real_ns + READ_EVERY_NS, Relaxed);
        }
        then(&mut workers);
        drop(workers);
        for attempt in &changed {
            let mut state = attempt.state();
            if attempt.measure_native(&mut state, now_ns) {
                self.report(attempt, state, None);
            }
        }
        !changed.is_empty()
    }

    /// Returns the attempts whose share has changed.
    fn read(&self, workers: &mut Workers, real_ns: u64, now_ns: u64) -> Option<Vec<Arc<Attempt>>> {
        let (load, room) = self.budget.as_ref()?;
        let counted_bytes = self.allocated_bytes(&load.now());
        let resident_bytes = lock(room).resident_bytes()?;
        self.meter.resident_bytes.store(resident_bytes, Relaxed);
        // The kernel's memory for sockets takes from the capacity, which matters near the limit.
        if self.is_near_limit() || real_ns >= workers.capacity_due_ns {
            workers.capacity_due_ns = real_ns + SETTLE_NS;
            let bytes = lock(room).capacity_bytes(now_ns, counted_bytes).unwrap_or(u64::MAX);
            self.meter.capacity_bytes.store(bytes, Relaxed);
        }
        self.meter.is_half_full.store(resident_bytes > self.native_room_bytes() / 2, Relaxed);
        let resident_bytes = resident_bytes.cast_signed();
        let size = ProcessSize {
            resident_bytes,
            uncounted_bytes: resident_bytes - counted_bytes.cast_signed(),
        };
        let last = *workers.last.get_or_insert(size);
        // Memory can come and go between two readings. The kernel remembers the highest such peak.
        // The peak is read later than the size, so it may also have come since then.
        let peak_bytes = lock(room).take_peak_bytes().unwrap_or(0).cast_signed();
        let fall_bytes = (peak_bytes - resident_bytes).max(0);
        let peak = ProcessSize {
            resident_bytes: resident_bytes + fall_bytes,
            uncounted_bytes: size.uncounted_bytes + fall_bytes,
        };
        let changes = [peak.change_from(last), size.change_from(peak)];
        if changes == [None, None] {
            return None;
        }
        workers.last = Some(size);
        let suspects = self.meter.suspects(workers, now_ns);
        for change in changes.into_iter().flatten() {
            divide(&suspects, change, peak.resident_bytes, self.processors);
        }
        Some(suspects.concat())
    }
}
