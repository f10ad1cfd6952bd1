//! Tasks that need memory, which the caller of the queue reserves.

use super::*;
use crate::queue::admission::OVERTAKES_MAX;

#[test]
fn who_finds_no_memory_gives_its_permit_back_and_waits() {
    let mut bench = check(
        rules(1),
        [
            (Submit("large", Normal.options().memory(100)), ""),
            (Submit("small", Normal.into()), ""),
            (Start(1), "large"),
            (Short("large"), ""),
            (Start(1), "small"),
            (Submit("other", Normal.into()), ""),
            (Granted("large"), ""),
            (Granted("large"), "no"),
            (Finish("small"), ""),
            (Start(1), "large"),
            (Finish("large"), ""),
            (Start(1), "other"),
        ],
    );
    let seen = bench.queue.see(0, bench.ids["large"]).unwrap();
    assert_eq!((seen.attempt, seen.state), (1, LifecycleState::Ended(LifecycleEnd::Succeeded)));
    assert!(bench.queue.take_memory_waiters_changed());
}

#[test]
fn a_start_says_what_it_needs_and_whether_others_wait_for_some() {
    let mut bench = check(
        rules(9),
        [
            (Submit("large", Normal.options().memory(100)), ""),
            (Submit("small", Normal.options().memory(7)), ""),
        ],
    );
    let start_one = |bench: &mut Bench| {
        let mut starts = Vec::new();
        let mut effects = Vec::new();
        bench.queue.dispatch(0, Executor::Driver, Normal, 1, &mut starts, &mut effects);
        (starts[0].payload, starts[0].memory_bytes, starts[0].may_overtake)
    };
    assert_eq!(start_one(&mut bench), ("large", 100, false));
    bench.check([(Short("large"), "")]);
    assert_eq!(bench.queue.wanted_memory()[1], Some((bench.ids["large"], 100)));
    assert_eq!(start_one(&mut bench), ("small", 7, true));
    bench.check([(Granted("large"), "")]);
    assert_eq!(start_one(&mut bench), ("large", 0, false), "it has its memory");
}

#[test]
fn a_large_task_is_passed_only_so_often() {
    let mut bench = check(
        rules(9),
        [
            (Submit("large", Normal.options().memory(100)), ""),
            (Start(1), "large"),
            (Short("large"), ""),
        ],
    );
    for _ in 0..OVERTAKES_MAX {
        bench.check([
            (Submit("small", Normal.options().memory(1)), ""),
            (Start(1), "small"),
            (Finish("small"), ""),
        ]);
    }
    bench.check([
        (Submit("late", Normal.options().memory(1)), ""),
        (Submit("needs none", Normal.into()), ""),
        (Submit("urgent", High.options().memory(1)), ""),
        (Start(9), "urgent, needs none"),
        (Granted("large"), ""),
        (Start(9), "large"),
    ]);
    let wanted = bench.queue.wanted_memory()[Normal.index()];
    assert_eq!(wanted, Some((bench.ids["late"], 1)), "it waits behind the large one");
}

#[test]
fn a_pass_that_came_to_nothing_does_not_count() {
    let mut bench = check(
        rules(9),
        [
            (Submit("large", Normal.options().memory(100)), ""),
            (Start(1), "large"),
            (Short("large"), ""),
        ],
    );
    for _ in 0..2 * OVERTAKES_MAX {
        bench.check([
            (Submit("small", Normal.options().memory(1)), ""),
            (Start(1), "small"),
            (Short("small"), ""),
            (Cancel("small"), "small cancelled"),
        ]);
    }
}

#[test]
fn memory_that_comes_after_a_cancel_is_refused_and_a_told_task_does_not_wait_for_it() {
    check(
        rules(9),
        [
            (Submit("a", Normal.options().memory(100)), ""),
            (Start(1), "a"),
            (Short("a"), ""),
            (Cancel("a"), "a cancelled"),
            (Granted("a"), "no"),
            (Submit("b", Normal.options().memory(100)), ""),
            (Start(1), "b"),
            (Cancel("b"), "stop b: cancelled"),
            (Short("b"), "no"),
            (Stopped("b"), ""),
        ],
    );
}

#[test]
fn who_waits_for_memory_leaves_its_key_to_others() {
    check(
        rules(9),
        [
            (Submit("large", Normal.options().memory(100).key("a", 1)), ""),
            (Submit("small", Normal.options().key("a", 1)), ""),
            (Start(9), "large"),
            (Short("large"), ""),
            (Start(9), "small"),
            (Granted("large"), ""),
            (Start(9), ""),
            (Finish("small"), ""),
            (Start(9), "large"),
        ],
    );
}
