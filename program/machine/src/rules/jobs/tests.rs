use proptest::prelude::*;

use super::simulator::{Build, Job, MIB, random_jobs};
use super::*;

/// A job that grows by 1 MiB in each tick.
fn compiler(mib: u64) -> Job {
    Job { program: 1, sizes: (0..=mib).map(|it| it * MIB).collect(), after: Vec::new() }
}

fn build(jobs: &[Job], capacity_mib: u64) -> Build<'_> {
    Build { jobs, slots: 32, processors: 32, capacity_bytes: capacity_mib * MIB, may_rerun: false }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(88), ..ProptestConfig::default() })]

    #[test]
    fn a_build_finishes_in_twice_its_largest_job(sizes in prop::collection::vec(8..=400_u64, 1..24)) {
        let (jobs, mut rule) = (Vec::from_iter(sizes.into_iter().map(compiler)), JobAccounts::default());
        for _ in 0..2 {
            prop_assert!(build(&jobs, 800).run(Some(&mut rule)).is_some());
        }
    }
}

#[test]
fn small_jobs_do_not_lure_large_ones_into_a_kill() {
    for (count, mib) in [(12, 90), (1, 8), (12, 8)] {
        let jobs = [vec![compiler(mib); count], vec![compiler(400); 24]].concat();
        assert_eq!(build(&jobs, 800).run(None), None);
        assert!(
            build(&jobs, 800).run(Some(&mut JobAccounts::default())).is_some(),
            "it was killed after {mib} MiB"
        );
    }
}

#[test]
fn the_second_build_is_faster_than_the_first_and_than_a_safe_number_of_jobs() {
    let jobs = [vec![compiler(400); 3], vec![compiler(90); 40]].concat();
    let mut rule = JobAccounts::default();
    let [first, second] = [(); 2].map(|()| build(&jobs, 840).run(Some(&mut rule)).unwrap());
    let fixed =
        (1..32).filter_map(|slots| Build { slots, ..build(&jobs, 840) }.run(None)).min().unwrap();
    assert!(second < first && second < fixed * 4 / 5, "{first}, {second}, {fixed}");
}

#[test]
fn a_build_with_plenty_of_memory_loses_no_time() {
    let jobs = vec![compiler(200); 32];
    let roomy = Build { slots: 8, ..build(&jobs, 16_000) };
    assert_eq!(roomy.run(Some(&mut JobAccounts::default())), roomy.run(None));
}

#[test]
fn a_first_build_on_many_processors_keeps_its_jobs_at_work() {
    let jobs =
        Vec::from_iter((0..280).map(|number| compiler([100, 12, 80, 100, 12, 60, 90][number % 7])));
    let mut rule = JobAccounts::default();
    let [first, second] = [(); 2].map(|()| build(&jobs, 1600).run(Some(&mut rule)).unwrap());
    let fixed =
        (1..32).map_while(|slots| Build { slots, ..build(&jobs, 1600) }.run(None)).min().unwrap();
    assert!(first < fixed * 9 / 4 && second < fixed * 6 / 5, "{first}, {second}, {fixed}");
}

#[test]
fn a_build_that_may_run_again_is_nearly_as_fast_as_the_best_number_of_jobs() {
    let jobs =
        Vec::from_iter((0..280).map(|number| compiler([100, 12, 80, 100, 12, 60, 90][number % 7])));
    let rerun = Build { may_rerun: true, ..build(&jobs, 1600) };
    let first = rerun.run(Some(&mut JobAccounts::default())).unwrap();
    let fixed =
        (1..32).map_while(|slots| Build { slots, ..build(&jobs, 1600) }.run(None)).min().unwrap();
    assert!(first < fixed * 4 / 3, "{first}, {fixed}");
}

#[test]
fn small_jobs_are_not_kept_paused_until_a_large_one_is_killed() {
    for (small_mib, slots) in [(30, 8), (45, 6), (60, 4), (80, 3)] {
        for place in 0..slots {
            let mut jobs = vec![compiler(small_mib); slots + 3];
            jobs.insert(place, compiler(290));
            let plain = Build { slots, ..build(&jobs, 400) };
            let with_rule = plain.run(Some(&mut JobAccounts::default()));
            assert!(plain.run(None).is_none() || with_rule.is_some(), "{small_mib} MiB, {place}");
        }
    }
}

/// Pauses change which jobs meet, so only a rerun is sure to finish every such build.
#[test]
fn a_search_finds_hardly_a_build_that_fits_without_the_rule_and_is_killed_with_it() {
    let is_killed = |seed: &u64| {
        let (jobs, slots) = random_jobs(*seed);
        let within = |mib| Build { slots, ..build(&jobs, mib) };
        let sizes = Vec::from_iter(1..4096);
        let least_mib = sizes[sizes.partition_point(|mib| within(*mib).run(None).is_none())];
        let rerun = Build { may_rerun: true, ..within(least_mib + 16) };
        assert!(rerun.run(Some(&mut JobAccounts::default())).is_some(), "seed {seed}");
        let (tight, mut rule) = (within(least_mib * 5 / 4), JobAccounts::default());
        let is_killed = tight.run(Some(&mut rule)).is_none();
        if is_killed {
            let largest_bytes = jobs.iter().flat_map(|job| &job.sizes).max().unwrap();
            assert!(*largest_bytes > tight.capacity_bytes / 2, "seed {seed} has no large job");
            assert!(tight.run(Some(&mut rule)).is_some(), "seed {seed} is killed again");
        }
        is_killed
    };
    let killed = Vec::from_iter((0..100).filter(is_killed));
    assert!(killed.len() <= 2, "seeds {killed:?}");
}

#[test]
fn a_job_that_may_load_its_input_at_once_begins_only_if_that_fits() {
    let mut rule = rule_with(&[(Pausing::Early, 2, None); 4]);
    (0..4).for_each(|number| rule.set_input(number, 150 * MIB));
    rule.decide(room(8, 32));
    assert!((0..4).all(|number| rule[number].is_paused), "any of them may escape its pause");
    let stopped = Observation::of_size(Duration::ZERO, 2 * MIB);
    (0..4).for_each(|number| rule.observe(number, Duration::ZERO, stopped));
    rule.decide(room(8, 32));
    assert_eq!([0, 1, 2, 3].map(|number| rule[number].is_paused), [false, false, true, true]);
    rule.remove(0, Some(2 * MIB));
    rule.decide(room(6, 32));
    assert!(!rule[2].is_paused && !rule[3].is_paused, "the program reads in pieces");
}

/// A rule with jobs that use these MiB, and are given these sizes.
fn rule_with(jobs: &[(Pausing, u64, Option<u64>)]) -> JobAccounts {
    let mut rule = JobAccounts::default();
    for (number, (pausing, used_mib, given_mib)) in (0..).zip(jobs) {
        rule.add(number, Features::default(), *pausing, given_mib.map(|mib| mib * MIB));
        let seen =
            Observation { is_busy: true, ..Observation::of_size(Duration::ZERO, used_mib * MIB) };
        rule.observe(number, Duration::ZERO, seen);
    }
    rule
}

/// A budget of 400 MiB, on a machine with 430.
fn room(used_mib: u64, processors: usize) -> JobRoom {
    let [budget_bytes, used_bytes, spare_bytes] =
        [400, used_mib, 430 - used_mib].map(|mib| mib * MIB);
    JobRoom { budget_bytes, used_bytes, spare_bytes, processors, ..JobRoom::default() }
}

#[test]
fn the_likelier_a_timeout_the_later_a_job_is_paused() {
    for (is_half_used, is_kill_near) in [(false, false), (true, false), (true, true)] {
        let kinds = [Pausing::Late, Pausing::Halfway, Pausing::Late, Pausing::Never];
        let mut rule = rule_with(&kinds.map(|pausing| (pausing, 80, None)));
        rule.decide(JobRoom { is_half_used, is_kill_near, ..room(320, 1) });
        let paused = [0, 1, 2, 3].map(|number| rule[number].is_paused);
        assert_eq!(paused, [false, is_half_used, is_kill_near, false]);
    }
}

#[test]
fn jobs_with_timeouts_go_on_if_all_fit_at_the_size_of_one_that_has_stopped_growing() {
    for (last_mib, is_paused) in [(90, false), (60, true)] {
        let mut rule = rule_with(&[100, 100, 100, last_mib].map(|mib| (Pausing::Late, mib, None)));
        for number in 0..3 {
            let seen = Observation::of_size(Duration::ZERO, 100 * MIB);
            rule.observe(number, Duration::from_secs(2), seen);
        }
        let room = JobRoom { spare_bytes: 20 * MIB, ..room(300 + last_mib, 4) };
        rule.decide(JobRoom { is_half_used: true, is_kill_near: true, ..room });
        assert_eq!(rule[3].is_paused, is_paused, "{last_mib} MiB");
    }
}

#[test]
fn the_job_that_lacks_least_ends_first() {
    let mut rule = rule_with(&[(Pausing::Early, 150, Some(350)), (Pausing::Early, 200, Some(250))]);
    rule.decide(room(350, 2));
    assert_eq!([0, 1].map(|number| rule[number].cause), [Cause::NoRoomToGrow, Cause::HasRoom]);
}

#[test]
fn the_next_step_of_a_recipe_waits_neither_for_new_jobs_nor_for_a_processor() {
    let sizes = [(60, 150), (2, 150), (2, 10)];
    let mut rule = rule_with(&sizes.map(|(used, given)| (Pausing::Early, used, Some(given))));
    rule[2].continues_recipe = true;
    rule.decide(room(64, 1));
    let causes = [0, 1, 2].map(|number| rule[number].cause);
    assert_eq!(causes, [Cause::HasRoom, Cause::ProcessorsAreBusy, Cause::HasRoom]);
}

#[test]
fn a_paused_job_continues_at_once_if_the_others_wait_for_input() {
    let mut rule = rule_with(&[
        (Pausing::Early, 150, None),
        (Pausing::Early, 100, None),
        (Pausing::Early, 95, None),
    ]);
    for (stands_still, paused) in [(false, 2), (true, 1)] {
        rule[0].stands_still = stands_still;
        rule.decide(JobRoom { spare_bytes: 200 * MIB, ..room(345, 2) });
        assert!(!rule[0].is_paused);
        assert_eq!((1..3).filter(|number| rule[*number].is_paused).count(), paused);
    }
}

#[test]
fn a_job_that_may_wait_for_its_peers_keeps_its_room_only_while_it_grows() {
    for (pausing, is_paused) in [(Pausing::Halfway, false), (Pausing::Early, true)] {
        let mut rule = rule_with(&[(pausing, 190, None), (pausing, 188, None)]);
        let room = JobRoom { is_half_used: true, spare_bytes: 200 * MIB, ..room(378, 2) };
        rule.decide(room);
        assert!(rule[1].is_paused);
        let spinning =
            Observation { is_busy: true, ..Observation::of_size(Duration::ZERO, 190 * MIB) };
        rule.observe(0, Duration::from_secs(1), spinning);
        rule.decide(room);
        assert_eq!(rule[1].is_paused, is_paused);
    }
}

#[test]
fn a_job_that_a_linker_waits_for_starts_before_older_jobs() {
    let mut rule = rule_with(&[(Pausing::Early, 1, Some(200)); 2]);
    rule[1].is_awaited = true;
    rule.decide(room(100, 2));
    assert_eq!([0, 1].map(|number| rule[number].is_paused), [true, false]);
}
