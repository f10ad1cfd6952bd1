//! Operations whose cost must not grow with the number of waiting tasks.

use super::*;

type Effects = Vec<TaskEffect<u32>>;

fn submit(queue: &mut Queue<u32>, options: TaskOptions, number: u32) -> TaskId {
    let mut effects = Vec::new();
    let id =
        queue.submit(0, options.priority, options.executor, options.cold, number, &mut effects);
    assert_eq!(effects, []);
    id.unwrap()
}

/// Starts tasks with one call, and returns them.
fn dispatch(queue: &mut Queue<u32>, priority: Priority, room: usize) -> Vec<u32> {
    let mut starts = Vec::new();
    let mut effects = Vec::new();
    queue.dispatch(0, Executor::Driver, priority, room, &mut starts, &mut effects);
    starts.iter().map(|start| start.payload).collect()
}

#[test]
fn an_emergency_starts_with_the_next_dispatch_before_a_million_overdue_tasks() {
    const TASKS: u32 = 1_000_000;
    let mut queue = Queue::new(Rules { max_wait_ns: [0; Priority::COUNT], ..rules(7) });
    for number in 0..TASKS {
        submit(&mut queue, Low.into(), number);
    }
    assert_eq!(dispatch(&mut queue, Low, 6), [0, 1, 2, 3, 4, 5]);
    submit(&mut queue, Emergency.into(), TASKS);
    assert_eq!(dispatch(&mut queue, Emergency, 1), [TASKS]);
}

#[test]
fn a_key_with_thousands_in_line_holds_nobody_else_up() {
    let mut queue = Queue::new(rules(u32::MAX));
    for number in 0..10_000 {
        submit(&mut queue, Normal.options().key("busy", 1), number);
    }
    submit(&mut queue, Normal.options().key("other", 1), 10_000);
    assert_eq!(queue.holds, 9_999);
    assert_eq!(dispatch(&mut queue, Normal, 64), [0, 10_000]);
    assert_eq!(queue.holds, 9_999, "nobody is moved who cannot start");
}

/// Both limiters repeatedly have and lose capacity; each time, only one task moves.
#[test]
fn thousands_with_a_kind_and_a_key_do_not_go_to_and_fro_between_the_two() {
    const TASKS: u32 = 5_000;
    let mut queue = Queue::new(rules(u32::MAX));
    let one = queue.add_kind();
    let two = queue.add_kind();
    queue.limit_kind(0, one, 1, None);
    for number in 0..TASKS {
        submit(&mut queue, Normal.options().key("a", 1).kind(one), 3 * number);
        submit(&mut queue, Normal.options().key("a", 1).kind(two), 3 * number + 1);
        submit(&mut queue, Normal.options().kind(one), 3 * number + 2);
    }
    let mut effects = Effects::new();
    let mut starts = Vec::new();
    let mut ended = 0;
    while queue.startable(Executor::Driver) != 0 {
        queue.dispatch(0, Executor::Driver, Normal, 64, &mut starts, &mut effects);
        assert!(starts.len() <= 2, "one of the kind, and one of the key");
        for start in starts.drain(..) {
            queue.finish(0, start.id, LifecycleEvent::Returned, &mut effects);
            ended += 1;
        }
    }
    assert_eq!(ended, 3 * TASKS);
    assert!(queue.holds < 10 * TASKS as usize, "{} moves", queue.holds);
}

#[test]
fn a_chain_of_a_hundred_thousand_ends_with_its_first() {
    const TASKS: u32 = 100_000;
    let mut queue = Queue::new(rules(1));
    let first = submit(&mut queue, Normal.into(), 0);
    let mut last = first;
    for number in 1..TASKS {
        last = submit(&mut queue, Normal.options().with(|cold| cold.after.push(last)), number);
    }
    let mut effects = Effects::new();
    queue.raise(0, last, High, &mut effects);
    assert_eq!(effects.drain(..).len(), TASKS as usize);
    queue.stop(0, first, LifecycleEvent::CancelRequested, &mut effects);
    assert_eq!((effects.len(), queue.waiting()), (TASKS as usize, 0));
}

#[test]
fn who_waits_for_a_long_task_and_is_cancelled_leaves_nothing_with_it() {
    let mut queue = Queue::new(Rules { history_max: 0, ..rules(1) });
    let long = submit(&mut queue, Normal.into(), 0);
    let patient = submit(&mut queue, Normal.options().with(|cold| cold.after.push(long)), 1);
    let mut effects = Effects::new();
    for number in 2..10_000 {
        let after = submit(&mut queue, Normal.options().with(|cold| cold.after.push(long)), number);
        queue.stop(0, after, LifecycleEvent::CancelRequested, &mut effects);
    }
    let cold = queue.slots[long.slot()].cold.as_deref().unwrap();
    assert!(cold.dependents.capacity() <= 64, "{}", cold.dependents.capacity());
    assert!(cold.dependents.contains(&patient));
}

#[test]
fn a_thousand_tenants_with_costly_tasks_take_turns_by_cost() {
    const TENANTS: u32 = 1_000;
    let mut queue = Queue::new(rules(u32::MAX));
    for number in 0..10 * TENANTS {
        let tenant = number % TENANTS;
        let cost = number % TENANTS + 1;
        let options = Normal.options().tenant(&tenant.to_string()).with(|cold| cold.cost = cost);
        submit(&mut queue, options, number);
    }
    let mut started = [0; TENANTS as usize];
    for number in dispatch(&mut queue, Normal, TENANTS as usize) {
        started[(number % TENANTS) as usize] += 1;
    }
    let spent = |tenant: usize| started[tenant] * (tenant + 1);
    let (least, most) = (20..300)
        .map(spent)
        .fold((usize::MAX, 0), |(least, most), spent| (least.min(spent), most.max(spent)));
    assert!(most - least <= 300, "some got {least} turns, others {most}");
}
