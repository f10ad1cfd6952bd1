use Verdict::{Kill, Overrun, Pause, Run};

use super::*;

const RUN: Verdict = Run { room_bytes: 0 };
const PAUSE: Verdict = Pause(Bound::Budget);
const OVERRUN: Verdict = Overrun(Bound::Budget);
const KILL: Verdict = Kill(Bound::Budget);

pub(super) fn cap(budget_bytes: u64) -> Pool {
    Pool { bound: Bound::Budget, scope: Scope::Run, budget_bytes, limit_bytes: budget_bytes }
}

pub(super) fn decide_in(
    pools: &[Pool],
    running: &[CommandFacts],
    waiting: &[CommandFacts],
) -> Decision {
    decide(&MemorySituation {
        pools,
        running,
        waiting,
        jobs: 8,
        processors: super::Processors::IGNORED,
        is_stalled: false,
    })
}

fn steady(used_bytes: u64, expected_bytes: u64, claim_bytes: u64) -> CommandFacts {
    let estimate = Estimate { expected_bytes, claim_bytes };
    CommandFacts {
        used_bytes,
        estimate,
        may_pause: true,
        may_be_killed: true,
        may_rerun: true,
        ..CommandFacts::default()
    }
}

fn growing(used_bytes: u64, expected_bytes: u64, claim_bytes: u64) -> CommandFacts {
    CommandFacts { is_growing: true, ..steady(used_bytes, expected_bytes, claim_bytes) }
}

/// A command that is growing beyond its claim.
fn outgrown(used_bytes: u64) -> CommandFacts {
    growing(used_bytes, 1, 1)
}

/// The verdicts, without the room of those that run.
fn verdicts(pool: Pool, running: &[CommandFacts]) -> Vec<Verdict> {
    let all = decide_in(&[pool], running, &[]).running.into_iter();
    all.map(|it| if matches!(it, Run { .. }) { RUN } else { it }).collect()
}

fn starts(running: &[CommandFacts], waiting: &[CommandFacts]) -> Vec<bool> {
    decide_in(&[cap(1000)], running, waiting).waiting.iter().map(Result::is_ok).collect()
}

#[test]
fn the_example_of_the_guide() {
    assert_eq!(starts(&[], &[steady(0, 300, 500); 4]), [true, true, true, false]);
    let three = |sizes: [u64; 3]| verdicts(cap(1000), &sizes.map(|used| growing(used, 300, 500)));
    assert_eq!(three([249, 249, 249]), [RUN; 3]);
    assert_eq!(three([250, 250, 250]), [RUN, PAUSE, PAUSE]);
    assert_eq!(verdicts(cap(1000), &[growing(250, 300, 500); 2]), [RUN; 2]);
}

#[test]
fn given_sizes_fill_the_budget_without_a_pause() {
    assert_eq!(starts(&[], &[steady(0, 500, 500); 3]), [true, true, false]);
    assert_eq!(verdicts(cap(1000), &[growing(499, 500, 500); 2]), [RUN; 2]);
}

#[test]
fn the_oldest_waits_for_a_steady_command_unless_that_may_never_end() {
    let beside = |activity, priority| {
        verdicts(
            cap(1000),
            &[outgrown(600), CommandFacts { activity, priority, ..steady(400, 400, 400) }],
        )
    };
    assert_eq!(beside(EndOutlook::Working, Priority::Low), [PAUSE, RUN]);
    assert_eq!(beside(EndOutlook::Idle, Priority::Normal), [PAUSE, RUN]);
    assert_eq!(beside(EndOutlook::Idle, Priority::Low), [OVERRUN, KILL]);
    assert_eq!(beside(EndOutlook::Lasting, Priority::Normal), [OVERRUN, KILL]);
}

#[test]
fn no_room_is_kept_for_an_idle_command() {
    let behind = |activity| {
        verdicts(cap(1000), &[CommandFacts { activity, ..steady(10, 800, 900) }, outgrown(300)])
    };
    assert_eq!([EndOutlook::Working, EndOutlook::Idle].map(behind), [[RUN, PAUSE], [RUN, RUN]]);
}

#[test]
fn room_is_kept_for_an_idle_command_of_unknown_size() {
    let behind = |has_guessed_claim| {
        let idle = CommandFacts { activity: EndOutlook::Idle, ..steady(10, 800, 900) };
        let resting = CommandFacts { has_guessed_claim, ..idle };
        verdicts(cap(1000), &[resting, outgrown(300)])
    };
    assert_eq!([true, false].map(behind), [[RUN, PAUSE], [RUN, RUN]]);
}

#[test]
fn the_victim_has_the_lowest_priority_then_no_promise_and_then_the_most_memory() {
    let [oldest, large, small] = [500, 400, 100].map(outgrown);
    assert_eq!(verdicts(cap(1000), &[oldest, large, small]), [OVERRUN, KILL, PAUSE]);
    let low = CommandFacts { priority: Priority::Low, ..small };
    assert_eq!(verdicts(cap(1000), &[oldest, large, low]), [OVERRUN, PAUSE, KILL]);
    let promised = CommandFacts { keeps_given_size: true, ..growing(400, 450, 450) };
    assert_eq!(verdicts(cap(1000), &[oldest, promised, small]), [OVERRUN, PAUSE, KILL]);
}

#[test]
fn a_command_that_cannot_run_again_is_killed_last() {
    let [oldest, large, small] = [500, 400, 100].map(outgrown);
    let once = |command| CommandFacts { may_rerun: false, ..command };
    assert_eq!(verdicts(cap(1000), &[oldest, once(large), small]), [OVERRUN, PAUSE, KILL]);
    let both_younger = [oldest, once(large), once(small)];
    assert_eq!(verdicts(cap(1000), &both_younger), [KILL, PAUSE, PAUSE]);
    let tiny = [outgrown(10), once(outgrown(590)), once(large)];
    assert_eq!(verdicts(cap(1000), &tiny)[..2], [OVERRUN, KILL], "that kill would not help");
    let all = [oldest, large, small].map(once);
    assert_eq!(verdicts(cap(1000), &all), [OVERRUN, KILL, PAUSE]);
    let machine = Pool { bound: Bound::Machine, ..cap(1000) };
    let both = [steady(600, 600, 600), once(steady(600, 600, 600))];
    assert_eq!(verdicts(machine, &both), [Kill(Bound::Machine), RUN]);
}

#[test]
fn a_budget_without_a_limit_kills_nothing() {
    let soft = Pool { limit_bytes: u64::MAX, ..cap(1000) };
    assert_eq!(verdicts(soft, &[2000, 400].map(outgrown)), [OVERRUN, PAUSE]);
}

#[test]
fn a_lone_command_is_killed_only_beyond_a_given_cap() {
    assert_eq!(
        [1000, 1001].map(|used| verdicts(cap(1000), &[outgrown(used)])),
        [[OVERRUN], [KILL]]
    );
    let machine = Pool { bound: Bound::Machine, ..cap(1000) };
    assert_eq!(verdicts(machine, &[outgrown(2000)]), [Overrun(Bound::Machine)]);
    assert_eq!(verdicts(machine, &[steady(600, 600, 600); 2]), [RUN, Kill(Bound::Machine)]);
}

#[test]
fn a_machine_that_runs_out_loses_the_lowest_priority_before_the_largest() {
    let machine = Pool { bound: Bound::Machine, ..cap(1000) };
    let low = CommandFacts { priority: Priority::Low, ..steady(100, 100, 100) };
    let running = [steady(300, 300, 300), steady(700, 700, 700), low];
    assert_eq!(verdicts(machine, &running), [RUN, RUN, Kill(Bound::Machine)]);
}

#[test]
fn of_two_callers_that_fill_the_machine_the_older_goes_on() {
    let shared = Pool {
        bound: Bound::Others,
        scope: Scope::Machine,
        budget_bytes: 1000,
        limit_bytes: u64::MAX,
    };
    for may_pause in [false, true] {
        let rival = CommandFacts { scope: Scope::Machine, may_pause, ..outgrown(500) };
        assert_eq!(verdicts(shared, &[outgrown(500), rival])[0], Overrun(Bound::Others));
        assert_eq!(verdicts(shared, &[rival, outgrown(500)])[1], Pause(Bound::Others));
    }
}

#[test]
fn later_commands_get_only_what_the_first_in_the_queue_can_do_without() {
    let command = |arrival, bytes| CommandFacts { arrival, ..steady(0, bytes, bytes) };
    let waiting = [command(2, 800), command(4, 150), command(5, 100), command(6, 1)];
    assert_eq!(starts(&[command(1, 300), command(3, 100)], &waiting), [false, false, true, false]);
}

#[test]
fn a_command_does_not_wait_for_a_service() {
    let service =
        CommandFacts { is_service: true, activity: EndOutlook::Lasting, ..steady(10, 900, 900) };
    assert_eq!(starts(&[service], &[steady(0, 500, 500); 2]), [true, false]);
}

#[test]
fn a_wanted_lock_or_a_time_limit_goes_first_and_is_paused_only_instead_of_a_kill() {
    for holds_wanted_lock in [true, false] {
        let has_deadline = !holds_wanted_lock;
        let holder =
            |used| CommandFacts { holds_wanted_lock, has_deadline, ..growing(used, 600, 600) };
        assert_eq!(verdicts(cap(1000), &[growing(450, 800, 800), holder(300)]), [PAUSE, RUN]);
        let full = [steady(400, 400, 400), holder(600)];
        assert_eq!(verdicts(Pool { limit_bytes: 1200, ..cap(1000) }, &full), [RUN, OVERRUN]);
        assert_eq!(verdicts(cap(1000), &full), [RUN, PAUSE]);
    }
}

#[test]
fn a_larger_command_goes_first_if_the_oldest_cannot_reach_its_guess() {
    let unknown = |used| CommandFacts { has_guessed_claim: true, ..growing(used, 750, 750) };
    assert_eq!(verdicts(cap(1000), &[unknown(200), unknown(260)]), [RUN, PAUSE]);
    assert_eq!(verdicts(cap(1000), &[unknown(250), unknown(500)]), [PAUSE, RUN]);
}

#[test]
fn a_container_that_dies_whole_spares_no_command_and_waits_for_none() {
    let container = Pool { bound: Bound::Container, budget_bytes: u64::MAX, ..cap(1000) };
    let kill = Kill(Bound::Container);
    assert_eq!([1000, 1001].map(|used| verdicts(container, &[outgrown(used)])), [[RUN], [kill]]);
    let ending = CommandFacts { activity: EndOutlook::Ending, ..steady(50, 50, 50) };
    assert_eq!(verdicts(container, &[outgrown(990), ending]), [RUN, RUN]);
    assert_eq!(verdicts(container, &[outgrown(1001), ending]), [kill, RUN]);
}

#[test]
fn whatever_changes_the_order_some_command_goes_on() {
    for seed in 0..5000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut running = [(); 4].map(|()| CommandFacts {
            has_guessed_claim: random.bool(),
            holds_wanted_lock: random.u8(..4) == 0,
            has_deadline: random.u8(..4) == 0,
            priority: if random.u8(..4) == 0 { Priority::High } else { Priority::Normal },
            ..growing(random.u64(1..500), random.u64(1..500), random.u64(500..1000))
        });
        running.sort_by_key(|it| Reverse(it.priority));
        assert_ne!(verdicts(cap(1000), &running), [PAUSE; 4], "seed {seed}");
    }
}

#[test]
fn going_first_does_not_make_the_oldest_the_victim() {
    let oldest = CommandFacts { has_guessed_claim: true, ..growing(300, 750, 750) };
    assert_eq!(verdicts(cap(1000), &[oldest, outgrown(700)]), [PAUSE, KILL]);
}

#[test]
fn the_larger_command_stays_first_when_the_size_of_both_is_learned() {
    use crate::estimates::{Features, Observation, Peak};
    use crate::rules::accounts::{Accounts, RunLimits, StartRequest};
    use std::time::Duration;

    let mut accounts = Accounts::default();
    for (number, mib) in [(1, 260), (2, 500)] {
        accounts.add(
            number,
            StartRequest { may_pause: true, follows_peaks: true, ..StartRequest::default() },
        );
        accounts[number].start(Duration::ZERO);
        accounts[number].observe(Observation::of_size(Duration::from_secs(1), mib << 20));
    }
    accounts.peaks.add(Peak { features: Features::default(), bytes: 740 << 20 });
    let pools = &[cap(1000 << 20)];
    let limits = RunLimits {
        pools,
        rivals: &[],
        jobs: 2,
        processors: super::Processors::IGNORED,
        is_stalled: false,
        unseen_bytes: 0,
    };
    let verdicts = accounts.decide(&limits).verdicts;
    assert_eq!([1, 2].map(|number| verdicts[&number] == PAUSE), [true, false]);
}

#[test]
fn no_task_waits_for_the_end_of_a_template() {
    use crate::estimates::Observation;
    use crate::rules::accounts::{Accounts, RunLimits, StartRequest};
    let may_begin = [false, true].map(|is_service| {
        let mut accounts = Accounts::default();
        accounts.add(1, StartRequest { is_service, ..StartRequest::default() });
        accounts[1].start(std::time::Duration::ZERO);
        accounts[1].observe(Observation { used_bytes: 600, ..Default::default() });
        let limits = RunLimits {
            pools: &[cap(1000)],
            rivals: &[],
            jobs: 2,
            processors: super::Processors::IGNORED,
            is_stalled: false,
            unseen_bytes: 0,
        };
        let task = CommandFacts { estimate: Estimate::exactly(450), ..CommandFacts::default() };
        accounts.may_begin(2, task, &limits)
    });
    assert_eq!(may_begin, [false, true]);
}

#[test]
fn the_younger_command_is_the_victim_whether_or_not_it_can_run_again() {
    use crate::estimates::Observation;
    use crate::rules::accounts::{Accounts, RunLimits, StartRequest};
    let victims = [false, true].map(|may_rerun| {
        let mut accounts = Accounts::default();
        for number in [1, 2] {
            accounts.add(number, StartRequest { may_rerun, ..StartRequest::default() });
            accounts[number].start(std::time::Duration::ZERO);
            accounts[number].observe(Observation { used_bytes: 600, ..Default::default() });
        }
        let pools = &[Pool { bound: Bound::Machine, ..cap(1000) }];
        let limits = RunLimits {
            pools,
            rivals: &[],
            jobs: 2,
            processors: super::Processors::IGNORED,
            is_stalled: false,
            unseen_bytes: 0,
        };
        accounts.decide(&limits).verdicts.into_values().position(|it| matches!(it, Kill(_)))
    });
    assert_eq!(victims, [Some(1); 2]);
}
