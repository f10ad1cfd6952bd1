//! Overdrafts, and limits that change.

use std::assert_matches;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tripod_memory::{
    AcquireError, Budget, BudgetError, PressureLevel, Reservation, ReserveError, Spill,
};

use crate::{Wakes, collected_by_hand, is_filled_with, manager};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

fn overdraft(budget: &Budget) -> u64 {
    budget.used_bytes().saturating_sub(budget.limit_bytes())
}

#[test]
fn an_overdraft_stops_what_threads_have_cached() {
    let memory = manager(MIB);
    let child = memory.budget("child").create().unwrap();
    let grown = memory.try_reserve(0).unwrap();
    let paid = memory.try_reserve(4 * KIB).unwrap();
    // It keeps a span committed, whose other slots are free.
    let _small = memory.acquire(64).unwrap();
    let outcomes = || {
        [memory.root(), &child]
            .map(|budget| [budget.acquire(64).is_ok(), budget.try_reserve(64).is_ok()])
    };
    assert_eq!([outcomes(), outcomes()], [[[true; 2]; 2]; 2]);
    let released_later = (memory.acquire(64).unwrap(), memory.try_reserve(64).unwrap());
    grown.grow(MIB);
    drop(released_later);
    assert_eq!(outcomes(), [[false; 2]; 2]);
    assert_eq!(overdraft(&memory), 4 * KIB + 64);
    drop(paid.acquire(4096).expect("reserved bytes are no new request"));
    assert_eq!(grown.try_grow(0), Ok(()));
    drop(grown);
    assert_eq!((outcomes(), overdraft(&memory)), ([[true; 2]; 2], 0));
}

#[test]
fn an_overdrawn_child_stops_its_own_requests_and_not_its_siblings() {
    let memory = manager(MIB);
    let [a, b] = ["a", "b"].map(|name| memory.budget(name).limit_bytes(64 * KIB).create().unwrap());
    let below = a.budget("below").create().unwrap();
    let grown = a.try_reserve(0).unwrap();
    (0..2).for_each(|_| drop((below.acquire(64).unwrap(), below.try_reserve(64).unwrap())));
    let released_later = (below.acquire(64).unwrap(), below.try_reserve(64).unwrap());
    grown.grow(65 * KIB);
    drop(released_later);
    assert_eq!([memory.root(), &a, &b].map(overdraft), [0, KIB, 0]);
    assert!(below.acquire(64).is_err() && below.try_reserve(64).is_err());
    assert!(b.acquire(64).is_ok() && b.try_reserve(64).is_ok());

    let (wakes, waker) = Wakes::new();
    let mut waiting = pin!(below.reserve(KIB));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    grown.shrink(2 * KIB - 1);
    assert_eq!((wakes.count(), overdraft(&a)), (0, 0));
    grown.shrink(1);
    assert_eq!(wakes.count(), 1);
}

#[test]
fn idle_memory_is_returned_and_is_no_overdraft() {
    let memory = manager(MIB);
    let mut buffers = crate::acquire_many(&memory, 64 << 10, 16);
    buffers.truncate(8);
    let grown = memory.try_reserve(0).unwrap();
    grown.grow(MIB / 2);
    assert_eq!((overdraft(&memory), memory.stats().peak_bytes), (0, MIB));
    grown.grow(MIB / 4);
    buffers.truncate(6);
    assert_eq!((overdraft(&memory), memory.stats().idle_bytes), (MIB / 8, 0));
    memory.root().set_limit_bytes(2 * MIB);
    drop((buffers, grown));
    memory.root().set_limit_bytes(64 * KIB);
    assert!(memory.stats().committed_bytes <= 64 * KIB);
}

#[test]
fn the_largest_overdraft_overflows_nothing() {
    let memory = manager(MIB);
    let grown = memory.try_reserve(10).unwrap();
    let _other = memory.try_reserve(5).unwrap();
    (0..2).for_each(|_| grown.grow(u64::MAX));
    assert_eq!((grown.bytes(), overdraft(&memory)), (u64::MAX - 5, u64::MAX - MIB));
    drop(grown);
    assert_eq!(memory.stats().reserved_bytes, 5);
}

#[test]
fn pressure_shows_an_overdraft_and_spillers_free_it() {
    struct Sort(Reservation);
    impl Spill for Sort {
        fn spillable_bytes(&self) -> u64 {
            self.0.bytes()
        }

        fn spill(&self, wanted_bytes: u64) -> u64 {
            self.0.shrink(wanted_bytes)
        }
    }
    let memory = collected_by_hand(1000);
    let child = memory.budget("child").limit_bytes(100).create().unwrap();
    let sort = Arc::new(Sort(child.try_reserve(100).unwrap()));
    let _registration = child.register_spiller(&sort);
    let pressure = || (memory.pressure().level, memory.pressure().overdraft_bytes);
    assert_eq!(pressure(), (PressureLevel::None, 0));
    sort.0.grow(50);
    assert_eq!(pressure(), (PressureLevel::Moderate, 50));
    assert_eq!(memory.collect(Instant::now(), Duration::MAX).spilled_bytes, 50);
    memory.root().set_limit_bytes(70);
    assert_eq!((pressure(), memory.pressure().limit_bytes), ((PressureLevel::Critical, 30), 70));
    memory.collect(Instant::now(), Duration::MAX);
    assert_eq!((sort.0.bytes(), overdraft(&child)), (70, 0));
}

#[test]
fn children_follow_a_limit_as_far_as_their_own_allows() {
    let memory = manager(1000);
    let own = || memory.budget("own").limit_bytes(400).create();
    let children = [own().unwrap(), memory.budget("follows").create().unwrap()];
    let limits_at = |bytes| {
        memory.root().set_limit_bytes(bytes);
        assert!(own().is_ok() && memory.budget("follows").create().is_ok(), "they are found");
        children.each_ref().map(|child| child.limit_bytes())
    };
    assert_eq!([limits_at(300), limits_at(0), limits_at(5000)], [[300; 2], [0; 2], [400, 5000]]);
    assert!(children[1].try_reserve(5000).is_ok());
    children[0].set_limit_bytes(9000);
    assert_matches!(own(), Err(BudgetError::OtherLimit { existing_bytes: 5000, .. }));
    assert_eq!((children[0].limit_bytes(), memory.stats().budget_bytes), (5000, 5000));
}

#[test]
fn a_new_limit_serves_the_waiters_that_fit_and_ends_those_that_never_will() {
    let memory = manager(MIB);
    let child = memory.budget("child").create().unwrap();
    let _held = memory.try_reserve(MIB).unwrap();
    let (wakes, waker) = Wakes::new();
    let mut cx = Context::from_waker(&waker);
    let mut large = pin!(child.reserve(MIB));
    let mut small = pin!(child.reserve(KIB));
    let mut buffer = pin!(child.acquire_when_free(1 << 20));
    let mut dropped = child.reserve(MIB);
    assert!(large.as_mut().poll(&mut cx).is_pending() && small.as_mut().poll(&mut cx).is_pending());
    assert!(buffer.as_mut().poll(&mut cx).is_pending());
    assert!(std::pin::Pin::new(&mut dropped).poll(&mut cx).is_pending());

    memory.root().set_limit_bytes(MIB / 2);
    assert_eq!(wakes.count(), 3);
    drop(dropped);
    let refused = buffer.poll(&mut cx);
    assert_matches!(refused, Poll::Ready(Err(AcquireError::Unsatisfiable { .. })));
    memory.root().set_limit_bytes(2 * MIB);
    assert_eq!(wakes.count(), 4);
    assert_matches!(large.poll(&mut cx),
        Poll::Ready(Err(ReserveError::Unsatisfiable { budget_bytes, .. })) if budget_bytes == MIB / 2);
    assert_matches!(small.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(_)));
    assert_eq!(memory.stats().reserved_bytes, MIB);
}

#[test]
fn credit_from_a_higher_limit_grants_nothing_above_a_lower_one() {
    let memory = manager(32 * MIB);
    (0..2).for_each(|_| drop(memory.try_reserve(MIB).unwrap()));
    memory.root().set_limit_bytes(MIB - 1);
    assert_matches!(memory.try_reserve(MIB), Err(ReserveError::Unsatisfiable { .. }));
    assert_eq!(overdraft(&memory), 0);
}

#[test]
fn every_wait_ends_while_threads_overdraw_and_change_limits() {
    const ROUNDS: u64 = 1_000;
    let memory = manager(256 * KIB);
    let [a, b] = ["a", "b"].map(|name| memory.budget(name).create().unwrap());
    let budgets = [memory.root(), &a, &b];
    let work = async |number: u64| {
        for round in 0..ROUNDS {
            let budget = budgets[(number + round) as usize % 3];
            let bytes = [64, 1000, 4 * KIB, 60 * KIB, 200 * KIB][(number + round / 3) as usize % 5];
            match (number + round) % 7 {
                0 => budget.set_limit_bytes([128, 256, 512][(round / 7) as usize % 3] * KIB),
                1 => budget.try_reserve(0).unwrap().grow(2 * bytes),
                2 => {
                    let request = pin!(budget.acquire_when_free(bytes as usize));
                    drop(request.poll(&mut Context::from_waker(Waker::noop())));
                }
                3 => {
                    let ended = budget.reserve(bytes).await;
                    assert!(ended.is_ok() || bytes > 128 * KIB, "{ended:?}");
                }
                _ => match budget.acquire_when_free(bytes as usize).await {
                    Ok(mut buffer) => {
                        buffer.fill(number as u8);
                        std::thread::yield_now();
                        assert!(is_filled_with(&buffer, number as u8));
                    }
                    Err(error) => assert!(bytes > 128 * KIB, "{error:?}"),
                },
            }
        }
    };
    std::thread::scope(|scope| {
        for number in 0..4 {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let work = &work;
            scope.spawn(move || runtime.block_on(work(number)));
        }
    });
    memory.trim();
    assert_eq!((memory.stats().committed_bytes, memory.stats().waiting), (0, 0));
    assert_eq!(budgets.map(|budget| (budget.used_bytes(), overdraft(budget))), [(0, 0); 3]);
}
