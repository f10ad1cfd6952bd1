//! A buffer whose future is not polled keeps its place, but keeps nobody from its memory.

use std::assert_matches;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use proptest::prelude::*;
use tripod_memory::{AcquireError, Budget, MemoryManager, watch::QueueOf};

use crate::lines::{Client, PART, manager, milliseconds_until};

/// Requests for buffers of these sizes, which have waited and have not been polled since the budget
/// is free.
fn prefetch<const N: usize>(budget: &Budget, parts: [usize; N]) -> [Client; N] {
    let _held = budget.try_reserve(budget.limit_bytes()).unwrap();
    parts.map(|parts| Client::ask(budget, true, parts))
}

#[test]
fn calls_that_do_not_wait_get_its_memory() {
    let calls: [fn(&Budget) -> bool; 3] = [
        |budget| budget.acquire(PART).is_ok(),
        |budget| budget.try_reserve(10 * PART as u64).is_ok(),
        |budget| budget.try_reserve(0).unwrap().try_grow(1).is_ok(),
    ];
    let memory = manager();
    let child = memory.budget("child").create().unwrap();
    for call in calls {
        for (owner, caller) in [(memory.root(), &child), (&child, memory.root()), (&child, &child)]
        {
            let mut stream = prefetch(owner, [8; 4]);
            assert!(call(caller));
            assert_eq!(stream.each_mut().map(Client::is_served), [true, true, false, false]);
        }
    }
}

#[test]
fn neither_later_requests_nor_tasks_get_its_memory() {
    let memory = manager();
    let [mut first] = prefetch(memory.root(), [16]);
    assert!(QueueOf(memory.root()).reserve_in_turn(1).is_err());
    let mut later = [true, false].map(|is_buffer| Client::ask(memory.root(), is_buffer, 1));
    assert!(!later.iter_mut().any(Client::is_served) && first.is_served());
}

#[test]
fn the_buffers_of_a_slow_consumer_keep_their_order() {
    for slowness in [500, 1500, 2500, 5000] {
        let memory = manager();
        let mut stream = prefetch(memory.root(), [8; 4]);
        milliseconds_until(&memory, &mut Instant::now(), |passed| passed == slowness);
        assert_eq!(stream.each_mut().map(Client::is_served), [true, true, false, false]);
    }
}

#[test]
fn a_woken_buffer_above_a_lowered_limit_fails_and_frees_its_memory() {
    for (is_at_root, is_polled) in [(false, false), (false, true), (true, false), (true, true)] {
        let memory = manager();
        let mut cx = Context::from_waker(Waker::noop());
        let child = memory.budget("child").create().unwrap();
        let held = child.try_reserve(child.limit_bytes()).unwrap();
        let mut large = Box::pin(child.acquire_when_free(16 * PART));
        assert!(large.as_mut().poll(&mut cx).is_pending());
        drop(held);
        let lowered = if is_at_root { memory.root() } else { &child };
        lowered.set_limit_bytes(PART as u64);
        assert!(Client::ask(&child, false, 1).is_served());
        if is_polled {
            let polled = large.as_mut().poll(&mut cx);
            assert_matches!(polled, Poll::Ready(Err(AcquireError::Unsatisfiable { .. })));
        }
        drop(large);
        memory.trim();
        assert_eq!((child.used_bytes(), memory.stats().committed_bytes), (0, 0));
    }
}

#[test]
fn requests_pass_any_number_of_buffers_that_nobody_polls() {
    for (is_buffer, held_parts) in [(false, 0), (true, 0), (false, 8), (true, 8)] {
        let memory = manager();
        let mut stream = prefetch(memory.root(), [16; 100]);
        let held = memory.acquire(held_parts * PART).unwrap();
        let mut body = Client::ask(memory.root(), is_buffer, 1);
        assert!(milliseconds_until(&memory, &mut Instant::now(), |_| body.is_served()) < 2100);
        drop((held, body));
        assert!(stream[0].is_served());
    }
}

fn tenants<const N: usize>(memory: &MemoryManager) -> [Budget; N] {
    std::array::from_fn(|number| memory.budget(&format!("tenant{number}")).create().unwrap())
}

#[test]
#[ignore = "slow"]
fn the_buffers_of_a_slow_consumer_keep_their_order_across_budgets() {
    for slowness in (500..5000).step_by(260) {
        let memory = manager();
        let tenants = tenants::<3>(&memory);
        let held = Client::ask(memory.root(), false, 16);
        let mut stream = Vec::from([0, 1, 0, 2, 1].map(|at| Client::ask(&tenants[at], true, 10)));
        drop(held);
        let mut clock = Instant::now();
        while !stream.is_empty() {
            milliseconds_until(&memory, &mut clock, |passed| passed == slowness);
            assert!(stream[0].is_served() && !stream[1..].iter_mut().any(Client::is_served));
            stream.remove(0);
        }
    }
}

#[test]
fn a_lowered_limit_holds_for_the_woken_buffers_beyond_it() {
    let memory = manager();
    for budget in [&tenants::<1>(&memory)[0], memory.root()] {
        let mut stream = prefetch(budget, [4; 4]);
        budget.set_limit_bytes(8 * PART as u64);
        assert_eq!(stream.each_mut().map(Client::is_served), [true, true, false, false]);
    }
}

#[test]
fn unpolled_futures_of_many_budgets_stop_no_reservation() {
    let memory = manager();
    let mut cx = Context::from_waker(Waker::noop());
    let tenants = tenants::<4>(&memory);
    let held = Client::ask(memory.root(), false, 16);
    let ask = |(priority, tenant): (u8, &Budget)| {
        Box::pin(tenant.acquire_when_free(10 * PART).priority(priority))
    };
    let mut parked = Vec::from_iter((1..).zip(&tenants).map(ask));
    assert!(parked.iter_mut().all(|future| future.as_mut().poll(&mut cx).is_pending()));
    drop(held);
    let mut last = Client::ask(memory.root(), false, 10);
    let start = Instant::now();
    (0..20).for_each(|half| {
        _ = memory.collect(start + Duration::from_millis(500 * half), Duration::MAX)
    });
    assert!(last.is_served());
}

#[test]
fn a_late_poll_does_not_delay_higher_priorities() {
    let memory = manager();
    let mut clock = Instant::now();
    let mut cx = Context::from_waker(Waker::noop());
    let [mut late] = prefetch(memory.root(), [16]);
    let held = memory.try_reserve(1).unwrap();
    milliseconds_until(&memory, &mut clock, |passed| passed == 4000);
    assert!(!late.is_served());
    drop(held);
    let mut urgent = Box::pin(memory.root().reserve(1).priority(1));
    assert!(
        milliseconds_until(&memory, &mut clock, |_| urgent.as_mut().poll(&mut cx).is_ready())
            <= 1000
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if cfg!(miri) { 2 } else { 2000 },
        failure_persistence: None,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    #[ignore = "slow"]
    fn all_are_woken_and_served_and_nothing_is_left(
        steps in prop::collection::vec((0..10, 0..3_usize, 0..6_usize, 1..=12_usize), 0..60),
    ) {
        let memory = manager();
        let mut clock = Instant::now();
        // Or the thread could hold a waker that it has taken and not yet woken.
        QueueOf(memory.root()).leave_to_collections();
        let [a, b] = ["a", "b"].map(|name| memory.budget(name).limit_bytes(12 * PART as u64).create().unwrap());
        let mut clients: [Option<Client>; 6] = Default::default();
        let mut scratch = None;
        for (step, at, index, parts) in steps {
            let budget = [memory.root(), &a, &b][at];
            match step {
                0..4 => clients[index] = Some(Client::ask(budget, step > 0, parts)),
                4 => clients[index] = None,
                5 => _ = clients[index].as_mut().map(Client::is_served),
                6 => scratch = budget.acquire(parts * PART).ok(),
                7 => drop(budget.try_reserve((parts * PART) as u64)),
                8 => a.set_limit_bytes((12 + parts % 5) as u64 * PART as u64),
                _ => {
                    clock += Duration::from_millis(200 * parts as u64);
                    memory.collect(clock, Duration::MAX);
                }
            }
        }
        drop(scratch);
        while let Some(client) = clients.iter_mut().find(|it| it.as_ref().is_some_and(Client::can_go_on)) {
            client.take_if(Client::is_served);
        }
        prop_assert!(clients.iter().all(Option::is_none), "a wait does not end");
        memory.trim();
        let stats = memory.stats();
        prop_assert_eq!([stats.committed_bytes, stats.reserved_bytes, a.used_bytes(), b.used_bytes()], [0; 4]);
        prop_assert!(stats.waiting == 0 && stats.peak_bytes <= stats.budget_bytes);
    }
}
