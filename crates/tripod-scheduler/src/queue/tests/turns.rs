//! The choice of the next task.

use super::*;

/// Tasks of all priorities except `Emergency` are overdue after 100 ns.
fn impatient(permits: u32) -> Rules {
    Rules { max_wait_ns: [100, 100, 100, 100, 100], ..rules(permits) }
}

#[test]
fn a_higher_priority_starts_first_and_within_one_who_came_first() {
    check(
        rules(9),
        [
            (Submit("low", Low.into()), ""),
            (Submit("normal", Normal.into()), ""),
            (Submit("critical", Critical.into()), ""),
            (Submit("high", High.into()), ""),
            (Submit("high too", High.into()), ""),
            (Submit("emergency", Emergency.into()), ""),
            (Start(9), "emergency, critical, high, high too, normal, low"),
        ],
    );
}

#[test]
fn no_more_run_than_may_and_each_end_lets_one_start() {
    check(
        rules(2),
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Submit("c", Normal.into()), ""),
            (Submit("d", Normal.into()), ""),
            (Start(9), "a, b"),
            (Start(9), ""),
            (Fail("b"), ""),
            (Start(9), "c"),
            (Finish("a"), ""),
            (Finish("c"), ""),
            (Start(9), "d"),
        ],
    );
}

#[test]
fn a_pool_has_a_limit_of_its_own_within_the_concurrency() {
    check(
        Rules { threads: [UNLIMITED, 1, 1], ..rules(2) },
        [
            (Submit("polled", Normal.into()), ""),
            (Submit("blocking", Normal.options().blocking()), ""),
            (Submit("blocking too", High.options().blocking()), ""),
            (Start(9), "polled"),
            (StartBlocking(9), "blocking too"),
            (Finish("polled"), ""),
            (StartBlocking(9), ""),
            (Finish("blocking too"), ""),
            (StartBlocking(9), "blocking"),
        ],
    );
}

#[test]
fn an_emergency_has_a_slot_that_others_cannot_take() {
    check(
        Rules { emergency_slots: 1, ..rules(1) },
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Critical.into()), ""),
            (Start(9), "b"),
            (Submit("fire", Emergency.into()), ""),
            (Submit("flood", Emergency.into()), ""),
            (Start(9), "fire"),
            (Finish("b"), ""),
            (Start(9), "flood"),
            (Submit("later", Normal.into()), ""),
            (Start(9), ""),
            (Finish("fire"), ""),
            // The running emergency uses the reserved slot, so the others are free for normal
            // tasks.
            (Start(9), "a"),
            (Finish("flood"), ""),
            (Start(9), ""),
        ],
    );
}

#[test]
fn every_fifth_start_is_one_that_has_waited_too_long() {
    let mut bench = Bench::new(impatient(99));
    for name in ["l1", "l2", "l3"] {
        assert_eq!(bench.apply(Submit(name, Low.into())), "");
    }
    bench.check([(At(200), "")]);
    for name in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"] {
        assert_eq!(bench.apply(Submit(name, High.into())), "");
    }
    bench.check([(Start(99), "a, b, c, d, l1, e, f, g, h, l2, i, j, l3")]);
}

#[test]
fn nobody_is_overdue_before_the_time() {
    check(
        impatient(99),
        [
            (Submit("low", Low.into()), ""),
            (At(99), ""),
            (Submit("a", High.into()), ""),
            (Submit("b", High.into()), ""),
            (Submit("c", High.into()), ""),
            (Submit("d", High.into()), ""),
            (Submit("e", High.into()), ""),
            (Submit("f", High.into()), ""),
            (Start(5), "a, b, c, d, e"),
            (At(100), ""),
            (Start(5), "low, f"),
        ],
    );
}

/// With one free permit and a long overdue task, an emergency would otherwise wait until that task
/// ends.
#[test]
fn a_lone_emergency_goes_before_who_has_waited_too_long_and_a_flood_does_not() {
    let mut bench = Bench::new(impatient(99));
    for name in ["a", "b", "c", "d", "e", "f"] {
        assert_eq!(bench.apply(Submit(name, High.into())), "");
    }
    bench.check([(Start(5), "a, b, c, d, e"), (At(500), "")]);
    for name in ["e1", "e2", "e3", "e4", "e5", "e6"] {
        assert_eq!(bench.apply(Submit(name, Emergency.into())), "");
    }
    bench.check([(Start(99), "e1, e2, e3, e4, f, e5, e6")]);
}

#[test]
fn the_earliest_deadline_goes_first_and_who_has_none_is_due_after_its_longest_wait() {
    check(
        impatient(99),
        [
            (Submit("none", Normal.into()), ""),
            (At(1), ""),
            (Submit("at 300", Normal.options().deadline(300)), ""),
            (Submit("at 50", Normal.options().deadline(50)), ""),
            (Submit("at 20", Normal.options().deadline(20)), ""),
            (At(10), ""),
            (Submit("at 105", Normal.options().deadline(105)), ""),
            (Submit("past", Normal.options().deadline(3)), ""),
            (Submit("none too", Normal.into()), ""),
            (Start(99), "past, at 20, at 50, none, at 300, at 105, none too"),
        ],
    );
}

#[test]
fn a_stream_of_deadlines_does_not_starve_who_has_none() {
    let mut bench = Bench::new(impatient(1));
    bench.check([(Submit("patient", Normal.into()), "")]);
    for now in (0..).step_by(10) {
        let deadline = Normal.options().deadline(now + 20);
        bench.check([(At(now), ""), (Submit("urgent", deadline), "")]);
        let started = bench.apply(Start(1));
        if started == "patient" {
            assert_eq!(now, 80, "the first whose deadline is not before the longest wait");
            return;
        }
        bench.check([(Finish("urgent"), "")]);
    }
}

#[test]
fn a_stream_of_deadlines_that_have_passed_does_not_starve_who_has_none() {
    let mut bench = Bench::new(impatient(1));
    bench.check([(Submit("patient", Normal.into()), ""), (At(100), "")]);
    bench.check([
        (Submit("too late", Normal.options().deadline(0)), ""),
        (Submit("too late as well", Normal.options().deadline(0)), ""),
        (Start(1), "patient"),
    ]);
}

#[test]
fn tenants_take_turns_whatever_their_bursts() {
    check(
        rules(99),
        [
            (Submit("a1", Normal.options().tenant("a")), ""),
            (Submit("a2", Normal.options().tenant("a")), ""),
            (Submit("a3", Normal.options().tenant("a")), ""),
            (Submit("a4", Normal.options().tenant("a")), ""),
            (Submit("b1", Normal.options().tenant("b")), ""),
            (Submit("b2", Normal.options().tenant("b")), ""),
            (Submit("nobody's", Normal.into()), ""),
            (Start(4), "a1, b1, nobody's, a2"),
            (Submit("c1", Normal.options().tenant("c")), ""),
            (Start(9), "b2, a3, c1, a4"),
        ],
    );
}

#[test]
fn a_tenant_pays_for_costly_tasks_with_later_turns() {
    let costly = |cost| Normal.options().tenant("a").with(|cold| cold.cost = cost);
    let mut bench = Bench::new(rules(99));
    bench.check([(Submit("a1", costly(3)), ""), (Submit("a2", costly(2)), "")]);
    for name in ["b1", "b2", "b3", "b4", "b5", "b6"] {
        assert_eq!(bench.apply(Submit(name, Normal.options().tenant("b"))), "");
    }
    bench.check([(Start(99), "b1, b2, a1, b3, b4, a2, b5, b6")]);
}

#[test]
fn a_tenant_saves_nothing_up_while_it_has_nothing_to_do_or_by_cancelling() {
    let costly = Normal.options().tenant("a").with(|cold| cold.cost = 1_000);
    let mut bench = Bench::new(rules(99));
    bench.check([(Submit("costly", costly), "")]);
    for name in ["b1", "b2", "b3", "b4", "b5", "b6"] {
        assert_eq!(bench.apply(Submit(name, Normal.options().tenant("b"))), "");
    }
    bench.check([
        (Start(2), "b1, b2"),
        (Submit("a1", Normal.options().tenant("a")), ""),
        (Submit("a2", Normal.options().tenant("a")), ""),
        (Submit("a3", Normal.options().tenant("a")), ""),
        (Cancel("costly"), "costly cancelled"),
        (Start(99), "a1, b3, a2, b4, a3, b5, b6"),
    ]);
}

#[test]
fn a_raised_task_stands_where_its_age_puts_it() {
    check(
        rules(99),
        [
            (Submit("h1", High.into()), ""),
            (At(1), ""),
            (Submit("low", Low.into()), ""),
            (At(2), ""),
            (Submit("h2", High.into()), ""),
            (Submit("low too", Low.into()), ""),
            (Raise("low", High), "low is high"),
            (Raise("low", Normal), ""),
            (Start(99), "h1, low, h2, low too"),
            (Raise("low too", Critical), "low too is critical"),
        ],
    );
}

#[test]
fn an_overdue_task_gets_the_last_place_although_another_executor_has_more_urgent_tasks() {
    let mut bench = Bench::new(Rules { max_wait_ns: [10; Priority::COUNT], ..rules(1) });
    bench.check([(Submit("backup", Low.options().blocking()), ""), (At(100), "")]);
    for _ in 0..4 {
        bench.check([
            (Submit("page", High.into()), ""),
            (StartBlocking(9), ""),
            (Start(9), "page"),
            (Finish("page"), ""),
        ]);
    }
    bench.check([(Submit("page", High.into()), ""), (Start(9), ""), (StartBlocking(9), "backup")]);
}
