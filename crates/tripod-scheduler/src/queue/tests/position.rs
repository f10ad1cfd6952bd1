//! What the queue reports about waiting tasks.

use super::*;

/// Compares the reported position of each task with the actual order of starts.
fn check_positions(queue: &mut Queue<u32>, ids: &[TaskId]) {
    let mut starts = Vec::new();
    let mut effects = Vec::new();
    let said: Vec<u64> = ids
        .iter()
        .map(|id| {
            let position = queue.position(*id);
            position.above + position.before
        })
        .collect();
    let mut started = 0;
    while let Some(top) = priority_queue::top(queue.startable(Executor::Driver)) {
        queue.dispatch(0, Executor::Driver, top, 1, &mut starts, &mut effects);
        let start = starts.pop().expect("somebody could start");
        assert_eq!(said[start.payload as usize], started, "{start:?}");
        started += 1;
    }
}

#[test]
fn positions_are_exact_with_deadlines_and_without_and_after_cancels() {
    let mut queue = Queue::new(Rules { max_wait_ns: [5_000; Priority::COUNT], ..rules(u32::MAX) });
    let mut effects = Vec::new();
    let ids: Vec<TaskId> = (0..10_000_u32)
        .map(|number| {
            // Adjacent tasks have different options.
            let random = number.wrapping_mul(2_654_435_761) >> 16;
            let priority = if random % 3 == 0 { High } else { Normal };
            let cold = random.is_multiple_of(4).then(|| {
                let deadline_ns = u64::from(number + random % 7_000);
                Box::new(ColdFields { deadline_ns, ..ColdFields::default() })
            });
            let now = u64::from(number);
            queue.submit(now, priority, Executor::Driver, cold, number, &mut effects).unwrap()
        })
        .collect();
    for id in ids.iter().skip(1_000).step_by(7).take(500) {
        queue.stop(0, *id, LifecycleEvent::CancelRequested, &mut effects);
    }
    check_positions(&mut queue, &ids);
    assert_eq!(queue.waiting(), 0);
}

#[test]
fn a_task_says_what_it_waits_for() {
    let mut bench = Bench::new(rules(9));
    let [full, paced] = [(); 2].map(|()| bench.queue.add_kind());
    bench.queue.limit_kind(0, full, 1, None);
    bench.queue.limit_kind(0, paced, 9, Some(Rate { interval_ns: 100, burst: 1 }));
    bench.check([
        (Submit("runs", Normal.options().kind(full).key("a", 1)), ""),
        (Submit("paced", Normal.options().kind(paced)), ""),
        (Submit("large", Normal.options().memory(1)), ""),
        (Start(9), "runs, paced, large"),
        (Short("large"), ""),
        (Submit("kind", Normal.options().kind(full)), ""),
        (Submit("key", Normal.options().key("a", 1)), ""),
        (Submit("both", Normal.options().key("a", 1).kind(full)), ""),
        (Submit("rate", Normal.options().kind(paced)), ""),
        (Submit("rate and key", Normal.options().kind(paced).key("b", 1)), ""),
        (Submit("behind it", Normal.options().kind(paced).key("b", 1)), ""),
        (Submit("after", Normal.options().after("runs")), ""),
        (Submit("delayed", Normal.options().with(|cold| cold.run_at_ns = 9)), ""),
        (Submit("queued", Normal.into()), ""),
    ]);
    let waits_for = |name| bench.queue.see(0, bench.ids[name]).unwrap().waits_for;
    for (name, reason) in [
        ("large", Some(WaitReason::Memory)),
        ("kind", Some(WaitReason::Kind)),
        ("key", Some(WaitReason::Key)),
        ("both", Some(WaitReason::Key)),
        ("rate", Some(WaitReason::Rate)),
        ("rate and key", Some(WaitReason::Rate)),
        ("behind it", Some(WaitReason::Rate)),
        ("after", Some(WaitReason::Dependency)),
        ("delayed", Some(WaitReason::Delay)),
        ("queued", None),
        ("runs", None),
    ] {
        assert_eq!(waits_for(name), reason, "{name}");
    }
}

/// A query holds the lock, so it must not iterate over the queue.
#[test]
fn positions_among_a_million_are_exact() {
    const TASKS: u32 = 1_000_000;
    const WAIT_NS: u64 = 1 << 40;
    let mut queue = Queue::new(Rules { max_wait_ns: [WAIT_NS; Priority::COUNT], ..rules(1) });
    let mut effects = Vec::new();
    let mut submit = |number: u32, cold: Option<ColdFields>| {
        let now = u64::from(number);
        queue
            .submit(now, Normal, Executor::Driver, cold.map(Box::new), number, &mut effects)
            .unwrap()
    };
    let plain: Vec<TaskId> = (0..TASKS).map(|number| submit(number, None)).collect();
    let half = TASKS as usize / 2;
    let deadline_ns = WAIT_NS + u64::from(TASKS / 2);
    let dated = submit(TASKS, Some(ColdFields { deadline_ns, ..ColdFields::default() }));
    for (number, id) in plain.iter().enumerate().step_by(9_973) {
        let before = number + usize::from(number > half);
        assert_eq!(queue.position(*id).before, before as u64);
    }
    for _ in 0..1_000 {
        assert_eq!(queue.position(dated).before, half as u64 + 1);
    }
}
