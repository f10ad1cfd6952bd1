//! A small buffer passes the buffers of its own line that nobody polls, if it leaves room for them.

use tripod_memory::watch::QueueOf;
use tripod_memory::{Budget, MemoryManager};

use crate::lines::{Client, PART};

/// A manager of 16 parts, for which no time passes.
fn manager() -> MemoryManager {
    let memory = crate::lines::manager();
    QueueOf(memory.root()).leave_to_collections();
    memory
}

/// Asks for a buffer, and polls only that future, for as long as it is woken.
fn get(budget: &Budget, parts: usize) -> Option<Client> {
    let mut client = Client::ask(budget, true, parts);
    while client.can_go_on() {
        if client.is_served() {
            return Some(client);
        }
    }
    None
}

#[test]
fn the_body_of_a_loop_does_not_wait_behind_its_prefetch() {
    let memory = manager();
    let child = memory.budget("child").limit_bytes(15 * PART as u64).create().unwrap();
    for (budget, ahead) in [(memory.root(), 4), (&child, 4), (memory.root(), 40)] {
        let mut stream = Vec::from_iter((0..ahead).map(|_| Client::ask(budget, true, 6)));
        for _ in 0..4 {
            stream.iter_mut().for_each(|part| _ = part.is_served());
            assert!(stream[0].is_served());
            assert!((0..20).all(|round| get(budget, 1 + round % 2).is_some()));
            stream.remove(0);
            assert!(get(budget, 1).is_some());
            stream.push(Client::ask(budget, true, 6));
        }
    }
}

#[test]
fn the_buffers_that_pass_leave_room_together() {
    let memory = manager();
    let [held, mut large] = [6, 13].map(|parts| Client::ask(memory.root(), true, parts));
    let small = [2, 1, 1].map(|parts| get(memory.root(), parts));
    assert_eq!(small.each_ref().map(Option::is_some), [true, true, false]);
    drop(held);
    assert!(large.is_served());
}

/// Beside the cache, the first buffer of the stream would never fit if the second one had passed.
#[test]
fn buffers_that_are_polled_keep_their_order() {
    let memory = manager();
    let [_cache, held] = [6, 3].map(|parts| Client::ask(memory.root(), true, parts));
    let mut stream = [8, 5].map(|parts| Client::ask(memory.root(), true, parts));
    while stream.iter().any(Client::can_go_on) {
        assert_eq!(stream.each_mut().map(Client::is_served), [false; 2]);
    }
    drop(held);
    assert!(stream[0].is_served());
}
