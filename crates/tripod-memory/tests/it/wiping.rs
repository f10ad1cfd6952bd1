//! Budgets that wipe: no byte of theirs reaches the next user of the memory.

use std::assert_matches;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BufMut;
use tripod_memory::{Budget, BudgetError, Buffer, MemoryManager};

use crate::{collected_by_hand, is_filled_with};

const LEN: usize = 1500;
const CAPACITY: usize = 1536;
const SECRET: u8 = 7;

/// Fills the whole capacity, and hides most of it.
fn with_secret(mut buffer: Buffer) -> Buffer {
    buffer.clear();
    buffer.put_bytes(SECRET, buffer.capacity());
    buffer.truncate(1);
    buffer
}

/// Whether any idle buffer of the class has a byte that is not zero.
fn has_secret(memory: &MemoryManager) -> bool {
    let buffers = [(); 64].map(|()| memory.acquire_unwiped(CAPACITY).unwrap());
    buffers.iter().any(|buffer| !is_filled_with(buffer, 0))
}

type Way = fn(&MemoryManager, &Budget);

/// The ways by which a budget gets pooled memory and gives it back.
const WAYS: &[(&str, Way)] = &[
    ("buffers", |_, budget| {
        (0..3).for_each(|_| drop(with_secret(budget.acquire(LEN).unwrap())));
    }),
    ("a burst", |memory, budget| {
        // The thread's cache first gets the root's buffers, which nobody wipes.
        drop([(); 3].map(|()| memory.acquire(LEN).unwrap()));
        drop([(); 3].map(|()| with_secret(budget.acquire(LEN).unwrap())));
    }),
    ("another thread", |_, budget| {
        let buffer = with_secret(budget.acquire(LEN).unwrap());
        std::thread::spawn(move || drop(buffer)).join().unwrap();
    }),
    ("a reservation", |_, budget| {
        drop(with_secret(budget.try_reserve(4096).unwrap().acquire(LEN).unwrap()));
    }),
    ("a wait", |_, budget| {
        let all = budget.try_reserve(budget.limit_bytes()).unwrap();
        let mut request = std::pin::pin!(budget.acquire_when_free(LEN));
        let mut poll = || request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        drop(all);
        let Poll::Ready(buffer) = poll() else { panic!("there is room") };
        drop(with_secret(buffer.unwrap()));
    }),
    ("shared bytes", |_, budget| {
        drop(bytes::Bytes::from(with_secret(budget.acquire(LEN).unwrap())))
    }),
    ("a collection that moves", |_, budget| {
        let mut bytes = Vec::new_in(budget.allocator());
        bytes.resize(LEN, SECRET);
        bytes.reserve(4 * LEN);
    }),
];

#[test]
fn no_way_leaves_bytes_of_a_budget_that_wipes_or_is_below_one() {
    for (name, way) in WAYS {
        let builder = MemoryManager::builder().budget_bytes(1 << 20).ttl(Duration::MAX);
        let builder = builder.background_collection(false);
        for (all, above, own) in [
            (false, false, false),
            (false, false, true),
            (false, true, false),
            (true, false, false),
        ] {
            let memory = builder.clone().wipe_on_release(all).build().unwrap();
            let parent = memory.budget("tenants").wipe_on_release(above).create().unwrap();
            way(&memory, &parent.budget("a").wipe_on_release(own).create().unwrap());
            assert_eq!(has_secret(&memory), !(all || above || own), "{name}");
        }
        let memory = builder.wipe_on_release(true).build().unwrap();
        way(&memory, memory.root());
        assert!(!has_secret(&memory), "{name}, at the root");
    }
}

#[test]
fn a_buffer_with_its_own_mapping_leaves_nothing() {
    let builder = MemoryManager::builder().size_classes([64]);
    let memory = builder.wipe_on_release(true).build().unwrap();
    drop(with_secret(memory.budget("a").create().unwrap().acquire(LEN).unwrap()));
    assert!(!has_secret(&memory));
    assert_eq!(memory.budget("a").create().unwrap().used_bytes(), 0);
}

#[test]
fn a_budget_that_does_not_wipe_is_not_taken_for_one_that_does() {
    let memory = collected_by_hand(1 << 20);
    let create = |name, wipes| memory.budget(name).wipe_on_release(wipes).create();
    assert!(create("plain", false).is_ok() && create("wiping", true).is_ok());
    assert_matches!(create("plain", true), Err(BudgetError::NotWiping { .. }));
    drop(with_secret(create("wiping", false).unwrap().acquire(LEN).unwrap()));
    assert!(!has_secret(&memory));
}
