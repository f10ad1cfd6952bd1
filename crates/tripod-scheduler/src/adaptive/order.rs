//! The order of a scheduler, for a simulation.

use std::fmt;
use std::time::Duration;

use tripod_model::Priority;

use crate::queue::discipline::Discipline;
use crate::queue::lifecycle::LifecycleEvent;
use crate::queue::{ColdFields, Executor, NEVER, Queue, Rules, TaskId, nanos};

/// Decides which task starts next, with the code of the scheduler, but runs nothing. It shows what
/// a [`Discipline`] would do with recorded tasks, as `tripod replay` does.
///
/// Each task has a value of the type `T`. `now` is the time since any fixed moment, and must not
/// go back.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_scheduler::{Discipline, Priority, adaptive::Order};
///
/// let now = Duration::ZERO;
/// let mut order = Order::new(1, Discipline::Shortest);
/// order.push(now, "long", Priority::Normal, Some(Duration::from_secs(60)));
/// order.push(now, "short", Priority::Normal, Some(Duration::from_secs(1)));
/// let (id, first) = order.start(now).expect("the worker is free");
/// assert_eq!((first, order.start(now)), ("short", None));
///
/// let now = Duration::from_secs(1);
/// order.end(now, id);
/// assert_eq!(order.start(now).map(|(_, task)| task), Some("long"));
/// ```
pub struct Order<T>(Queue<T>);

impl<T: Copy> Order<T> {
    /// Creates an order in which `workers` tasks run at once. It has no other limits.
    #[must_use]
    pub fn new(workers: u32, discipline: Discipline) -> Self {
        Self(Queue::new(Rules {
            concurrency: workers,
            threads: [workers, 0, 0],
            emergency_slots: 0,
            waiting_max: usize::MAX,
            drops_oldest: false,
            max_wait_ns: [if discipline == Discipline::Fifo { 0 } else { NEVER }; Priority::COUNT],
            discipline,
            history_max: 0,
            history_ns: 0,
        }))
    }

    /// Adds a waiting task, with the forecast of its duration if there is one.
    pub fn push(&mut self, now: Duration, task: T, priority: Priority, expected: Option<Duration>) {
        let mut cold = Box::<ColdFields>::default();
        cold.expected_ns = expected.map(nanos);
        let submitted = self.0.submit(
            nanos(now),
            priority,
            Executor::Driver,
            Some(cold),
            task,
            &mut Vec::new(),
        );
        debug_assert!(submitted.is_ok(), "the queue has no limit");
    }

    /// Starts the next task, if one waits and a worker is free.
    pub fn start(&mut self, now: Duration) -> Option<(TaskId, T)> {
        let mut starts = Vec::new();
        while starts.is_empty() {
            let top = self.0.startable(Executor::Driver).checked_ilog2()?;
            let priority = Priority::ALL[top as usize];
            self.0.dispatch(
                nanos(now),
                Executor::Driver,
                priority,
                1,
                &mut starts,
                &mut Vec::new(),
            );
        }
        starts.pop().map(|start| (start.id, start.payload))
    }

    /// Ends a task that has started, and frees its worker.
    pub fn end(&mut self, now: Duration, id: TaskId) {
        self.0.finish(nanos(now), id, LifecycleEvent::Returned, &mut Vec::new());
    }
}

impl<T> fmt::Debug for Order<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Order").finish_non_exhaustive()
    }
}
