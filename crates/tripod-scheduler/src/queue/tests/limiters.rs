//! Limits by kind, by key and by rate.

use std::collections::VecDeque;

use super::*;

fn with_kind(tasks_max: u32, rate: Option<Rate>) -> (Bench, u32) {
    let mut bench = Bench::new(rules(99));
    let kind = bench.queue.add_kind();
    bench.queue.limit_kind(0, kind, tasks_max, rate);
    (bench, kind)
}

#[test]
fn no_more_of_a_kind_run_than_may_and_others_pass() {
    let (mut bench, kind) = with_kind(2, None);
    bench.check([
        (Submit("a", Normal.options().kind(kind)), ""),
        (Submit("b", Normal.options().kind(kind)), ""),
        (Submit("c", Normal.options().kind(kind)), ""),
        (Submit("d", Normal.options().kind(kind)), ""),
        (Submit("other", Normal.into()), ""),
        (Start(99), "a, b, other"),
        (Finish("b"), ""),
        (Start(99), "c"),
        (Cancel("a"), "stop a: cancelled"),
        (Start(99), ""),
        (Stopped("a"), ""),
        (Start(99), "d"),
    ]);
}

#[test]
fn who_waits_for_a_kind_keeps_its_order_by_priority_deadline_and_tenant() {
    let (mut bench, kind) = with_kind(1, None);
    let normal = || Normal.options().kind(kind);
    bench.check([
        (Submit("first", normal()), ""),
        (Start(99), "first"),
        (Submit("a1", normal().tenant("a")), ""),
        (Submit("a2", normal().tenant("a")), ""),
        (Submit("b", normal().tenant("b")), ""),
        (Submit("low", Low.options().kind(kind)), ""),
        (Submit("urgent", normal().tenant("c").deadline(5)), ""),
        (Submit("high", High.options().kind(kind)), ""),
    ]);
    let mut previous = "first";
    for next in ["high", "urgent", "a1", "b", "a2", "low"] {
        bench.check([(Finish(previous), ""), (Start(99), next)]);
        previous = next;
    }
}

#[test]
fn a_higher_priority_takes_the_room_that_a_lower_one_waits_in_line_for() {
    let mut bench = Bench::new(rules(1));
    let kind = bench.queue.add_kind();
    bench.queue.limit_kind(0, kind, 1, None);
    bench.check([
        (Submit("other", Normal.into()), ""),
        (Start(99), "other"),
        (Submit("low", Low.options().kind(kind)), ""),
        (Submit("low too", Low.options().kind(kind)), ""),
        (Submit("high", High.options().kind(kind)), ""),
        (Finish("other"), ""),
        (Start(99), "high"),
        (Finish("high"), ""),
        (Start(99), "low"),
        (Finish("low"), ""),
        (Start(99), "low too"),
    ]);
}

#[test]
fn a_flood_of_urgent_tasks_of_a_kind_does_not_starve_the_others_of_that_kind() {
    let mut bench = Bench::new(Rules { max_wait_ns: [100; Priority::COUNT], ..rules(99) });
    let kind = bench.queue.add_kind();
    bench.queue.limit_kind(0, kind, 1, None);
    bench.check([
        (Submit("first", High.options().kind(kind)), ""),
        (Start(99), "first"),
        (Submit("low", Low.options().kind(kind)), ""),
        (At(200), ""),
    ]);
    let mut previous = "first";
    for next in ["h1", "h2", "h3", "h4"] {
        bench.check([
            (Submit(next, High.options().kind(kind)), ""),
            (Finish(previous), ""),
            (Start(99), next),
        ]);
        previous = next;
    }
    bench.check([
        (Submit("h5", High.options().kind(kind)), ""),
        (Finish("h4"), ""),
        (Start(99), "low"),
    ]);
}

/// Whether a low-priority task starts while there is a constant flood of emergencies of one kind;
/// it has the same kind or none.
fn starts_in_a_flood(
    [permits, emergency_slots, kind_limit, flood]: [u32; 4],
    is_of_kind: bool,
) -> bool {
    let max_wait_ns = [100; Priority::COUNT];
    let mut queue = Queue::new(Rules { max_wait_ns, emergency_slots, ..rules(permits) });
    let kind = queue.add_kind();
    queue.limit_kind(0, kind, kind_limit, None);
    let options = |is_of_kind: bool| {
        is_of_kind.then(|| Box::new(ColdFields { kind: Some(kind), ..ColdFields::default() }))
    };
    let mut effects = Vec::new();
    let mut running = VecDeque::new();
    queue.submit(0, Low, Executor::Driver, options(is_of_kind), "low", &mut effects).unwrap();
    (0..200).map(|round| round * 10).any(|now| {
        while queue.waiting_at(Emergency) < flood as usize {
            let cold = options(true);
            queue.submit(now, Emergency, Executor::Driver, cold, "urgent", &mut effects).unwrap();
        }
        let mut starts = Vec::new();
        while let Some(top) = priority_queue::top(queue.startable(Executor::Driver)) {
            queue.dispatch(now, Executor::Driver, top, starts.len() + 1, &mut starts, &mut effects);
        }
        running.extend(starts.iter().map(|start| start.id));
        let ended = running.pop_front().expect("the flood never ends");
        queue.finish(now, ended, LifecycleEvent::Returned, &mut effects);
        starts.iter().any(|start| start.payload == "low")
    })
}

#[test]
fn a_flood_of_emergencies_of_a_kind_starves_nobody_whatever_the_limits() {
    let cases = (0..16).map(|bits: u32| [0, 1, 2, 3].map(|bit| bits >> bit & 1));
    for [permits, slots, limit, flood] in cases {
        let case = [permits + 1, slots, limit + 1, 2 * flood + 1];
        for is_of_kind in [false, true] {
            assert!(starts_in_a_flood(case, is_of_kind), "{case:?} {is_of_kind}");
        }
    }
}

#[test]
fn a_kind_without_room_for_any_is_paused_until_its_limit_is_set_anew() {
    let (mut bench, kind) = with_kind(0, None);
    bench.check([
        (Submit("a", Normal.options().kind(kind)), ""),
        (Submit("b", Normal.options().kind(kind)), ""),
        (Submit("c", Normal.options().kind(kind)), ""),
        (Start(99), ""),
    ]);
    bench.queue.limit_kind(0, kind, 2, None);
    bench.check([(Start(99), "a, b")]);
    bench.queue.limit_kind(0, kind, u32::MAX, None);
    bench.check([(Start(99), "c")]);
}

#[test]
fn tasks_of_a_kind_start_at_its_pace_and_after_a_pause_in_a_burst() {
    let (mut bench, kind) = with_kind(u32::MAX, Some(Rate { interval_ns: 100, burst: 2 }));
    for name in ["a", "b", "c", "d", "e", "f", "g"] {
        assert_eq!(bench.apply(Submit(name, Normal.options().kind(kind))), "");
    }
    bench.check([
        (Start(99), "a, b"),
        (At(99), ""),
        (Start(99), ""),
        (At(100), ""),
        (Start(99), "c"),
        (At(150), ""),
        (Start(99), ""),
        (At(450), ""),
        (Start(99), "d, e"),
        (At(549), ""),
        (Start(99), ""),
        (At(550), ""),
        (Start(99), "f"),
        (At(650), ""),
        (Start(99), "g"),
    ]);
    assert_eq!(bench.queue.next_tick_ns(), None, "nobody waits for the pace any more");
}

#[test]
fn a_pace_that_is_set_faster_counts_at_once() {
    let (mut bench, kind) = with_kind(u32::MAX, Some(Rate { interval_ns: 1_000_000, burst: 1 }));
    bench.check([
        (Submit("a", Normal.options().kind(kind)), ""),
        (Submit("b", Normal.options().kind(kind)), ""),
        (Submit("c", Normal.options().kind(kind)), ""),
        (Start(99), "a"),
    ]);
    bench.queue.limit_kind(10, kind, u32::MAX, Some(Rate { interval_ns: 10, burst: 1 }));
    bench.check([(At(10), ""), (Start(99), "b"), (At(20), ""), (Start(99), "c")]);
}

#[test]
fn tasks_with_the_same_key_run_one_after_the_other() {
    check(
        rules(99),
        [
            (Submit("a1", Normal.options().key("a", 1)), ""),
            (Submit("a2", Normal.options().key("a", 1)), ""),
            (Submit("b1", Normal.options().key("b", 1)), ""),
            (Submit("a3", Normal.options().key("a", 1)), ""),
            (Start(99), "a1, b1"),
            (Finish("a1"), ""),
            (Start(99), "a2"),
            (Finish("b1"), ""),
            (Finish("a2"), ""),
            (Start(99), "a3"),
        ],
    );
}

#[test]
fn a_key_has_a_rate_of_its_own_which_outlives_its_tasks() {
    let a = || Normal.options().key("a", 9).key_rate(10, 2);
    let b = || Normal.options().key("b", 9).key_rate(10, 2);
    check(
        rules(99),
        [
            (Submit("a1", a()), ""),
            (Submit("a2", a()), ""),
            (Submit("a3", a()), ""),
            (Submit("b1", b()), ""),
            (Start(99), "a1, a2, b1"),
            (At(9), ""),
            (Start(99), ""),
            (At(10), ""),
            (Start(99), "a3"),
            (Finish("a1"), ""),
            (Finish("a2"), ""),
            (Finish("a3"), ""),
            (Submit("a4", a()), ""),
            (Start(99), ""),
            (At(20), ""),
            (Start(99), "a4"),
            (Finish("a4"), ""),
            (Finish("b1"), ""),
            (At(40), ""),
        ],
    )
    .queue
    .assert_idle();
}

#[test]
fn a_faster_rate_of_a_key_counts_at_once_and_a_burst_alone_changes_none() {
    let slow = || Normal.options().key("a", 9).key_rate(1_000_000, 1);
    check(
        rules(99),
        [
            (Submit("a1", slow()), ""),
            (Submit("a2", slow()), ""),
            (Submit("a3", slow()), ""),
            (Start(99), "a1"),
            (At(5), ""),
            (Submit("a4", Normal.options().key("a", 9).key_rate(10, 1)), ""),
            (At(15), ""),
            (Start(99), "a2"),
            (Submit("a5", Normal.options().key("a", 9).key_rate(0, 5)), ""),
            (Start(99), ""),
            (At(25), ""),
            (Start(99), "a3"),
        ],
    );
}

#[test]
fn the_limit_of_a_key_that_is_named_last_holds() {
    check(
        rules(99),
        [
            (Submit("a1", Normal.options().key("a", 1)), ""),
            (Submit("a2", Normal.options().key("a", 1)), ""),
            (Start(99), "a1"),
            (Submit("a3", Normal.options().key("a", 2)), ""),
            (Start(99), "a2"),
            (Finish("a1"), ""),
            (Start(99), "a3"),
        ],
    );
}

#[test]
fn who_has_a_key_that_is_free_is_not_held_up_by_others_whose_kind_is_closed() {
    let (mut bench, paused) = with_kind(0, None);
    let open = bench.queue.add_kind();
    bench.check([
        (Submit("paused", Normal.options().key("a", 1).kind(paused)), ""),
        (Submit("paused too", Normal.options().key("a", 1).kind(paused)), ""),
        (Submit("open", Normal.options().key("a", 1).kind(open)), ""),
        (Submit("no kind", Normal.options().key("a", 1)), ""),
        (Start(99), "open"),
    ]);
    bench.queue.limit_kind(0, paused, 9, None);
    bench.check([
        (Start(99), ""),
        (Finish("open"), ""),
        (Start(99), "paused"),
        (Finish("paused"), ""),
        (Start(99), "paused too"),
        (Finish("paused too"), ""),
        (Start(99), "no kind"),
    ]);
}

#[test]
fn a_task_that_leaves_the_line_leaves_its_room_to_the_next() {
    check(
        rules(1),
        [
            (Submit("other", High.into()), ""),
            (Start(99), "other"),
            (Submit("a1", Normal.options().key("a", 1)), ""),
            (Submit("a2", Normal.options().key("a", 1)), ""),
            (Cancel("a1"), "a1 cancelled"),
            (Finish("other"), ""),
            (Start(99), "a2"),
        ],
    );
}
