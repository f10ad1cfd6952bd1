//! Tasks that depend on others, are cancelled with others, or are raised by them.

use super::*;

#[test]
fn a_task_starts_when_all_that_it_comes_after_have_succeeded() {
    check(
        rules(9),
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Submit("other", Normal.options().after("a").after("a")), ""),
            (Cancel("other"), "other cancelled"),
            (Submit("c", Normal.options().after("a").after("b").after("a")), ""),
            (Start(9), "a, b"),
            (Finish("b"), ""),
            (Start(9), ""),
            (Finish("a"), ""),
            (Start(9), "c"),
            (Submit("d", Normal.options().after("a")), ""),
            (Start(9), "d"),
        ],
    );
}

#[test]
fn a_failure_ends_all_that_come_after_it_but_those_that_run_anyway() {
    let anyway = |name| Normal.options().after(name).with(|cold| cold.runs_anyway = true);
    check(
        rules(9),
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.options().after("a")), ""),
            (Submit("c", Normal.options().after("b")), ""),
            (Submit("clean up", anyway("c")), ""),
            (Start(9), "a"),
            (Fail("a"), "b cancelled with a, c cancelled with b"),
            (Start(9), "clean up"),
            (Submit("too late", Normal.options().after("a")), "too late cancelled with a"),
            (Submit("anyway", anyway("a")), ""),
            (Start(9), "anyway"),
        ],
    );
}

#[test]
fn a_task_cannot_come_after_one_that_nobody_knows() {
    let mut bench = check(
        Rules { history_max: 0, ..rules(9) },
        [(Submit("a", Normal.into()), ""), (Start(9), "a"), (Finish("a"), "")],
    );
    let expected = format!("Unknown({:?})", bench.ids["a"]);
    assert_eq!(bench.apply(Submit("b", Normal.options().after("a"))), expected);
    assert_eq!(bench.queue.waiting(), 0);
}

#[test]
fn a_cancel_reaches_children_and_their_children_and_a_group_all_its_members() {
    let mut bench = check(rules(2), [(Submit("parent", Normal.into()), "")]);
    let of = |bench: &Bench, name: Name| {
        let family = CancelScope::Of(bench.ids[name]);
        Normal.options().with(|cold| cold.families.push(family))
    };
    let child = of(&bench, "parent");
    bench.check([(Submit("child", child), "")]);
    let grandchild = of(&bench, "child");
    bench.check([
        (Submit("grandchild", grandchild), ""),
        (Start(2), "parent, child"),
        (Cancel("parent"), "stop parent: cancelled, stop child: cancelled, grandchild cancelled"),
        (Stopped("parent"), ""),
        (Stopped("child"), ""),
    ]);
    let grouped = || Normal.options().with(|cold| cold.families.push(CancelScope::Group(7)));
    bench.check([
        (Submit("one", grouped()), ""),
        (Submit("two", grouped()), ""),
        (Submit("other", Normal.into()), ""),
        (Start(1), "one"),
        (CancelGroup(7), "2 told, stop one: cancelled, two cancelled"),
        (CancelGroup(7), "0 told"),
    ]);
}

#[test]
fn a_timeout_between_two_attempts_ends_the_children_as_well() {
    let mut bench = check(
        rules(9),
        [
            (Submit("parent", Normal.options().with(|cold| cold.end_ns = 50)), ""),
            (Start(1), "parent"),
        ],
    );
    let family = CancelScope::Of(bench.ids["parent"]);
    bench.check([
        (Submit("child", Normal.options().with(|cold| cold.families.push(family))), ""),
        (Retry("parent", 100), ""),
        (At(50), "parent timed_out, child cancelled"),
    ]);
}

#[test]
fn who_is_awaited_by_a_higher_priority_is_raised_with_all_that_hold_it_up() {
    check(
        rules(9),
        [
            (Submit("a", Low.into()), ""),
            (Submit("b", Normal.options().after("a")), ""),
            (Submit("c", Low.options().after("b")), ""),
            (Submit("other", High.into()), ""),
            (Raise("c", Critical), "c is critical, b is critical, a is critical"),
            (Start(9), "a, other"),
            (Raise("a", Emergency), "a is emergency"),
            (Finish("a"), ""),
            (Start(9), "b"),
            (Finish("b"), ""),
            (Start(9), "c"),
        ],
    );
}

#[test]
fn who_is_raised_while_a_key_holds_it_back_goes_first_there() {
    let key = |priority: Priority| priority.options().key("a", 1);
    check(
        rules(9),
        [
            (Submit("runs", key(Normal)), ""),
            (Submit("normal", key(Normal)), ""),
            (Submit("low", key(Low)), ""),
            (Start(9), "runs"),
            (Raise("low", High), "low is high"),
            (Finish("runs"), ""),
            (Start(9), "low"),
            (Finish("low"), ""),
            (Start(9), "normal"),
        ],
    );
}

/// The key's only permit belongs to a queued task, which waits for a permit of its executor.
#[test]
fn who_is_raised_above_the_one_that_its_key_let_go_starts_before_it() {
    let key = |priority: Priority| priority.options().key("a", 1);
    check(
        rules(1),
        [
            (Submit("other", High.into()), ""),
            (Start(9), "other"),
            (Submit("normal", key(Normal)), ""),
            (Submit("low", key(Low)), ""),
            (Raise("low", High), "low is high"),
            (Finish("other"), ""),
            (Start(9), "low"),
            (Finish("low"), ""),
            (Start(9), "normal"),
        ],
    );
}
