//! Tasks that await others, and lend them their permits.

use super::*;

#[test]
fn a_task_that_is_awaited_runs_with_the_permit_of_the_one_that_awaits_it() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("other", High.into()), ""),
            (Submit("child", Normal.into()), ""),
            (Await("parent", "child"), "start child"),
            (Start(9), ""),
            (Finish("child"), ""),
            (Start(9), ""),
            (Finish("parent"), ""),
            (Start(9), "other"),
            (Finish("other"), ""),
        ],
    )
    .queue
    .assert_idle();
}

#[test]
fn of_several_that_are_awaited_one_runs_after_the_other() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Await("parent", "a"), "start a"),
            (Await("parent", "b"), ""),
            (Start(9), ""),
            (Finish("a"), "start b"),
            (Finish("b"), ""),
            (Finish("parent"), ""),
        ],
    )
    .queue
    .assert_idle();
}

#[test]
fn a_borrower_lends_what_it_has_borrowed() {
    check(
        rules(1),
        [
            (Submit("a", Normal.into()), ""),
            (Start(9), "a"),
            (Submit("b", Normal.into()), ""),
            (Await("a", "b"), "start b"),
            (Submit("c", Normal.into()), ""),
            (Await("b", "c"), "start c"),
            (Submit("d", Normal.into()), ""),
            (Start(9), ""),
            (Finish("c"), ""),
            (Finish("b"), ""),
            (Start(9), ""),
            (Finish("a"), ""),
            (Start(9), "d"),
        ],
    );
}

#[test]
fn an_emergency_lends_its_reserved_slot_and_no_other_gets_it() {
    check(
        Rules { emergency_slots: 1, ..rules(1) },
        [
            (Submit("alarm", Emergency.into()), ""),
            (Start(9), "alarm"),
            (Submit("other", Normal.into()), ""),
            (Start(9), "other"),
            (Submit("low", Low.into()), ""),
            (Await("alarm", "low"), "start low"),
            (Submit("second alarm", Emergency.into()), ""),
            (Start(9), ""),
            (Finish("low"), ""),
            (Start(9), ""),
            (Finish("other"), ""),
            (Start(9), "second alarm"),
        ],
    );
}

#[test]
fn an_emergency_that_borrows_does_not_free_the_place_of_its_lender() {
    check(
        Rules { emergency_slots: 1, ..rules(1) },
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("alarm", Emergency.into()), ""),
            (Submit("other", Normal.into()), ""),
            (Await("parent", "alarm"), "start alarm"),
            (Start(9), ""),
            (Finish("alarm"), ""),
            (Start(9), ""),
            (Finish("parent"), ""),
            (Start(9), "other"),
        ],
    );
}

#[test]
fn a_kind_and_a_key_of_both_are_lent_too() {
    let mut bench = Bench::new(rules(9));
    let kind = bench.queue.add_kind();
    bench.queue.limit_kind(0, kind, 1, None);
    bench.check([
        (Submit("parent", Normal.options().kind(kind)), ""),
        (Start(9), "parent"),
        (Submit("other", Normal.options().kind(kind)), ""),
        (Submit("child", Normal.options().kind(kind)), ""),
        (Start(9), ""),
        (Await("parent", "child"), "start child"),
        (Finish("child"), ""),
        (Start(9), ""),
        (Finish("parent"), ""),
        (Start(9), "other"),
        (Finish("other"), ""),
        (Submit("parent", Normal.options().key("x", 1)), ""),
        (Start(9), "parent"),
        (Submit("child", Normal.options().key("x", 1)), ""),
        (Await("parent", "child"), "start child"),
        (Finish("parent"), ""),
        (Submit("next", Normal.options().key("x", 1)), ""),
        (Start(9), ""),
        (Finish("child"), ""),
        (Start(9), "next"),
        (Finish("next"), ""),
    ]);
    bench.queue.assert_idle();
}

#[test]
fn what_an_awaited_task_comes_after_runs_first() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("first", Normal.into()), ""),
            (Submit("second", Normal.options().after("first")), ""),
            (Await("parent", "second"), "start first"),
            (Finish("first"), "start second"),
            (Finish("second"), ""),
            (Finish("parent"), ""),
        ],
    )
    .queue
    .assert_idle();
}

#[test]
fn the_next_attempt_of_an_awaited_task_borrows_again() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("child", Normal.into()), ""),
            (Await("parent", "child"), "start child"),
            (Retry("child", 5), ""),
            (Submit("other", Normal.into()), ""),
            (Start(9), ""),
            (At(5), "start child"),
            (Start(9), ""),
        ],
    );
}

#[test]
fn a_task_whose_lender_has_ended_holds_the_permit_itself() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("child", Normal.into()), ""),
            (Await("parent", "child"), "start child"),
            (Leave("child"), ""),
            (Finish("parent"), ""),
            (Submit("other", Normal.into()), ""),
            (Start(9), ""),
            (Finish("child"), ""),
            (Start(9), "other"),
        ],
    );
}

#[test]
fn a_task_that_nobody_awaits_any_more_waits_for_its_turn() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Await("parent", "a"), "start a"),
            (Await("parent", "b"), ""),
            (Leave("b"), ""),
            (Finish("a"), ""),
            (Start(9), ""),
        ],
    );
}

#[test]
fn a_place_is_lent_to_a_task_of_another_executor_and_passed_on() {
    check(
        rules(1),
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("call", Normal.options().blocking()), ""),
            (Await("parent", "call"), "start call"),
            (Submit("grandchild", Normal.into()), ""),
            (Start(9), ""),
            (Await("call", "grandchild"), "start grandchild"),
        ],
    );
}

#[test]
fn a_lender_can_become_more_urgent() {
    check(
        Rules { emergency_slots: 1, ..rules(1) },
        [
            (Submit("parent", Normal.into()), ""),
            (Start(9), "parent"),
            (Submit("child", Normal.into()), ""),
            (Await("parent", "child"), "start child"),
            (Raise("parent", Emergency), "parent is emergency"),
            (Submit("other", Normal.into()), ""),
            (Start(9), ""),
            (Finish("child"), ""),
            (Start(9), "other"),
            (Finish("parent"), ""),
            (Finish("other"), ""),
        ],
    )
    .queue
    .assert_idle();
}

/// Two tasks that hold memory, each with a child that needs this many bytes and does not get them.
fn memory_waits(of_a: u64, of_b: u64) -> Bench {
    check(
        rules(9),
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Start(9), "a, b"),
            (Submit("child of a", Normal.options().memory(of_a)), ""),
            (Submit("child of b", Normal.options().memory(of_b)), ""),
            (Start(1), "child of a"),
            (Short("child of a"), ""),
            (Await("a", "child of a"), ""),
            (Start(1), "child of b"),
            (Short("child of b"), ""),
            (Await("b", "child of b"), ""),
        ],
    )
}

/// Resolves the waits if this much memory can be free, and returns the effects.
fn resolve(bench: &mut Bench, free_bytes: u64) -> Vec<String> {
    let mut effects = Vec::new();
    let (waiting, holders) = bench.queue.awaited_memory();
    assert_eq!(holders, ["a", "b"]);
    bench.queue.resolve_memory_waits(0, free_bytes, &waiting, &mut effects);
    effects.into_iter().map(|effect| bench.describe(effect)).collect()
}

#[test]
fn of_tasks_that_wait_for_each_others_memory_the_latest_ends() {
    let mut bench = memory_waits(40, 41);
    assert_eq!(resolve(&mut bench, 40), Vec::<String>::new(), "there will be enough");
    assert_eq!(resolve(&mut bench, 20), ["child of b expired for 41 bytes"]);
}

#[test]
fn a_task_that_has_enough_memory_goes_before_one_that_waits_for_it() {
    let mut bench = memory_waits(40, 10);
    assert_eq!(bench.queue.wanted_memory()[1], Some((bench.ids["child of a"], 40)));
    assert_eq!(resolve(&mut bench, 20), Vec::<String>::new());
    assert_eq!(bench.queue.wanted_memory()[1], Some((bench.ids["child of b"], 10)));
}

#[test]
fn a_child_that_lacks_a_thread_borrows_its_place_once_a_thread_is_free() {
    check(
        Rules { threads: [UNLIMITED, 1, 1], ..rules(2) },
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Start(9), "a, b"),
            (Submit("of a", Normal.options().blocking()), ""),
            (Submit("of b", Normal.options().blocking()), ""),
            (Await("a", "of a"), "start of a"),
            (Await("b", "of b"), ""),
            (Finish("of a"), "start of b"),
        ],
    );
}
