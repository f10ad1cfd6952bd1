//! Code that holds memory while it waits for more gets past a request that needs that memory, and
//! does not starve it.

use std::assert_matches;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use proptest::prelude::*;
use tripod_memory::{AcquireError, Budget, MemoryManager};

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

#[tokio::test]
async fn a_producer_that_fills_the_budget_leaves_its_consumer_what_that_has_freed() {
    for (is_buffer, times) in [(false, 1), (false, 2), (true, 1), (true, 2)] {
        let (memory, (sender, mut blocks)) = (manager(), tokio::sync::mpsc::unbounded_channel());
        let scratch = memory.budget("scratch").create().unwrap();
        tokio::spawn(async move {
            for _ in 0..100 {
                sender.send(memory.acquire_when_free(PART).await.unwrap()).unwrap();
            }
        });
        while let Some(block) = blocks.recv().await {
            drop(block);
            for _ in 0..times {
                let mut client = Client::ask(&scratch, is_buffer, 1);
                assert!(client.is_served(), "the consumer waits");
                tokio::task::yield_now().await;
            }
        }
    }
}

#[test]
fn an_ordered_stream_over_two_budgets_keeps_room_for_its_first_buffer() {
    let memory = manager();
    let [images, texts] = ["images", "texts"].map(|name| memory.budget(name).create().unwrap());
    let held = Client::ask(&images, false, 8);
    let mut first = Client::ask(&images, true, 12);
    let mut later = [(); 5].map(|()| Client::ask(&texts, true, 4));
    drop(held);
    assert_eq!(later.each_mut().map(Client::is_served), [true, false, false, false, false]);
    assert!(first.is_served());
}

#[tokio::test]
#[cfg_attr(miri, ignore = "Miri gets no thread for this")]
async fn a_deadline_ends_a_standstill_and_names_who_holds_what() {
    let memory = MemoryManager::builder()
        .budget_bytes(1 << 20)
        .stall_timeout(Duration::from_millis(1))
        .build()
        .unwrap();
    let _held = memory.budget("cache").create().unwrap().try_reserve(600_000).unwrap();
    let error = memory.acquire_when_free(512 << 10).await.unwrap_err();
    assert_matches!(error, AcquireError::Stalled { .. });
    let holders = "of the 1048576 bytes of budget `root`, reservations hold 600000 and buffers 0; budget `cache` holds 600000";
    assert_eq!(error.to_string(), format!("the wait for 524288 bytes has stalled: {holders}"));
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
    #[ignore = "slow"]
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
