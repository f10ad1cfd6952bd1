//! A driver: a tokio task that polls the scheduler's tasks one by one, in order of priority.
//!
//! Each worker of the user's runtime has one, so timers and sockets work inside tasks as usual. A
//! driver takes several tasks with one lock. Before each poll it checks for more urgent tasks. It
//! yields often enough for the runtime to do its other work.
//!
//! A driver never touches the queue or its lock. It starts new tasks on [credit](super::credit), or
//! trades completed tasks for them in [`SchedulerCore::exchange`]. It gets the token for the first
//! poll of each from [`SchedulerCore::begin`].

#[cfg(all(test, loom))]
mod model;
mod stand_in;

use std::sync::Arc;

use tokio::task::coop::has_budget_remaining;
use tripod_model::Priority;

use crate::engine::cell::{EndedTask, PollOutcome, TaskPtr, TaskRef, Token, storage};
use crate::engine::driver_pool::Remote;
use crate::engine::run_queue::{BATCH_MAX, OVERDUE, RunQueueCursor};
use crate::engine::shared::{DeferredActions, SchedulerCore};
use crate::engine::watchdog::CurrentPoll;
use crate::queue::TaskStart;
use crate::queue::passed::PassedPriorities;
use crate::sync::{Ordering, fence};
pub(crate) use stand_in::stand_in;

/// How long a driver runs before it yields, while another driver sleeps. A worker of the runtime is
/// then free to handle sockets and timers.
const SLICE_NS: u64 = 100_000;
/// How long a driver runs before it yields, while all drivers are awake. The runtime checks sockets
/// and timers at every 61st yield.
const SLICE_BUSY_NS: u64 = 16_000;
const SLICE_POLLS: u32 = 2_000;
/// The tasks that a driver takes at once should need no more than this time to be polled.
const BATCH_NS: u64 = 50_000;
/// If a driver last got fewer than `GATHER_MIN` new tasks, it waits for `GATHER_NS` before it takes
/// the lock again.
const GATHER_MIN: usize = 8;
const GATHER_NS: u64 = 1_000;
/// A poll that takes longer than this counts as long. It delays other tasks on its worker, so the
/// task then queues behind other tasks of its priority.
pub(crate) const LONG_POLL_NS: u64 = 1_000_000;
/// How long a driver searches for work before it sleeps. Only one driver searches at a time.
const SEARCH_NS: u64 = 30_000;
/// Once in this many polls, a driver checks whether a task of a lower priority is overdue.
const CHECK_LOWER_EVERY: u32 = 61;

#[derive(Debug)]
pub(crate) struct Driver {
    shared: Arc<SchedulerCore>,
    number: usize,
    cursor: RunQueueCursor,
    current: Arc<CurrentPoll>,
    passed: PassedPriorities,
    now: u64,
    /// The average duration of a poll.
    poll_ns: u64,
    polls: u32,
    /// When the driver last took new tasks from the queue.
    last_visit_ns: u64,
    /// The value of `polls` when the driver last took new tasks from the queue.
    last_visit: u32,
    last_started: usize,
    /// How many tasks may start at once while the heap is limited. It doubles as long as all of
    /// them are [light](crate::heap::Light).
    light_room: usize,
    /// A bit for each row of the run queue into which this driver has [put a task
    /// back](Self::requeue).
    requeued_rows: u8,
    search_policy: SearchPolicy,
    /// Whether a completed task has to be reported soon. Other completed tasks can wait, since a
    /// thread that asks about a task finalizes it anyway.
    must_report: bool,
    starts: Vec<TaskStart<TaskPtr>>,
    deferred: DeferredActions,
}

/// Decides whether to search for work before sleeping, by the success of earlier searches.
///
/// Searching pays off while another thread submits tasks in a row. It does not pay off while tasks
/// wait for sockets, timers, or work that the runtime does on this worker once the driver sleeps.
#[derive(Debug)]
struct SearchPolicy {
    is_possible: bool,
    tries_left: u8,
    sleeps: u8,
}

/// After this many failed searches in a row, the driver searches only before every 64th sleep.
const SEARCH_TRIES: u8 = 4;

impl SearchPolicy {
    fn is_worth_it(&mut self) -> bool {
        self.sleeps = self.sleeps.wrapping_add(1);
        self.is_possible && (self.tries_left > 0 || self.sleeps.is_multiple_of(64))
    }

    fn note(&mut self, found: bool) {
        self.tries_left = if found { SEARCH_TRIES } else { self.tries_left.saturating_sub(1) };
    }
}

/// Why a driver stops polling.
enum Pause {
    /// The driver has run for a whole time slice.
    Yield,
    /// There is nothing to poll.
    Idle,
}

impl Driver {
    pub(crate) fn new(
        shared: Arc<SchedulerCore>,
        number: usize,
        passed: PassedPriorities,
        may_search: bool,
    ) -> Self {
        let now = shared.clock.now_ns();
        Self {
            current: shared.watchdog.add(),
            shared,
            number,
            cursor: RunQueueCursor::default(),
            passed,
            now,
            poll_ns: 1_000,
            polls: 0,
            last_visit_ns: 0,
            last_visit: 0,
            last_started: 0,
            light_room: 1,
            requeued_rows: 0,
            search_policy: SearchPolicy {
                is_possible: may_search,
                tries_left: SEARCH_TRIES,
                sleeps: 0,
            },
            must_report: false,
            starts: Vec::with_capacity(BATCH_MAX),
            deferred: DeferredActions::default(),
        }
    }

    /// Polls tasks until the scheduler has ended.
    pub(crate) async fn drive(mut self) {
        loop {
            // The worker also serves the connections, even if it never polls one of our tasks.
            tripod_memory::heap::note_async_thread();
            self.shared.drivers.start_work();
            self.shared.watchdog.wake();
            let pause = self.poll_slice();
            self.shared.drivers.stop_work();
            match pause {
                Pause::Yield => self.shared.drivers.yield_to_runtime().await,
                Pause::Idle if self.shared.termination.is_over() => return,
                Pause::Idle => self.wait_for_work().await,
            }
        }
    }

    /// Polls tasks for one time slice.
    fn poll_slice(&mut self) -> Pause {
        self.now = self.shared.clock.now_ns();
        let is_alone = self.shared.drivers.remotes().len() == 1;
        let is_busy = !is_alone && self.shared.drivers.are_all_awake();
        let end = self.now + if is_busy { SLICE_BUSY_NS } else { SLICE_NS };
        let mut polls_left = SLICE_POLLS;
        while let Some(token) = self.next() {
            self.run(token);
            polls_left -= 1;
            // Count polls as well as time, because a paused clock never reaches the end of the
            // slice.
            if self.now >= end || polls_left == 0 || !has_budget_remaining() {
                // Check for completed tasks first, because `is_cancelled` takes a lock that all
                // drivers share.
                let has_completed = !self.remote().completed.is_empty();
                if self.must_report || (has_completed && self.shared.is_closing()) {
                    self.finalize();
                }
                return Pause::Yield;
            }
        }
        Pause::Idle
    }

    fn remote(&self) -> &Remote {
        &self.shared.drivers.remotes()[self.number]
    }

    /// Returns the next task to poll.
    fn next(&mut self) -> Option<Token> {
        loop {
            self.polls = self.polls.wrapping_add(1);
            if self.polls.is_multiple_of(CHECK_LOWER_EVERY) {
                self.check_lower_priorities();
            }
            let shared = self.shared.work(Ordering::Relaxed);
            let own = self.cursor.rows;
            if shared | own == 0 {
                self.finalize();
                if self.shared.work(Ordering::SeqCst) != 0 {
                    continue;
                }
                // Call for help, because the poll may take a long time and the other driver may
                // have left more tasks.
                return self.steal().inspect(|_| {
                    self.shared.drivers.call_stand_in();
                    self.shared.wake_for_work();
                });
            }
            // Each priority has a row, and the row above them has the overdue tasks.
            let row = (own | shared).ilog2() as usize;
            if own & (1 << row) == 0 {
                self.refill(row);
                continue;
            }
            let remote = &self.shared.drivers.remotes()[self.number];
            if let Some(token) = remote.run_queue.next(&mut self.cursor, row) {
                if self.cursor.rows | shared != 0 {
                    // The poll may take a long time, so another driver should take the remaining
                    // tasks.
                    self.shared.drivers.wake_helper();
                }
                return Some(token);
            }
        }
    }

    /// Takes woken and new tasks of one priority.
    fn refill(&mut self, level: usize) {
        let fair = (BATCH_NS / self.poll_ns.max(1)).clamp(1, BATCH_MAX as u64) as usize;
        let Self { shared, cursor, number, .. } = self;
        let remote = &shared.drivers.remotes()[*number];
        let bit = 1 << level;
        let has_pending = shared.pending() & bit != 0;
        if shared.woken.occupied(Ordering::Relaxed) & bit != 0 {
            // Half of the space is for new tasks, so that neither kind starves the other.
            let room = if has_pending { fair.div_ceil(2) } else { fair };
            shared.woken.take(level, room, |token| {
                token.task().ptr().prefetch();
                remote.run_queue.put(cursor, level, token);
            });
        }
        if has_pending {
            self.start_new(Priority::ALL[level], fair);
        }
        // A driver that falls asleep now either sees these tasks, or `wake_helper` sees the driver.
        fence(Ordering::SeqCst);
    }

    /// Takes the scheduler's lock once, to hand in this driver's completed tasks and to start new
    /// ones.
    fn start_new(&mut self, priority: Priority, fair: usize) {
        let Self { shared, cursor, starts, deferred, .. } = self;
        let remote = &shared.drivers.remotes()[self.number];
        // The first poll of a task shows how much heap it needs, and so whether the next task may
        // start.
        let limits_heap = shared.admission.limited_heap().is_some();
        let is_one_by_one = limits_heap && self.light_room == 1;
        let room = if limits_heap { fair.min(self.light_room) } else { fair }
            .min(remote.run_queue.room(cursor, OVERDUE));
        if room == 0 || remote.run_queue.room(cursor, priority.index()) == 0 {
            return;
        }
        // A small batch suggests that another thread is submitting tasks one by one. Wait a moment,
        // because taking each task at once would move the lock and the state between two processors
        // every time.
        let gathered_ns = if self.last_started < GATHER_MIN && !is_one_by_one {
            self.last_visit_ns + GATHER_NS
        } else {
            0
        };
        let mut begin = shared.clock.now_ns();
        while begin < gathered_ns && shared.drivers.remotes().len() > 1 {
            std::hint::spin_loop();
            let before = std::mem::replace(&mut begin, shared.clock.now_ns());
            if before == begin {
                // The clock stands still, as in tests that pause it.
                break;
            }
        }
        // If there are few tasks of this priority, tasks of lower priorities are taken too. The run
        // queue keeps the priorities apart.
        let room_at = |level, taken: usize| room.min(taken + remote.run_queue.room(cursor, level));
        let room_at_all = || (0..Priority::COUNT).map(|level| room_at(level, 0)).min().unwrap_or(0);
        if shared.has_queued() || !shared.start_on_credit(self.now, room_at_all(), starts) {
            shared.exchange(self.now, &remote.completed, priority, room_at, starts, deferred);
        }
        self.last_started = starts.len();
        let mut begin_is_light = |start: &TaskStart<TaskPtr>| {
            let Some(token) = shared.begin(start, begin) else { return false };
            let is_light = token.task().light().is_on();
            let row = if start.is_overdue { OVERDUE } else { start.priority.index() };
            remote.run_queue.put(cursor, row, token);
            is_light
        };
        match starts.iter().position(|start| !begin_is_light(start) && limits_heap) {
            Some(last) => {
                self.light_room = 1;
                starts.drain(..=last);
                if !starts.is_empty() {
                    shared.put_back(starts);
                    starts.iter().for_each(|start| _ = begin_is_light(start));
                }
            }
            None if starts.len() == room => self.light_room = (2 * self.light_room).min(BATCH_MAX),
            None => {}
        }
        starts.clear();
        // Read the clock again, so that the time spent here does not count as part of the next
        // poll.
        self.now = shared.clock.now_ns();
        (self.last_visit_ns, self.last_visit) = (self.now, self.polls);
        shared.telemetry.dispatched(self.last_started as u64, self.now.saturating_sub(begin));
    }

    /// Takes an overdue task of a lower priority into this driver's run queue, if there is such a
    /// task.
    #[cold]
    fn check_lower_priorities(&mut self) {
        self.give_up_passed_tasks();
        let woken = self.shared.woken.occupied(Ordering::Relaxed);
        if let Some(level) = self.passed.overdue(woken, self.cursor.rows, self.now) {
            let Self { shared, cursor, number, .. } = self;
            let remote = &shared.drivers.remotes()[*number];
            if remote.run_queue.room(cursor, OVERDUE) > 0 {
                shared.woken.take(level, 1, |token| remote.run_queue.put(cursor, OVERDUE, token));
            }
        }
        if self.polls.wrapping_sub(self.last_visit) < CHECK_LOWER_EVERY {
            return;
        }
        if self.shared.inbox.arrived(Ordering::Relaxed) != 0 {
            // Move new tasks from the inbox into the queue, because only tasks in the queue can
            // become overdue.
            self.shared.finalize_all();
        }
        let pending = self.shared.pending();
        if pending != 0 && self.shared.has_overdue(self.now) {
            let top = 7 - pending.leading_zeros() as usize;
            self.start_new(Priority::ALL[top], 1);
        }
    }

    /// Moves the requeued tasks that more urgent ones keep waiting to the woken tasks, where they
    /// can become overdue. Rows with only new tasks stay. Otherwise the driver would start further
    /// tasks of their priority, until these hold all permits.
    fn give_up_passed_tasks(&mut self) {
        let Self { shared, cursor, number, requeued_rows, .. } = self;
        *requeued_rows &= cursor.rows;
        let levels = (cursor.rows | shared.work(Ordering::Relaxed)) & !(1 << OVERDUE);
        let passed = 0..levels.checked_ilog2().unwrap_or(0) as usize;
        for level in passed.filter(|level| *requeued_rows & 1 << level != 0) {
            while let Some(token) = shared.drivers.remotes()[*number].run_queue.next(cursor, level)
            {
                shared.woken.push(token);
            }
        }
    }

    /// Takes a task from another driver.
    fn steal(&mut self) -> Option<Token> {
        let remotes = self.shared.drivers.remotes();
        let others = (1..remotes.len()).map(|step| (self.number + step) % remotes.len());
        others
            .into_iter()
            .find_map(|other| remotes[other].run_queue.steal())
            .map(|(_, token)| token)
    }

    fn run(&mut self, token: Token) {
        let shared = &self.shared;
        let begin = self.now;
        let ran;
        (ran, self.now) = poll(shared, &self.current, token, begin);
        let took = self.now.saturating_sub(begin);
        self.poll_ns = (self.poll_ns * 7 + took) / 8;
        match ran {
            PollOutcome::Pending => {}
            PollOutcome::Woken(token) => self.requeue(token),
            PollOutcome::Postponed(token, delay_ns) => {
                if let Some(token) = shared.postpone(token, self.now, delay_ns) {
                    shared.wake(token);
                }
            }
            PollOutcome::Ended(ended, watch) => self.end(ended, watch),
        }
    }

    /// Queues a task that was woken during its own poll. It stays with this driver, unless other
    /// tasks have to go first.
    fn requeue(&mut self, token: Token) {
        let level = token.task().priority().index();
        let run_queue = &self.shared.drivers.remotes()[self.number].run_queue;
        let is_behind = self.shared.work(Ordering::Relaxed) >> level != 0 || token.task().is_long();
        if is_behind || run_queue.room(&self.cursor, level) == 0 {
            self.shared.woken.push(token);
        } else {
            run_queue.put(&mut self.cursor, level, token);
            self.requeued_rows |= 1 << level;
            // As in `refill`.
            fence(Ordering::SeqCst);
        }
    }

    /// Puts an ended task into this driver's completion ring, so that the queue records its end
    /// later. If its result or permits are awaited, the end is recorded at once.
    fn end(&mut self, ended: EndedTask, watch: Option<TaskRef>) {
        let Err(ended) = self.shared.end_on_credit(ended, self.now) else { return };
        self.must_report |= ended.task().extra().is_some() || self.shared.reports_all();
        if self.remote().completed.is_full() {
            self.finalize();
        }
        self.remote().completed.put(ended, self.now);
        if self.shared.is_scarce() || watch.is_some_and(|task| task.is_awaited()) {
            self.finalize();
        }
    }

    fn finalize(&mut self) {
        self.must_report = false;
        let remote = &self.shared.drivers.remotes()[self.number];
        if !remote.completed.is_empty() {
            self.shared.hand_in(self.now, &remote.completed, &mut self.deferred);
        }
    }

    /// Searches for work for a moment, then sleeps until there is some.
    async fn wait_for_work(&mut self) {
        if self.search_policy.is_worth_it() && self.shared.drivers.start_search() {
            let found = self.search();
            self.shared.drivers.stop_search();
            self.search_policy.note(found);
            if found {
                return;
            }
        }
        self.shared.drivers.add_sleeper(self.number);
        while !self.shared.has_work() && storage::tidy_up() {}
        if self.shared.has_work() || self.shared.termination.is_over() {
            self.shared.drivers.remove_sleeper(self.number);
            return;
        }
        self.shared.clear_alarm();
        self.shared.drivers.sleep(self.number).await;
    }

    fn search(&self) -> bool {
        let end = self.shared.clock.now_ns() + SEARCH_NS;
        while self.shared.clock.now_ns() < end {
            for _ in 0..16 {
                if self.shared.work(Ordering::Relaxed) != 0 {
                    return true;
                }
                std::hint::spin_loop();
            }
            if self.shared.has_work() {
                return true;
            }
        }
        false
    }
}

/// Polls a task once, beginning at `begin_ns`. Returns the outcome and the time after the poll. If
/// the task has ended, its memory is released.
#[inline]
pub(crate) fn poll(
    shared: &SchedulerCore,
    current: &CurrentPoll,
    token: Token,
    begin_ns: u64,
) -> (PollOutcome, u64) {
    let id = token.task().id();
    let location = token.task().location();
    let kind = token.task().kind().cloned();
    let mut end_ns = None;
    current.begin(id);
    let ran = token.run(|task, is_timed| {
        let now = *end_ns.insert(shared.clock.now_ns());
        task.set_long(now.saturating_sub(begin_ns) > LONG_POLL_NS);
        shared.start_timeout(task, is_timed, begin_ns);
    });
    current.end();
    let end_ns = end_ns.unwrap_or_else(|| shared.clock.now_ns());
    if end_ns.saturating_sub(begin_ns) > LONG_POLL_NS {
        shared.note_long_poll(id, kind.as_deref(), location, end_ns - begin_ns);
    }
    if let PollOutcome::Ended(ended, _) = &ran {
        shared.end_attempt(ended.task());
    }
    (ran, end_ns)
}

impl Drop for Driver {
    /// Runs when the scheduler has ended, the runtime shuts down, or the driver panics.
    fn drop(&mut self) {
        self.shared.remove_driver();
    }
}
