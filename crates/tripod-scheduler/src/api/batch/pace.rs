//! Decides whether a batch may take one more item, by measuring the processors for its
//! [`BatchWindow`], and the memory.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::window::{BatchWindow, ITEMS_MAX};
use crate::engine::panics::catch;
use crate::engine::shared::SchedulerCore;
use crate::engine::watchdog::TICK;
use crate::queue::nanos;

/// The time until the next look while processors are idle. It is the shortest of tokio's timers.
const IDLE_LOOK: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(super) struct BatchPacer {
    window: BatchWindow,
    next_look_ns: u64,
    /// The timer for the next look; `None` if the runtime has no timers.
    timer: Option<Pin<Box<Sleep>>>,
    /// The size of the process when the batch was made.
    initial_resident_bytes: u64,
}

impl BatchPacer {
    pub(super) fn new(shared: &SchedulerCore) -> Self {
        let heap = shared.admission.limited_heap();
        let _runtime = shared.runtime.enter();
        Self {
            window: BatchWindow::new(shared.processors.count()),
            next_look_ns: 0,
            // tokio panics here if the runtime was built without timers.
            timer: heap.and_then(|_| catch(|| Box::pin(sleep(Duration::ZERO))).ok()),
            initial_resident_bytes: heap.map_or(0, |it| it.resident_bytes(shared.clock.now_ns())),
        }
    }

    /// Whether one more item may join the `running` ones, while `early` results wait for earlier
    /// ones. If not, `cx` is woken when to ask again, unless the end of an item will do that.
    pub(super) fn has_room(
        &mut self,
        shared: &SchedulerCore,
        running: usize,
        early: usize,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(heap) = shared.admission.limited_heap() else { return early < ITEMS_MAX };
        if running == 0 && early == 0 {
            return true;
        }
        let (now_ns, processors) = (shared.clock.now_ns(), shared.processors.count());
        let is_half_empty = || heap.is_half_empty(self.initial_resident_bytes, now_ns);
        if early > 0 && running + early >= processors && !is_half_empty() {
            return false;
        }
        if !shared.allows_extra() {
            return true;
        }
        // On a paused clock, computing takes no time.
        let Some(timer) = self.timer.as_mut().filter(|_| !shared.clock.follows_tokio()) else {
            return running < ITEMS_MAX.max(processors);
        };
        if running >= processors && now_ns >= self.next_look_ns {
            let is_idle = self.window.adapt(running, busy_threads(shared, || heap.working()));
            let time = if is_idle { IDLE_LOOK } else { TICK };
            self.next_look_ns = now_ns + nanos(time);
            timer.as_mut().reset(Instant::now() + time);
        }
        let has_room = running < self.window.items();
        if !has_room && running < ITEMS_MAX && timer.as_mut().poll(cx).is_ready() {
            // tokio's clock is ahead, for instance because a test has paused it.
            self.next_look_ns = 0;
            cx.waker().wake_by_ref();
        }
        has_room
    }
}

/// How many threads compute for the `working` tasks, or would if the runtime had more workers.
fn busy_threads(shared: &SchedulerCore, working: impl Fn() -> usize) -> usize {
    let busy = shared.processors.busy_with(working);
    let has_backlog = shared.has_work() && !shared.processors.has_idle_worker(&shared.runtime);
    if has_backlog { busy.max(shared.processors.count()) } else { busy }
}
