use proptest::prelude::*;

use super::simulator::{Build, Job, MIB};
use super::*;

/// A job that grows by 1 MiB in each tick.
fn compiler(mib: u64) -> Job {
    Job { program: 1, sizes: (0..=mib).map(|it| it * MIB).collect(), after: Vec::new() }
}

fn build(jobs: &[Job], capacity_mib: u64) -> Build<'_> {
    Build { jobs, slots: 32, processors: 32, capacity_bytes: capacity_mib * MIB }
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
fn a_job_with_timeouts_is_paused_only_instead_of_a_kill() {
    for is_kill_near in [false, true] {
        let mut rule = JobAccounts::default();
        for (number, pausing) in (0..).zip([Pausing::Late, Pausing::Late, Pausing::Never]) {
            rule.add(number, Features::default(), pausing, None);
            rule.observe(number, Duration::ZERO, Observation::of_size(Duration::ZERO, 100 * MIB));
        }
        let [budget_bytes, used_bytes, spare_bytes] = [400, 300, 130].map(|mib| mib * MIB);
        rule.decide(JobRoom { budget_bytes, used_bytes, spare_bytes, is_kill_near, processors: 1 });
        assert_eq!([0, 1, 2].map(|number| rule[number].is_paused), [false, is_kill_near, false]);
    }
}

#[test]
fn a_job_that_a_linker_waits_for_starts_before_older_jobs() {
    let mut rule = JobAccounts::default();
    for number in 0..2 {
        rule.add(number, Features::default(), Pausing::Early, Some(200 * MIB));
        rule.observe(number, Duration::ZERO, Observation::of_size(Duration::ZERO, MIB));
    }
    rule[1].is_awaited = true;
    let [budget_bytes, used_bytes, spare_bytes] = [400, 100, 330].map(|mib| mib * MIB);
    rule.decide(JobRoom {
        budget_bytes,
        used_bytes,
        spare_bytes,
        is_kill_near: false,
        processors: 2,
    });
    assert_eq!([0, 1].map(|number| rule[number].is_paused), [true, false]);
}
