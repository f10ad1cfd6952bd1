//! Shortest first, as long as it pays off.

use proptest::prelude::*;

use super::*;

const SECOND: u64 = 1_000_000_000;

fn adaptive(permits: u32) -> Rules {
    Rules { discipline: Discipline::Adaptive, ..rules(permits) }
}

impl TaskOptions {
    fn takes(self, seconds: u64) -> Self {
        self.with(|cold| cold.expected_ns = Some(seconds * SECOND))
    }
}

#[test]
fn the_shortest_of_the_highest_priority_starts_first() {
    check(
        adaptive(1),
        [
            (Submit("first", Normal.options().takes(5)), ""),
            (Start(1), "first"),
            (Submit("long", Normal.options().takes(9)), ""),
            (Submit("short", Normal.options().takes(1)), ""),
            (Submit("as short", Normal.options().takes(1)), ""),
            (Submit("urgent", High.options().takes(99)), ""),
            (Finish("first"), ""),
            (Start(1), "urgent"),
            (Finish("urgent"), ""),
            (Start(1), "short"),
            (Finish("short"), ""),
            (Start(1), "as short"),
            (Finish("as short"), ""),
            (Start(1), "long"),
        ],
    );
}

#[test]
fn who_waits_twice_as_long_as_anybody_would_have_goes_first() {
    let mut bench = Bench::new(adaptive(1));
    // In order of arrival, every other task waits 10 s, so the average is 5 s.
    for round in 0..30 {
        bench.check([
            (At(20 * round * SECOND), ""),
            (Submit("x", Normal.options().takes(10)), ""),
            (Submit("y", Normal.options().takes(10)), ""),
            (Start(1), "x"),
            (At((20 * round + 10) * SECOND), ""),
            (Finish("x"), ""),
            (Start(1), "y"),
            (At((20 * round + 20) * SECOND), ""),
            (Finish("y"), ""),
        ]);
    }
    bench.check([
        (Submit("first", Normal.options().takes(9)), ""),
        (Start(1), "first"),
        (Submit("long", Normal.options().takes(60)), ""),
        (Submit("a", Normal.options().takes(1)), ""),
        (At(609 * SECOND), ""),
        (Finish("first"), ""),
        (Start(1), "a"),
        (At(611 * SECOND), ""),
        (Submit("b", Normal.options().takes(1)), ""),
        (Finish("a"), ""),
        (Start(1), "long"),
        (Cancel("b"), "b cancelled"),
        (Finish("long"), ""),
    ]);
    bench.queue.assert_idle();
}

#[test]
fn tenants_take_turns_with_their_shortest_tasks() {
    check(
        adaptive(1),
        [
            (Submit("first", Normal.into()), ""),
            (Start(1), "first"),
            (Submit("a long", Normal.options().tenant("a").takes(9)), ""),
            (Submit("a short", Normal.options().tenant("a").takes(1)), ""),
            (Submit("a middle", Normal.options().tenant("a").takes(3)), ""),
            (Submit("b", Normal.options().tenant("b").takes(99)), ""),
            (Finish("first"), ""),
            (Start(1), "a short"),
            (Finish("a short"), ""),
            (Start(1), "b"),
            (Finish("b"), ""),
            (Start(1), "a middle"),
        ],
    );
}

#[test]
fn in_fifo_order_priorities_do_not_count() {
    let fifo = Rules { discipline: Discipline::Fifo, max_wait_ns: [0; 5], ..rules(1) };
    check(
        fifo,
        [
            (Submit("low", Low.into()), ""),
            (At(1), ""),
            (Submit("high", High.into()), ""),
            (At(2), ""),
            (Submit("normal", Normal.into()), ""),
            (Start(1), "low"),
            (Finish("low"), ""),
            (Start(1), "high"),
            (Finish("high"), ""),
            (Start(1), "normal"),
        ],
    );
}

/// An event in the life of a task; numbers select one of the existing tasks.
#[derive(Clone, Debug)]
enum Step {
    Submit {
        priority: usize,
        expected_s: Option<u64>,
        tenant: Option<u8>,
        kind: bool,
        deadline: bool,
    },
    Start(usize),
    Finish(usize),
    Retry(usize),
    Short(usize),
    Cancel(usize),
    Raise(usize, usize),
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let submit = (
        0_usize..5,
        prop::option::of(0_u64..100),
        prop::option::weighted(0.3, 0_u8..3),
        prop::bool::weighted(0.3),
        prop::bool::weighted(0.2),
    );
    prop_oneof![
        4 => submit.prop_map(|(priority, expected_s, tenant, kind, deadline)| {
            Step::Submit { priority, expected_s, tenant, kind, deadline }
        }),
        3 => (1_usize..4).prop_map(Step::Start),
        3 => (0_usize..99).prop_map(Step::Finish),
        1 => (0_usize..99).prop_map(Step::Retry),
        1 => (0_usize..99).prop_map(Step::Short),
        1 => (0_usize..99).prop_map(Step::Cancel),
        1 => (0_usize..99, 0_usize..5).prop_map(|(task, priority)| Step::Raise(task, priority)),
        2 => (0_u64..60).prop_map(Step::Wait),
    ]
}

proptest! {
    /// Each task starts and ends once, and leaves no state behind.
    #[test]
    fn no_task_is_lost_or_started_twice(
        steps in prop::collection::vec(step(), 0..200),
        discipline in prop::sample::select(vec![Discipline::Adaptive, Discipline::Shadow, Discipline::Fifo]),
    ) {
        let mut queue = Queue::new(Rules { discipline, ..rules(2) });
        let kind = queue.add_kind();
        queue.limit_kind(0, kind, 1, None);
        let mut now = 0;
        let mut ids = Vec::new();
        let mut running = Vec::new();
        let mut effects = Vec::new();
        let mut ended = 0;
        for step in steps {
            match step {
                Step::Submit { priority, expected_s, tenant, kind: has_kind, deadline } => {
                    let mut cold = Box::<ColdFields>::default();
                    cold.expected_ns = expected_s.map(|expected_s| expected_s * SECOND);
                    cold.tenant = tenant.map(|tenant| tenant.to_string().into());
                    cold.kind = has_kind.then_some(kind);
                    cold.deadline_ns = if deadline { now + 30 * SECOND } else { NEVER };
                    let priority = Priority::ALL[priority];
                    let number = ids.len();
                    let id = queue.submit(now, priority, Executor::Driver, Some(cold), number, &mut effects);
                    ids.push(id.unwrap());
                }
                Step::Start(room) => {
                    for name in start(&mut queue, now, Executor::Driver, room, &mut effects) {
                        let number = name.parse::<usize>().unwrap();
                        prop_assert!(!running.contains(&number), "{number} was started twice");
                        running.push(number);
                    }
                }
                Step::Finish(choice) if !running.is_empty() => {
                    let number = running.swap_remove(choice % running.len());
                    queue.finish(now, ids[number], LifecycleEvent::Returned, &mut effects);
                    ended += 1;
                }
                Step::Retry(choice) if !running.is_empty() => {
                    let number = running[choice % running.len()];
                    if queue.retry(now, ids[number], now).is_some() {
                        running.retain(|other| *other != number);
                        queue.tick(now, &mut effects);
                    }
                }
                Step::Short(choice) if !running.is_empty() => {
                    let number = running[choice % running.len()];
                    if queue.return_for_memory(now, ids[number], &mut effects) {
                        running.retain(|other| *other != number);
                        prop_assert!(queue.got_memory(now, ids[number]));
                    }
                }
                Step::Cancel(choice) if !ids.is_empty() => {
                    queue.stop(now, ids[choice % ids.len()], LifecycleEvent::CancelRequested, &mut effects);
                }
                Step::Raise(choice, priority) if !ids.is_empty() => {
                    let id = ids[choice % ids.len()];
                    queue.raise(now, id, Priority::ALL[priority], &mut effects);
                }
                Step::Wait(seconds) => now += seconds * SECOND,
                _ => {}
            }
        }
        while queue.waiting() + running.len() > 0 {
            now += SECOND;
            queue.tick(now, &mut effects);
            let started = start(&mut queue, now, Executor::Driver, 9, &mut effects);
            running.extend(started.iter().map(|number| number.parse::<usize>().unwrap()));
            for number in running.drain(..) {
                queue.finish(now, ids[number], LifecycleEvent::Returned, &mut effects);
                ended += 1;
            }
        }
        let discarded = effects.iter().filter(|effect| matches!(effect, TaskEffect::Discard { .. })).count();
        prop_assert_eq!(ended + discarded, ids.len());
        queue.assert_idle();
    }
}
