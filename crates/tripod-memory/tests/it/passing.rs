//! Code that holds memory while it waits for more gets past a request that needs that memory, and does not starve it.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use proptest::prelude::*;
use tripod_memory::{Budget, MemoryManager};

use crate::Wakes;
use crate::when_free::{Request, request};

pub(crate) const PART: usize = 64 << 10;

pub(crate) struct Client {
    request: Request,
    held: Poll<Box<dyn Send>>,
    /// Since the last poll.
    wakes: Arc<Wakes>,
}

impl Client {
    pub(crate) fn ask(budget: &Budget, is_buffer: bool, parts: usize) -> Self {
        let mut client = Self {
            request: request(budget, is_buffer, parts * PART),
            held: Poll::Pending,
            wakes: Wakes::new().0,
        };
        client.is_served();
        client
    }

    pub(crate) fn is_served(&mut self) -> bool {
        if self.held.is_pending() {
            let waker;
            (self.wakes, waker) = Wakes::new();
            self.held = self.request.as_mut().poll(&mut Context::from_waker(&waker));
        }
        self.held.is_ready()
    }

    pub(crate) fn can_go_on(&self) -> bool {
        self.held.is_ready() || self.wakes.count() > 0
    }
}

pub(crate) fn manager() -> MemoryManager {
    MemoryManager::builder()
        .budget_bytes(16 * PART as u64)
        .size_classes((1..=16).map(|parts| parts * PART))
        .unwrap()
        .background_collection(false)
        .build()
        .unwrap()
}

#[test]
fn a_job_that_holds_one_kind_of_memory_gets_the_other_at_once() {
    let memory = manager();
    let child = memory.budget("child").limit_bytes(14 * PART as u64).create().unwrap();
    for (budget, is_buffer) in
        [memory.root(), &child].into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let [first, mut second] = [(); 2].map(|()| Client::ask(budget, is_buffer, 10));
        // Idle memory of each size is in the way of the next.
        for parts in [1, 4, 3, 4, 2] {
            assert!(Client::ask(budget, !is_buffer, parts).is_served(), "it is served");
        }
        assert!(!Client::ask(budget, is_buffer, 1).is_served() && !second.is_served());
        drop(first);
        assert!(second.is_served());
    }
    assert!(memory.stats().peak_bytes <= 16 * PART as u64);
}

#[test]
fn a_queue_that_stands_still_opens_at_growing_intervals() {
    for is_buffer in [false, true] {
        let (memory, began) = (manager(), Instant::now());
        let ask = |is_buffer, parts| Client::ask(memory.root(), is_buffer, parts);
        let (_held, _large, mut behind) =
            (ask(is_buffer, 10), ask(!is_buffer, 10), ask(!is_buffer, 1));
        for tenth in 0..200 {
            memory.collect(began + Duration::from_millis(100 * tenth), Duration::MAX);
            assert_eq!(
                ask(is_buffer, 1).is_served(),
                matches!(tenth, 10..20 | 40..80 | 160..),
                "{tenth}"
            );
            assert!(!behind.is_served());
        }
    }
}

/// Collects at each millisecond of `clock`, and returns after how many `is_done`.
pub(crate) fn milliseconds_until(
    memory: &MemoryManager,
    clock: &mut Instant,
    mut is_done: impl FnMut(u64) -> bool,
) -> u64 {
    let step = |passed: &u64| {
        *clock += Duration::from_millis(1);
        memory.collect(*clock, Duration::MAX);
        is_done(*passed)
    };
    (0..10_000).find(step).expect("the wait ends")
}

#[test]
fn a_queue_opens_sooner_once_that_has_helped() {
    let (memory, mut clock) = (manager(), Instant::now());
    let rounds = [(); 4].map(|()| {
        let [held, mut large, mut small] = [(true, 4), (false, 13), (true, 1)]
            .map(|(is_buffer, parts)| Client::ask(memory.root(), is_buffer, parts));
        let waited = milliseconds_until(&memory, &mut clock, |_| small.is_served());
        drop((small, held));
        assert!(large.is_served());
        waited
    });
    assert_eq!(rounds, [1000, 32, 2, 2]);
}

#[test]
fn neither_retries_nor_tiny_releases_keep_a_queue_closed() {
    for retries in [false, true] {
        let memory = manager();
        let mut cache = Vec::from_iter((0..1000).map(|_| memory.try_reserve(10).unwrap()));
        let _held = memory.acquire(4 * PART).unwrap();
        let ask = || crate::in_line(memory.reserve(13 * PART as u64).priority(1));
        let (mut large, mut small) = (ask(), Client::ask(memory.root(), true, 1));
        let waited = milliseconds_until(&memory, &mut Instant::now(), |passed| {
            match passed % 300 {
                0 if retries => drop(std::mem::replace(&mut large, ask())),
                0 => drop(cache.pop()),
                _ => {}
            }
            small.is_served()
        });
        assert_eq!(waited, 1000);
    }
}

#[test]
fn a_try_passes_a_buffer_when_a_waiting_reservation_would() {
    for (holds_buffer, expected) in [(true, 0), (false, 1000)] {
        let memory = manager();
        let _held_and_large =
            [holds_buffer, true].map(|is_buffer| Client::ask(memory.root(), is_buffer, 10));
        assert_eq!(
            milliseconds_until(&memory, &mut Instant::now(), |_| memory.try_reserve(1024).is_ok()),
            expected
        );
    }
}

#[test]
fn a_future_that_is_not_polled_gives_up_its_buffer_until_it_is() {
    for is_polled_again in [false, true] {
        let memory = manager();
        let child = memory.budget("child").create().unwrap();
        let [held, mut prefetched, mut next] =
            [true, true, false].map(|is_buffer| Client::ask(&child, is_buffer, 10));
        drop(held);
        assert_eq!(milliseconds_until(&memory, &mut Instant::now(), |_| next.is_served()), 1000);
        assert!(!(is_polled_again && prefetched.is_served()));
        drop(next);
        assert!(!is_polled_again || prefetched.is_served());
        drop(prefetched);
        memory.trim();
        assert_eq!((child.used_bytes(), memory.stats().committed_bytes), (0, 0));
    }
}

#[tokio::test]
async fn the_background_collector_opens_the_queue() {
    let memory = MemoryManager::builder().budget_bytes(16 * PART as u64).build().unwrap();
    // Nothing is committed, so the collector has no other reason to run.
    let _held_and_large = [false, true].map(|is_buffer| Client::ask(memory.root(), is_buffer, 10));
    assert!(tokio::time::timeout(Duration::from_secs(120), memory.reserve(1)).await.is_ok());
}

#[tokio::test]
#[cfg_attr(miri, ignore = "Miri gets no thread for this")]
async fn the_queue_opens_for_a_program_that_waits_instead_of_collecting() {
    for has_collected in [false, true] {
        let memory = manager();
        let _held_and_large =
            [true, false].map(|is_buffer| Client::ask(memory.root(), is_buffer, 10));
        if has_collected {
            memory.collect(Instant::now(), Duration::MAX);
        }
        let small = memory.acquire_when_free(PART);
        assert!(tokio::time::timeout(Duration::from_secs(120), small).await.unwrap().is_ok());
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: if cfg!(miri) { 2 } else { 2000 },
        failure_persistence: None,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// One round ends what was held before, and the next one what has passed.
    #[test]
    fn clients_of_both_kinds_do_not_starve_a_large_request(
        wishes in prop::array::uniform6((0..3_usize, any::<bool>(), 1..=2_usize)),
        large in (0..3_usize, any::<bool>(), 8..=16_usize),
    ) {
        let memory = manager();
        let [a, b] = ["a", "b"].map(|name| memory.budget(name).create().unwrap());
        let ask = |(at, is_buffer, parts): (usize, _, _)| Client::ask([memory.root(), &a, &b][at], is_buffer, parts);
        let mut clients = wishes.map(ask);
        let mut large = ask(large);
        for index in (0..6).chain(0..6) {
            if clients[index].is_served() {
                clients[index].held = Poll::Pending;
                clients[index] = ask(wishes[index]);
            }
        }
        prop_assert!(large.is_served(), "it starves");
    }
}
