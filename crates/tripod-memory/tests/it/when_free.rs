//! Requests for buffers that wait, and buffers that are paid for with reserved bytes.

use std::assert_matches;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread;

use tokio::runtime::Builder;
use tripod_memory::{AcquireError, AcquireWhenFree, Budget, Buffer, MemoryManager};

use crate::{Wakes, granted, in_line};

const PAGE: usize = 4096;

fn manager(budget_bytes: u64) -> MemoryManager {
    MemoryManager::builder()
        .budget_bytes(budget_bytes)
        .background_collection(false)
        .build()
        .unwrap()
}

/// A request that waits, and what tells whether it was woken.
struct Waiting {
    request: AcquireWhenFree,
    wakes: Arc<Wakes>,
    waker: Waker,
}

impl Waiting {
    #[track_caller]
    fn new(request: AcquireWhenFree) -> Self {
        let (wakes, waker) = Wakes::new();
        let mut waiting = Self { request, wakes, waker };
        assert!(waiting.poll().is_pending());
        waiting
    }

    fn poll(&mut self) -> Poll<Result<Buffer, AcquireError>> {
        Pin::new(&mut self.request).poll(&mut Context::from_waker(&self.waker))
    }

    fn is_woken(&self) -> bool {
        self.wakes.count() > 0
    }

    /// The buffer of a request that was woken.
    #[track_caller]
    fn served(&mut self) -> Buffer {
        assert!(self.is_woken(), "it was not woken");
        match self.poll() {
            Poll::Ready(buffer) => buffer.unwrap(),
            Poll::Pending => panic!("it was woken for nothing"),
        }
    }
}

/// A manager of so many pages, all of which are in use.
fn full(pages: usize) -> (MemoryManager, Vec<Buffer>) {
    let memory = manager((pages * PAGE) as u64);
    let buffers = crate::acquire_many(&memory, PAGE, pages);
    (memory, buffers)
}

#[test]
fn requests_are_served_by_priority_and_then_in_their_order() {
    let (memory, mut buffers) = full(2);
    let mut first = Waiting::new(memory.acquire_when_free(PAGE));
    let mut second = Waiting::new(memory.acquire_when_free(PAGE));
    let mut urgent = Waiting::new(memory.acquire_when_free(PAGE).priority(1));
    buffers.pop();
    let third = urgent.served();
    assert!(!first.is_woken() && !second.is_woken());
    buffers.pop();
    let fourth = first.served();
    assert!(second.poll().is_pending());
    drop((third, fourth));
    assert_eq!(second.served().len(), PAGE);
}

#[test]
fn one_free_place_among_used_ones_is_enough() {
    // They share their pages, so no page can be returned to the system.
    let memory = manager(64 << 10);
    let mut buffers = Vec::new();
    while let Ok(buffer) = memory.acquire(1024) {
        buffers.push(buffer);
    }
    let mut request = Waiting::new(memory.acquire_when_free(1000));
    let place = buffers.len() / 2;
    drop(buffers.swap_remove(place));
    assert_eq!(request.served().len(), 1000);
}

#[test]
fn idle_memory_of_other_sizes_makes_room() {
    let (memory, mut buffers) = full(8);
    let mut large = Waiting::new(memory.acquire_when_free(4 * PAGE));
    buffers.truncate(5);
    assert!(!large.is_woken(), "there are only three pages");
    buffers.truncate(4);
    assert_eq!(large.served().len(), 4 * PAGE);
}

#[test]
fn a_full_budget_does_not_stop_its_siblings() {
    let memory = manager(64 << 20);
    let [small, other] = ["small", "other"]
        .map(|name| memory.budget(name).limit_bytes(PAGE as u64).create().unwrap());
    let held = small.acquire(PAGE).unwrap();
    let mut waits = Waiting::new(small.acquire_when_free(PAGE));
    let mut next = pin!(other.acquire_when_free(PAGE));
    let polled = next.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert_matches!(polled, Poll::Ready(Ok(_)));
    drop(held);
    drop(waits.served());
}

#[test]
fn a_request_that_is_dropped_passes_its_turn_on() {
    let (memory, mut buffers) = full(1);
    let mut requests: Vec<_> =
        (0..3).map(|_| Waiting::new(memory.acquire_when_free(PAGE))).collect();
    buffers.pop();
    assert!(requests[0].is_woken());
    drop(requests.remove(0));
    drop(requests.remove(0));
    assert_eq!(requests[0].served().len(), PAGE);
}

#[test]
fn a_free_slot_serves_a_buffer_only_in_its_turn() {
    let memory = manager(64 << 10);
    let child = memory.budget("child").create().unwrap();
    let mut buffers: Vec<_> = std::iter::from_fn(|| memory.acquire(1024).ok()).collect();
    let large = in_line(memory.reserve(32 << 10));
    let mut small = Waiting::new(child.acquire_when_free(1024));
    buffers.swap_remove(3).fill(0);
    assert!(!small.is_woken());
    assert_eq!(memory.stats().waiting, 2);
    drop(large);
    assert_eq!((small.served().len(), child.peak_bytes()), (1024, 1024));
}

#[test]
fn a_reservation_leaves_room_for_a_waiting_buffer_unless_it_cannot_wait() {
    let (memory, mut buffers) = full(4);
    let mut large = Waiting::new(memory.acquire_when_free(4 * PAGE));
    buffers.pop();
    assert!(memory.try_reserve(1).is_ok());
    let mut behind = in_line(memory.reserve(1));
    buffers.clear();
    drop(large.served());
    drop(granted(&mut behind));
}

#[test]
fn a_buffer_that_is_not_polled_takes_nothing() {
    let builder = MemoryManager::builder().budget_bytes(4 * PAGE as u64);
    let memory = builder.size_classes([PAGE]).build().unwrap();
    let child = memory.budget("child").create().unwrap();
    // A free slot, a span to commit, and a mapping.
    for (len, is_slot_free) in [(PAGE, true), (PAGE, false), (2 * PAGE, false)] {
        for is_taken in [false, true] {
            let held: Box<dyn Send> = match is_slot_free {
                true => Box::new(crate::acquire_many(&memory, PAGE, 4)),
                false => Box::new(memory.try_reserve(4 * PAGE as u64).unwrap()),
            };
            let mut request = Waiting::new(child.acquire_when_free(len));
            drop(held);
            assert_eq!(child.used_bytes(), 0);
            if is_taken {
                request.served().fill(1);
            }
            drop(request);
            memory.trim();
            assert_eq!((child.used_bytes(), memory.stats().committed_bytes), (0, 0));
        }
    }
}

/// A request of either sort; what it gives is dropped to release it.
pub(crate) type Request = Pin<Box<dyn Future<Output = Box<dyn Send>>>>;

pub(crate) fn request(budget: &Budget, is_buffer: bool, len: usize) -> Request {
    let budget = budget.clone();
    Box::pin(async move {
        match is_buffer {
            true => Box::new(budget.acquire_when_free(len).await.unwrap()) as Box<dyn Send>,
            false => Box::new(budget.reserve(len as u64).await.unwrap()),
        }
    })
}

/// Eight clients in turn release a sixteenth of the budget and ask for it again, while one waits
/// for three quarters.
#[test]
fn a_large_request_is_served_beside_small_ones_of_any_sort_and_budget() {
    const PART: usize = 16 * PAGE;
    let memory = manager(16 * PART as u64);
    let [a, b] = ["a", "b"].map(|name| memory.budget(name).create().unwrap());
    let budgets = [memory.root(), &a, &a.budget("below").create().unwrap(), &b];
    let sorts = || budgets.iter().flat_map(|&budget| [(budget, false), (budget, true)]);
    let mut cx = Context::from_waker(Waker::noop());
    for (large, small) in sorts().flat_map(|large| sorts().map(move |small| (large, small))) {
        let mut ask = |(budget, is_buffer), len| {
            let mut request = request(budget, is_buffer, len);
            let held = request.as_mut().poll(&mut cx);
            (request, held)
        };
        let mut clients: Vec<_> = (0..8).map(|_| ask(small, PART)).collect();
        let (mut waiting, first) = ask(large, 12 * PART);
        assert!(first.is_pending());
        for client in &mut clients {
            client.1 = Poll::Pending;
            *client = ask(small, PART);
        }
        assert!(waiting.as_mut().poll(&mut cx).is_ready(), "{large:?} starves beside {small:?}");
        for (request, held) in &mut clients {
            assert!(held.is_ready() || request.as_mut().poll(&mut cx).is_ready());
        }
    }
}

#[test]
fn what_can_never_be_free_is_refused_at_once() {
    let (memory, _buffers) = full(1);
    let refused = |len| match pin!(memory.acquire_when_free(len))
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        Poll::Ready(Err(error)) => error,
        other => panic!("{other:?}"),
    };
    assert_matches!(refused(2 * PAGE), AcquireError::Unsatisfiable { .. });
    assert_matches!(refused(usize::MAX), AcquireError::TooLong { .. });
}

#[test]
fn threads_that_wait_for_each_others_buffers_all_go_on() {
    const THREADS: u64 = 4;
    const ROUNDS: u64 = 2_000;
    let memory = manager(8 * PAGE as u64);
    let served = AtomicU64::new(0);
    thread::scope(|scope| {
        for number in 0..THREADS {
            let memory = &memory;
            let served = &served;
            scope.spawn(move || {
                let runtime = Builder::new_current_thread().build().unwrap();
                for round in 0..ROUNDS {
                    let pages = 1 + (number + round) as usize % 8;
                    let buffer = memory.acquire_when_free(pages * PAGE);
                    let buffer = runtime.block_on(buffer.priority((round % 3) as u8)).unwrap();
                    assert_eq!(buffer.len(), pages * PAGE);
                    served.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    assert_eq!(served.into_inner(), THREADS * ROUNDS);
    let stats = memory.stats();
    assert!(stats.used_bytes == 0 && stats.peak_bytes <= stats.budget_bytes, "{stats:?}");
}

#[test]
fn a_reservation_pays_for_buffers_of_all_sizes() {
    for (budget_of, len) in
        [(1 << 20, 100), (1 << 20, PAGE), (1 << 20, 512 << 10), (64 << 20, 40 << 20)]
    {
        let memory = manager(budget_of);
        let tenant = memory.budget("tenant").create().unwrap();
        for budget in [memory.root(), &tenant] {
            // Small buffers share pages, for which there has to be room.
            let all = if len < PAGE { budget_of - (128 << 10) } else { budget_of };
            let reservation = budget.try_reserve(all).unwrap();
            let buffer = reservation.acquire(len).unwrap();
            let capacity = buffer.capacity() as u64;
            assert_eq!((buffer.len(), reservation.bytes()), (len, all - capacity));
            let reserved = memory.stats().reserved_bytes;
            assert_eq!(reserved, all - capacity);
            drop((buffer, reservation));
            let stats = memory.stats();
            assert_eq!((stats.used_bytes, stats.reserved_bytes), (0, 0));
            assert_eq!(tenant.used_bytes(), 0);
        }
    }
}

#[test]
fn a_reservation_grows_for_a_buffer_if_there_is_room_and_else_stays_as_it_is() {
    let memory = manager(1 << 20);
    let reservation = memory.try_reserve(PAGE as u64).unwrap();
    let large = reservation.acquire(256 << 10).unwrap();
    assert_eq!(reservation.bytes(), 0);
    let _others = memory.try_reserve(700 << 10).unwrap();
    let refused = reservation.acquire(256 << 10).unwrap_err();
    assert_matches!(refused, AcquireError::OverBudget { .. });
    assert_eq!((reservation.bytes(), memory.stats().reserved_bytes), (0, 700 << 10));
    drop(large);
}
