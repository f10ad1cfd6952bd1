//! No buffer shows the bytes of an earlier user, unless it was asked for as unwiped.

use std::task::{Context, Poll, Waker};

use tripod_memory::{Budget, Buffer};

use crate::{collected_by_hand, is_filled_with};

const SECRET: u8 = 0xEE;

type Way = fn(&Budget, usize) -> Buffer;

/// The ways to get a buffer of zeroes.
const WAYS: &[(&str, Way)] = &[
    ("at once", |budget, len| budget.acquire(len).unwrap()),
    ("when free", |budget, len| budget.acquire_when_free(len).wait().unwrap()),
    ("after a wait", |budget, len| {
        let all = budget.try_reserve(0).unwrap();
        all.grow(budget.limit_bytes());
        let mut request = std::pin::pin!(budget.acquire_when_free(len));
        let mut poll = || request.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        drop(all);
        let Poll::Ready(buffer) = poll() else { panic!("there is room") };
        buffer.unwrap()
    }),
    ("from a reservation", |budget, len| budget.try_reserve(0).unwrap().acquire(len).unwrap()),
];

#[test]
fn no_way_shows_the_bytes_of_an_earlier_user() {
    let memory = collected_by_hand(1 << 30);
    let child = memory.budget("child").limit_bytes(1 << 28).create().unwrap();
    for (name, way) in WAYS {
        for budget in [memory.root(), &child] {
            // Enough buffers to pass through the thread's cache, the depot and the arena.
            for (len, count) in [(1, 200), (100, 200), (4096, 200), (65_536, 20), (1_000_000, 3)] {
                for round in 0..3 {
                    let mut buffers = Vec::from_iter((0..count).map(|_| way(budget, len)));
                    for buffer in &mut buffers {
                        assert!(buffer.len() == len && is_filled_with(buffer, 0), "{name}: {len}");
                        buffer.fill(SECRET);
                    }
                    if round == 1 {
                        // Used pages go back to the system, and are committed again.
                        buffers.truncate(1);
                        memory.trim();
                    }
                }
            }
        }
    }
}

#[test]
fn a_used_slot_that_comes_back_during_a_commit_is_not_taken_for_fresh() {
    let memory = collected_by_hand(1 << 30);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for round in 0..300 {
                    let (_, way) = WAYS[if round % 2 == 0 { 0 } else { 3 }];
                    let mut buffer = way(&memory, 2 << 20);
                    assert_eq!(std::mem::replace(&mut buffer[0], SECRET), 0);
                    drop(buffer);
                    memory.trim();
                }
            });
        }
    });
}

#[test]
fn only_an_unwiped_buffer_keeps_earlier_bytes() {
    let memory = collected_by_hand(1 << 20);
    memory.acquire(4096).unwrap().fill(SECRET);
    assert!(memory.acquire_empty(4096).unwrap().is_empty());
    assert!(is_filled_with(&memory.acquire_unwiped(4096).unwrap(), SECRET));
    assert!(is_filled_with(&memory.acquire(4096).unwrap(), 0));
}

#[test]
#[cfg(all(target_os = "linux", not(miri)))]
fn fresh_pages_take_no_memory_until_they_are_touched() {
    let memory = collected_by_hand(1 << 30);
    // In a size class, and above the largest.
    for len in [32 << 20, 256 << 20] {
        for (name, way) in WAYS {
            let mut buffer = way(&memory, len);
            let start = std::ptr::NonNull::from_mut(&mut buffer[0]);
            let Some(resident_bytes) = tripod_os::memory::resident_bytes(start, len) else {
                return tripod_testing::skip("kernel support for counting resident pages");
            };
            assert!(resident_bytes <= 2 << 20, "{name}: {resident_bytes} of {len}");
            assert_eq!(std::mem::replace(&mut buffer[len / 2], SECRET), 0);
            drop(buffer);
            memory.trim();
        }
    }
}
