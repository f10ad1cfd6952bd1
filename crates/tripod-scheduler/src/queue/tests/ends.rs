//! Cancellations, time limits, retries, full queues, shutdowns, and remembered tasks.

use super::*;

#[test]
fn a_cancel_ends_who_waits_and_tells_who_runs_once() {
    check(
        rules(1),
        [
            (Submit("runs", Normal.into()), ""),
            (Submit("waits", Normal.into()), ""),
            (Start(9), "runs"),
            (Cancel("waits"), "waits cancelled"),
            (Cancel("waits"), "no"),
            (Cancel("runs"), "stop runs: cancelled"),
            (Cancel("runs"), "no"),
            (Stopped("runs"), ""),
            (Cancel("runs"), "no"),
            (Start(9), ""),
        ],
    );
}

#[test]
fn a_timeout_tells_a_task_to_stop_and_the_end_of_its_grace_ends_it() {
    let bench = check(
        rules(1),
        [
            (Submit("a", Normal.into()), ""),
            (Start(9), "a"),
            (LimitRun("a", 100), ""),
            (At(99), ""),
            (At(100), "stop a: timed_out"),
            (LimitRun("a", 150), ""),
            (Cancel("a"), "no"),
            (At(149), ""),
            (At(150), "abort a"),
            (At(900), ""),
            (Stopped("a"), ""),
        ],
    );
    assert_eq!(
        bench.queue.see(900, bench.ids["a"]).unwrap().state,
        LifecycleState::Ended(LifecycleEnd::TimedOut)
    );
}

#[test]
fn a_total_timeout_counts_wherever_the_task_is() {
    let limited = |end_ns| Normal.options().with(|cold| cold.end_ns = end_ns);
    check(
        rules(1),
        [
            (Submit("runs", limited(100)), ""),
            (Submit("waits", limited(50)), ""),
            (Submit("delayed", limited(60).with(|cold| cold.run_at_ns = 1_000)), ""),
            (Start(9), "runs"),
            (LimitRun("runs", 500), ""),
            (At(49), ""),
            (At(50), "waits timed_out"),
            (At(60), "delayed timed_out"),
            (Retry("runs", 200), ""),
            (At(99), ""),
            (At(100), "runs timed_out"),
        ],
    );
}

#[test]
fn who_has_not_started_in_time_expires_even_if_its_timer_is_late() {
    let useful = |until| Normal.options().with(|cold| cold.expires_ns = until);
    let mut bench = check(
        rules(1),
        [
            (Submit("in time", useful(100)), ""),
            (Submit("late", useful(100)), ""),
            (Submit("later", useful(150)), ""),
            (Submit("patient", Normal.into()), ""),
            (Start(9), "in time"),
            (At(100), "late expired"),
            (Finish("in time"), ""),
        ],
    );
    bench.now = 150;
    bench.check([(Start(9), "patient, later expired")]);
}

#[test]
fn a_delayed_task_waits_for_its_time_and_then_for_its_turn() {
    let delayed = |run_at_ns| High.options().with(|cold| cold.run_at_ns = run_at_ns);
    check(
        rules(1),
        [
            (Submit("later", delayed(100)), ""),
            (Submit("now", Normal.into()), ""),
            (Submit("past", delayed(0)), ""),
            (Start(9), "past"),
            (At(100), ""),
            (Finish("past"), ""),
            (Start(9), "later"),
        ],
    );
}

#[test]
fn a_failed_attempt_gives_its_permit_back_and_the_next_waits_for_its_time() {
    let bench = check(
        rules(1),
        [
            (Submit("a", Normal.options().key("a", 1)), ""),
            (Submit("b", Normal.options().key("a", 1)), ""),
            (Start(9), "a"),
            (Retry("a", 100), ""),
            (Start(9), "b"),
            (At(100), ""),
            (Start(9), ""),
            (Finish("b"), ""),
            (Start(9), "a"),
            (Cancel("a"), "stop a: cancelled"),
            (Retry("a", 300), "no"),
            (Stopped("a"), ""),
        ],
    );
    assert_eq!(bench.queue.see(100, bench.ids["a"]).unwrap().attempt, 2);
}

#[test]
fn a_full_queue_refuses_and_running_tasks_do_not_count() {
    check(
        Rules { waiting_max: 2, ..rules(1) },
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Submit("c", Emergency.into()), "Full"),
            (Start(9), "a"),
            (Submit("c", Emergency.into()), ""),
            (Submit("d", Normal.into()), "Full"),
        ],
    );
}

#[test]
fn a_full_queue_that_drops_the_oldest_takes_it_from_the_lowest_priority() {
    let key = || Low.options().key("a", 1);
    check(
        Rules { waiting_max: 3, drops_oldest: true, ..rules(9) },
        [
            (Submit("runs", key()), ""),
            (Start(9), "runs"),
            (Submit("held back", key()), ""),
            (At(1), ""),
            (Submit("high", High.into()), ""),
            (Submit("normal", Normal.into()), ""),
            (Submit("new", Normal.into()), "held back expired"),
            (Submit("newer", Low.into()), "Full"),
            (At(2), ""),
            (Submit("newer", High.into()), "normal expired"),
            (Submit("newest", High.into()), "new expired"),
            (Submit("last", High.into()), "high expired"),
            (Start(9), "newer, newest, last"),
        ],
    );
}

#[test]
fn who_comes_after_the_task_that_makes_room_for_it_ends_with_it() {
    for history_max in [0, 9] {
        check(
            Rules { waiting_max: 1, drops_oldest: true, history_max, ..rules(9) },
            [
                (Submit("old", Normal.into()), ""),
                (
                    Submit("new", Normal.options().after("old")),
                    "old expired, new cancelled with old",
                ),
            ],
        );
    }
}

#[test]
fn a_shutdown_that_finishes_runs_everything() {
    let bench = check(
        rules(1),
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.options().with(|cold| cold.run_at_ns = 50)), ""),
            (Start(9), "a"),
            (Close(Drain::Finish), ""),
            (Retry("a", 100), ""),
            (At(50), ""),
            (Start(9), "b"),
            (Finish("b"), ""),
            (At(100), ""),
            (Start(9), "a"),
            (Finish("a"), ""),
        ],
    );
    assert!(bench.queue.is_drained());
}

#[test]
fn a_shutdown_that_finishes_what_runs_ends_what_waits_and_a_second_one_changes_nothing() {
    let bench = check(
        rules(1),
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Submit("c", Normal.options().after("a")), ""),
            (Start(9), "a"),
            (Close(Drain::FinishRunning), "b cancelled, c cancelled"),
            (Retry("a", 100), ""),
            (Close(Drain::FinishRunning), ""),
            (Close(Drain::Finish), ""),
            (At(100), ""),
            (Start(9), "a"),
            (Close(Drain::Now), "stop a: cancelled"),
            (Close(Drain::Now), ""),
            (Stopped("a"), ""),
        ],
    );
    assert!(bench.queue.is_drained());
}

#[test]
fn a_retry_waits_for_memory_during_a_shutdown_that_finishes_what_runs() {
    let bench = check(
        rules(2),
        [
            (Submit("retried", Normal.options().memory(1)), ""),
            (Start(9), "retried"),
            (Submit("new", Normal.options().memory(1)), ""),
            (Start(9), "new"),
            (Close(Drain::FinishRunning), ""),
            (Short("new"), "new cancelled"),
            (Retry("retried", 100), ""),
            (At(100), ""),
            (Start(9), "retried"),
            (Short("retried"), ""),
            (Granted("retried"), ""),
            (Start(9), "retried"),
            (Finish("retried"), ""),
        ],
    );
    assert!(bench.queue.is_drained());
}

#[test]
fn ended_tasks_are_remembered_by_number_and_age() {
    let rules = Rules { history_max: 2, history_ns: 100, ..rules(9) };
    let mut bench = check(
        rules,
        [
            (Submit("a", Normal.into()), ""),
            (Submit("b", Normal.into()), ""),
            (Submit("c", Normal.into()), ""),
            (Submit("d", Normal.into()), ""),
            (Start(9), "a, b, c, d"),
            (Finish("a"), ""),
            (Finish("b"), ""),
            (Finish("c"), ""),
        ],
    );
    let seen = |bench: &Bench, now| {
        let is_seen = |name| bench.queue.see(now, bench.ids[name]).is_some();
        ["a", "b", "c", "d"].map(is_seen)
    };
    assert_eq!(seen(&bench, 0), [false, true, true, true], "only two that ended");
    assert_eq!(seen(&bench, 101), [false, false, false, true], "too long ago");
    bench.check([(At(101), ""), (Finish("d"), "")]);
    let mut found = Vec::new();
    assert_eq!(bench.queue.search(101, 0, u32::MAX, &Search::default(), &mut found), None);
    assert_eq!(found.len(), 1);
}
