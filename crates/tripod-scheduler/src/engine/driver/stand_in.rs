//! A stand-in: polls one task while all drivers are blocked. The [pool](crate::engine::driver_pool)
//! decides when one is called.

use std::sync::atomic::Ordering::SeqCst;

use tripod_model::Priority;

use crate::engine::cell::Token;
use crate::engine::shared::SchedulerCore;

pub(crate) fn stand_in(shared: &SchedulerCore) {
    if !shared.drivers.begin_stand_in() {
        return;
    }
    let token = take(shared);
    shared.wake_for_work();
    let Some(token) = token else { return };
    let poll = |current: &_| super::poll(shared, current, token, shared.clock.now_ns());
    let (outcome, now) = shared.watchdog.watch(poll);
    shared.follow_up(outcome, now);
}

/// Takes the most urgent task. It may be a task that a blocked driver has left in its run queue, a
/// woken task, or a new task.
fn take(shared: &SchedulerCore) -> Option<Token> {
    let top = |rows: u8| rows.checked_ilog2().map(|row| row as usize);
    let level = top(shared.work(SeqCst));
    let queues = shared.drivers.remotes().iter().map(|remote| &remote.run_queue);
    let stolen = queues.filter(|queue| top(queue.rows()) >= level).find_map(|queue| queue.steal());
    if let Some((_, token)) = stolen {
        return Some(token);
    }
    let level = level?;
    let mut woken = None;
    shared.woken.take(level, 1, |token| woken = Some(token));
    woken.or_else(|| shared.start_one(Priority::ALL[level]))
}
