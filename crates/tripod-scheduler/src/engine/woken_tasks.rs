//! Tasks that have started and were woken, by priority.

use std::collections::VecDeque;

use tripod_model::Priority;

use crate::engine::cell::{TaskPtr, Token};
use crate::engine::current;
use crate::sync::{AtomicU32, Mutex, Ordering, lock};

/// Tasks with long polls get one in this many turns, while other woken tasks wait too.
const LONG_EVERY: u32 = 4;

/// How many successors, which are tasks that another task has woken, may overtake other woken tasks
/// in a row. After that, one of the overtaken tasks goes next.
const SUCCESSORS_MAX: u32 = 3;

/// The woken tasks of one priority.
#[derive(Debug, Default)]
struct WokenQueue {
    /// Tasks that another task has woken. They go first: most were handed a lock, a permit or
    /// memory, which is unused until they are polled.
    successors: VecDeque<Token>,
    short: VecDeque<Token>,
    /// Tasks whose last poll was long. They queue behind the others, but do not starve.
    long: VecDeque<Token>,
    takes: u32,
    /// How many successors have overtaken the first task in `short`.
    overtaken: u32,
}

impl WokenQueue {
    fn take(&mut self) -> Option<Token> {
        self.takes = self.takes.wrapping_add(1);
        match self.takes % LONG_EVERY {
            0 => self.long.pop_front().or_else(|| self.take_short()),
            _ => self.take_short().or_else(|| self.long.pop_front()),
        }
    }

    fn take_short(&mut self) -> Option<Token> {
        if self.short.is_empty() {
            return self.successors.pop_front();
        }
        if self.overtaken < SUCCESSORS_MAX && !self.successors.is_empty() {
            self.overtaken += 1;
            return self.successors.pop_front();
        }
        self.overtaken = 0;
        self.short.pop_front()
    }

    fn len(&self) -> usize {
        self.successors.len() + self.short.len() + self.long.len()
    }
}

#[repr(align(64))]
#[derive(Debug, Default)]
struct CacheAligned<V>(V);

#[derive(Debug, Default)]
pub(crate) struct WokenTasks {
    queues: [CacheAligned<Mutex<WokenQueue>>; Priority::COUNT],
    /// A bit for each priority that has woken tasks. Changed under the lock of its queue.
    occupied: CacheAligned<AtomicU32>,
}

impl WokenTasks {
    /// Adds a woken task; true if it is the only woken task of its priority.
    pub(crate) fn push(&self, token: Token) -> bool {
        let priority = token.task().priority();
        let is_long = token.task().is_long();
        let mut queue = lock(&self.queues[priority.index()].0);
        if is_long {
            queue.long.push_back(token)
        } else if current::is_any() {
            queue.successors.push_back(token)
        } else {
            queue.short.push_back(token)
        }
        let was_empty = queue.len() == 1;
        if was_empty {
            self.occupied.0.fetch_or(1 << priority.index(), Ordering::SeqCst);
        }
        was_empty
    }

    /// Takes up to `room` tasks of one priority.
    pub(crate) fn take(&self, level: usize, room: usize, mut each: impl FnMut(Token)) {
        let mut queue = lock(&self.queues[level].0);
        for _ in 0..room {
            match queue.take() {
                Some(token) => each(token),
                None => break,
            }
        }
        if queue.len() == 0 {
            self.occupied.0.fetch_and(!(1 << level), Ordering::SeqCst);
        }
    }

    /// Takes the token of one task, if it is here.
    pub(crate) fn take_task(&self, level: usize, task: TaskPtr) -> Option<Token> {
        let mut queue = lock(&self.queues[level].0);
        let WokenQueue { successors, short, long, .. } = &mut *queue;
        let token = [successors, short, long].into_iter().find_map(|part| {
            let place = part.iter().position(|token| token.task().ptr() == task)?;
            part.remove(place)
        });
        if token.is_some() && queue.len() == 0 {
            self.occupied.0.fetch_and(!(1 << level), Ordering::SeqCst);
        }
        token
    }

    /// Returns a bit for each priority that has woken tasks.
    #[inline]
    pub(crate) fn occupied(&self, order: Ordering) -> u8 {
        self.occupied.0.load(order) as u8
    }
}
