//! The link between a task and a caller that polls the task's future itself.

use std::task::{Poll, Waker};

use crate::sync::{Mutex, lock};

#[derive(Debug, Default)]
pub(crate) struct Caller(Mutex<Stage>);

#[derive(Debug)]
enum Stage {
    /// The task has not started. The waker belongs to the caller.
    Queued(Option<Waker>),
    Started,
    /// The caller's future has ended.
    Done,
}

impl Default for Stage {
    fn default() -> Self {
        Self::Queued(None)
    }
}

impl Caller {
    /// The poll of the task itself, which tells the caller of the start, and ends when the caller
    /// is done.
    pub(crate) fn poll_task(&self) -> Poll<()> {
        let mut stage = lock(&self.0);
        if matches!(*stage, Stage::Done) {
            return Poll::Ready(());
        }
        let before = std::mem::replace(&mut *stage, Stage::Started);
        drop(stage);
        if let Stage::Queued(Some(waker)) = before {
            waker.wake();
        }
        Poll::Pending
    }

    /// Whether the task has started. If not, `waker` is woken when it does.
    pub(crate) fn has_started(&self, waker: &Waker) -> bool {
        if !matches!(*lock(&self.0), Stage::Queued(_)) {
            return true;
        }
        // Cloning and dropping a waker is user code, so neither happens under the lock.
        let mut waker = Some(waker.clone());
        let mut stage = lock(&self.0);
        let Stage::Queued(known) = &mut *stage else { return true };
        std::mem::swap(known, &mut waker);
        false
    }

    /// Lets the next poll of the task end it.
    pub(crate) fn finish(&self) {
        let _before = std::mem::replace(&mut *lock(&self.0), Stage::Done);
    }
}
