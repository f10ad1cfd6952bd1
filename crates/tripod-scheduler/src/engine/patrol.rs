//! The watchdog's thread, which does the work that a blocked worker cannot do.
//!
//! The thread makes the [watchdog](super::watchdog) check for long polls, and reports them. It also
//! measures the heap of blocking tasks and the resident memory, and updates
//! the metric series of single tasks. It warns if the line for permits stands still. It sleeps
//! while nothing is polled.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::engine::shared::{NamedTasks, SchedulerCore};
use crate::engine::watchdog::TICK;
use crate::heap::Heap;
use crate::reports::stats::LongPoll;

/// After this many ticks without work, the thread sleeps. The metric series of the largest tasks
/// are also renewed at this interval.
const IDLE_TICKS: u32 = 20;
/// The log reports blocking tasks from the same place in the source at most this often.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Starts the thread; false if the system refuses.
pub(crate) fn start(shared: &Arc<SchedulerCore>) -> bool {
    let watched = Arc::downgrade(shared);
    let thread = std::thread::Builder::new().name("tripod-watchdog".to_owned());
    match thread.spawn(move || watch(&watched)) {
        Ok(handle) => {
            shared.watchdog.set_thread(handle.thread().clone());
            true
        }
        Err(error) => {
            tracing::error!(%error, "cannot create a thread; tasks that block are not named");
            false
        }
    }
}

/// The state that the thread keeps between ticks.
#[derive(Default)]
struct PatrolState {
    ticks: u32,
    idle_ticks: u32,
    logged: HashMap<&'static Location<'static>, Instant>,
    named: NamedTasks,
}

fn watch(shared: &Weak<SchedulerCore>) {
    let mut rounds = PatrolState::default();
    while let Some(shared) = shared.upgrade().filter(|shared| !shared.termination.is_over()) {
        let sleeps = {
            // Tasks may end here, and their destructors may need the runtime.
            let _runtime = shared.runtime.enter();
            rounds.tick(&shared)
        };
        let looks = sleeps || rounds.ticks.is_multiple_of(IDLE_TICKS);
        let next_look = if looks { shared.patrol_permits() } else { None };
        // Work that a task has handed off can begin to grow at any time.
        let has_work = sleeps && shared.admission.heap.as_ref().is_some_and(|it| it.working() > 0);
        let next_look = next_look.into_iter().chain(has_work.then_some(TICK * IDLE_TICKS)).min();
        drop(shared);
        match (sleeps, next_look) {
            (true, Some(time)) => std::thread::park_timeout(time),
            (true, None) => std::thread::park(),
            (false, _) => std::thread::sleep(TICK),
        }
    }
}

impl PatrolState {
    /// Does the checks of one tick. Returns whether the thread may sleep until it is woken.
    fn tick(&mut self, shared: &Arc<SchedulerCore>) -> bool {
        let (is_any_long, new) = shared.watchdog.look();
        shared.drivers.stand_ins.tick(is_any_long);
        if is_any_long {
            // A blocked driver cannot hand in the tasks that it has completed.
            shared.finalize_all();
            shared.wake_for_work();
        }
        let has_new = !new.is_empty();
        for poll in new.into_iter().filter_map(|(id, duration)| shared.long_poll(id, duration)) {
            self.report(shared, poll);
        }
        let has_blocking = || shared.admission.heap.as_ref().is_some_and(Heap::has_blocking);
        if has_blocking() {
            shared.admission.measure_blocking_tasks(&**shared);
        }
        let working_heap = shared.admission.heap.as_ref().filter(|heap| heap.working() > 0);
        let has_grown = working_heap.is_some_and(|heap| heap.read_meter(shared.clock.now_ns()));
        if !shared.clock.follows_tokio() {
            // Light attempts do not read the meter, and long ones may have no full attempt beside
            // them.
            shared.admission.heap.as_ref().inspect(|heap| heap.review_calm(shared.clock.now_ns()));
        }
        let is_busy = || {
            shared.drivers.is_any_working()
                || has_grown
                || has_blocking()
                || shared.watchdog.has_driverless_poll()
        };
        self.ticks = self.ticks.wrapping_add(1);
        self.idle_ticks = if is_busy() { 0 } else { self.idle_ticks + 1 };
        if has_new || self.ticks.is_multiple_of(IDLE_TICKS) {
            shared.name_tasks(&mut self.named);
        }
        if self.idle_ticks < IDLE_TICKS {
            return false;
        }
        shared.name_tasks(&mut self.named);
        self.idle_ticks = 0;
        shared.watchdog.fall_asleep();
        !is_busy() && !self.named.has_pending()
    }

    fn report(&mut self, shared: &SchedulerCore, poll: LongPoll) {
        let LongPoll { id, kind, location, duration } = &poll;
        if self.logged.get(location).is_none_or(|logged| logged.elapsed() >= LOG_EVERY) {
            self.logged.insert(location, Instant::now());
            tracing::warn!(task = %id, kind = kind.as_deref(), %location, ?duration, "a task blocks its thread");
        }
        shared.send_long_poll(poll);
    }
}
