//! Interactions between a thread that is busy in its cache and one that holds the lock, step by
//! step.

use std::sync::mpsc::channel;
use std::task::{Wake, Waker};
use std::thread;
use std::time::Duration;

use tripod_testing::wait_until;

use super::*;
use crate::accounting::queue::MemoryRequest;
use crate::engine::waiters::Future;
use crate::{MemoryManager, Reservation};

/// A magazine of this class holds only the newest buffer.
const SIZE: usize = 256 << 10;

/// Grows a reservation in its waker, on the thread that wakes it.
struct Grows(Reservation);

impl Wake for Grows {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_grow(1);
    }
}

/// A busy thread has to yield its cache. The buffers that it returns to the arena grant a request,
/// whose waker requires that the thread has already yielded. False if the thread was not busy at
/// the right moment.
fn try_with_a_thread_at_work() -> bool {
    let builder = MemoryManager::builder().budget_bytes(3 * SIZE as u64);
    let builder = builder.size_classes([SIZE]).background_collection(false);
    let memory = builder.build().unwrap();
    let grows = Arc::new(Grows(memory.try_reserve(SIZE as u64).unwrap()));
    let (ready, is_ready) = channel();
    let (go, may_go) = channel();
    let (done, is_done) = channel();
    thread::spawn({
        let memory = memory.clone();
        move || {
            let buffers = [(); 2].map(|()| memory.acquire(SIZE).unwrap());
            ready.send(()).unwrap();
            may_go.recv().unwrap();
            // The magazine has no room for the second buffer, which goes to the arena.
            drop(buffers);
            done.send(()).unwrap();
        }
    });
    is_ready.recv().unwrap();

    let engine = memory.root().engine();
    let mut state = engine.lock();
    go.send(()).unwrap();
    wait_until(|| state.caches[0].cache.guard.is_busy());
    let mut wait = |bytes, waker| {
        let request = MemoryRequest::reservation(ROOT, bytes);
        (request, state.waiting.queue.push(request, 0, Future { waker: Some(waker), since: None }))
    };
    let tickets =
        [wait(SIZE as u64, Waker::from(grows)), wait(2 * SIZE as u64, Waker::noop().clone())];
    state.serve_queue();
    state.adjust_level();
    let was_at_work = state.caches[0].cache.guard.is_pending();
    drop(state);
    let ended = is_done.recv_timeout(Duration::from_secs(20));
    assert_eq!(ended, Ok(()), "the thread waits for itself");
    tickets.into_iter().for_each(|(request, ticket)| engine.cancel(request, ticket));
    assert_eq!(memory.stats().reserved_bytes, 0);
    was_at_work
}

#[test]
fn a_waker_may_reserve_on_a_thread_that_has_to_yield() {
    while !try_with_a_thread_at_work() {}
}
