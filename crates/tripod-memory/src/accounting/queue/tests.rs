use super::model::{A, AA, B, TICKS_PER_TURN, World, request, supply};
use super::*;

impl World {
    #[track_caller]
    fn waits(&mut self, node: NodeId, bytes: u64, priority: u8) -> Ticket {
        let ticket = self.ask(MemoryRequest::reservation(node, bytes), priority);
        assert!(!self.poll(ticket), "it was granted");
        ticket
    }

    #[track_caller]
    fn holds(&mut self, node: NodeId, bytes: u64) {
        let ticket = self.ask(MemoryRequest::reservation(node, bytes), 0);
        assert!(self.poll(ticket), "it waits");
    }

    fn frees(&mut self, node: NodeId, bytes: u64) {
        self.release(MemoryRequest::reservation(node, bytes));
    }

    fn lets_pass(&mut self, new: MemoryRequest) -> bool {
        self.queue.obstacle(new, true, supply(&self.ledger)).is_none()
    }

    /// For each of the next seconds: `O` if the queue is open, `s` if it is strict, and otherwise
    /// `u`.
    fn turns(&mut self, seconds: usize) -> String {
        let second = |_| {
            (0..TICKS_PER_TURN).for_each(|_| self.tick());
            match [30, 1].map(|bytes| self.lets_pass(request(ROOT, true, bytes))) {
                [true, _] => 'O',
                [_, true] => 'u',
                _ => 's',
            }
        };
        (0..seconds).map(second).collect()
    }
}

#[test]
fn a_child_that_is_full_stops_no_sibling_even_when_the_root_is_short_too() {
    let mut world = World::new();
    world.holds(A, 60);
    world.holds(B, 30);
    let first = world.waits(A, 20, 0);
    world.holds(B, 10);
    world.frees(A, 20);
    assert!(world.poll(first));
}

#[test]
fn a_waiter_whose_child_has_room_again_closes_the_root() {
    let mut world = World::new();
    world.holds(A, 50);
    world.holds(ROOT, 50);
    let large = world.waits(A, 40, 0);
    world.frees(A, 30);
    let small = world.waits(B, 10, 0);
    assert_eq!(world.plan.shortages, [(ROOT, 10)].into());
    world.frees(A, 10);
    assert_eq!([large, small].map(|it| world.poll(it)), [true, false]);
}

#[test]
fn a_higher_priority_goes_first() {
    let mut world = World::new();
    world.holds(A, 40);
    let [low, high, highest, low_too] = [0, 1, 255, 0].map(|priority| world.waits(A, 30, priority));
    world.waits(AA, 1, 0);
    world.frees(A, 10);
    assert_eq!([highest, high].map(|it| world.poll(it)), [true, false]);
    world.frees(A, 60);
    assert_eq!([high, low, low_too].map(|it| world.poll(it)), [true, true, false]);
}

#[test]
fn a_newcomer_that_waits_at_a_child_can_let_the_siblings_on() {
    let mut world = World::new();
    world.holds(ROOT, 65);
    world.holds(A, 10);
    let stopped_by_root = world.waits(A, 50, 0);
    let sibling = world.waits(B, 10, 0);
    world.waits(A, 60, 1);
    assert_eq!([stopped_by_root, sibling].map(|it| world.poll(it)), [false, true]);
}

#[test]
fn another_line_passes_if_it_leaves_room_for_each_earlier_request() {
    let mut world = World::new();
    world.holds(ROOT, 50);
    world.waits(ROOT, 60, 0);
    assert_eq!([40, 41].map(|bytes| world.lets_pass(request(B, true, bytes))), [true, false]);
    world.waits(ROOT, 90, 0);
    assert_eq!([10, 11].map(|bytes| world.lets_pass(request(B, true, bytes))), [true, false]);
    assert!(!world.lets_pass(request(B, false, 1)));
}

/// A reservation of 60 waits for 20 bytes of buffers, and so many reserved ones.
fn behind(reserved_bytes: u64) -> (World, Ticket) {
    let mut world = World::new();
    world.ask(request(ROOT, true, 20), 0);
    world.holds(ROOT, reserved_bytes);
    let first = world.waits(ROOT, 60, 0);
    (world, first)
}

#[test]
fn the_queue_is_open_and_strict_in_turn_but_strict_only_if_that_can_help() {
    assert_eq!(behind(40).0.turns(18), "usOOssssOOOOOOOOss");
    assert_eq!(behind(41).0.turns(9), "uuOOuuuuO");
}

#[test]
fn a_queue_that_has_moved_while_open_stays_open_until_it_has_been_empty_for_a_second() {
    for (pause, expected) in [(0, "OsOOs"), (2, "usOOs")] {
        let (mut world, _) = behind(40);
        world.turns(3);
        world.frees(ROOT, 40);
        world.turns(pause);
        world.frees(ROOT, 20);
        world.waits(ROOT, 60, 0);
        assert_eq!(world.turns(5), expected);
    }
}

#[test]
fn a_request_that_is_repeated_after_a_timeout_gets_its_turns() {
    let (mut world, mut first) = behind(40);
    let mut repeated = || {
        world.queue.remove(first);
        first = world.waits(ROOT, 60, 0);
        world.turns(1)
    };
    assert_eq!([(); 5].map(|()| repeated()).concat(), "usOOs");
}
