//! Placement and health, on pretended workers.

use proptest::prelude::*;

use super::*;

const GIB: u64 = 1 << 30;
const SECOND: Duration = Duration::from_secs(1);

struct Run {
    rules: Rules,
    now: Duration,
    expected_uses: BTreeMap<u64, ExpectedUse>,
    /// By ticket: the worker, and the number of the command.
    sent: BTreeMap<DeliveryId, (WorkerId, u64)>,
    verdicts: BTreeMap<u64, ResultVerdict>,
    findings: Vec<(WorkerId, HealthFinding)>,
}

fn of_gib(gib: u64) -> ExpectedUse {
    ExpectedUse { bytes: Some(gib * GIB), ..ExpectedUse::default() }
}

fn repeatable() -> ExpectedUse {
    ExpectedUse { may_rerun: true, ..ExpectedUse::default() }
}

impl Run {
    /// Workers from 0 on, with their jobs and GiB.
    fn new(workers: &[(usize, u64)]) -> Self {
        let rules = Rules::new(1000 * SECOND, false);
        let now = Duration::ZERO;
        let mut run = Self {
            rules,
            now,
            expected_uses: [].into(),
            sent: [].into(),
            verdicts: [].into(),
            findings: Vec::new(),
        };
        for (id, (jobs, gib)) in (0..).zip(workers) {
            run.add(id, Offer { jobs: *jobs, budget_bytes: gib * GIB, ..Offer::default() });
        }
        run
    }

    fn add(&mut self, id: WorkerId, offer: Offer) {
        self.rules.add_worker(self.now, id, offer);
        self.rules.set_open(id, true);
        self.settle();
    }

    fn submit(&mut self, expected_uses: impl IntoIterator<Item = ExpectedUse>) {
        for expected_use in expected_uses {
            let number = self.expected_uses.len() as u64 + 1;
            self.expected_uses.insert(number, expected_use);
            self.rules.submit(number, expected_use);
        }
        self.settle();
    }

    fn settle(&mut self) {
        self.rules.place(self.now, usize::MAX);
        while let Some(action) = self.rules.next_action() {
            match action {
                FleetAction::Run { worker, ticket, number, .. } => {
                    assert!(
                        self.sent.values().all(|sent| sent.1 != number),
                        "{number} is in two places"
                    );
                    self.rules.delivered(self.now, worker, ticket);
                    self.sent.insert(ticket, (worker, number));
                }
                FleetAction::Withdraw { worker, ticket } => {
                    self.sent.remove(&ticket);
                    self.rules.returned(self.now, worker, ticket);
                }
                FleetAction::Conclude(
                    number,
                    ResultVerdict::Doubted | ResultVerdict::Displaced,
                ) => self.rules.submit(number, self.expected_uses[&number]),
                FleetAction::Conclude(number, verdict) => {
                    assert_eq!(self.verdicts.insert(number, verdict), None)
                }
                FleetAction::Tell(worker, finding) => self.findings.push((worker, finding)),
                FleetAction::Permit { .. }
                | FleetAction::Disconnect(_)
                | FleetAction::Forget(_) => {}
            }
            self.rules.place(self.now, usize::MAX);
        }
    }

    fn on(&self, id: WorkerId) -> Vec<u64> {
        self.sent.values().filter(|sent| sent.0 == id).map(|sent| sent.1).collect()
    }

    fn start_all(&mut self) {
        self.sent.iter().for_each(|(ticket, (id, _))| self.rules.started(self.now, *id, *ticket));
    }

    fn end(&mut self, number: u64, ending: HealthEvidence) {
        let (ticket, (id, _)) =
            self.sent.extract_if(.., |_, sent| sent.1 == number).next().unwrap();
        self.now += SECOND / 1000;
        self.rules.ended(self.now, id, ticket, ending);
        self.settle();
    }

    fn remove(&mut self, id: WorkerId, is_orderly: bool) {
        self.sent.retain(|_, sent| sent.0 != id);
        self.rules.remove_worker(self.now, id, is_orderly);
        self.settle();
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.rules.excuse_silence(self.now);
        self.rules.review(self.now);
        self.settle();
    }

    /// Ends all commands, failures first since those are fast. Returns the endings of each.
    fn finish(
        &mut self,
        ending: impl Fn(WorkerId, u64) -> HealthEvidence,
    ) -> BTreeMap<u64, Vec<HealthEvidence>> {
        let mut endings = BTreeMap::<_, Vec<_>>::new();
        for _ in 0..10_000 {
            match self
                .sent
                .values()
                .min_by_key(|(id, number)| ending(*id, *number) == HealthEvidence::Success)
            {
                Some(&(id, number)) => {
                    endings.entry(number).or_default().push(ending(id, number));
                    self.end(number, ending(id, number));
                }
                None if self.verdicts.len() == self.expected_uses.len() => return endings,
                None => self.wait(SECOND / 10),
            }
        }
        panic!("it waits for ever: {:?}", self.rules);
    }
}

#[test]
fn small_commands_spread_and_a_large_one_goes_where_it_fits_most_tightly() {
    let mut run = Run::new(&[(4, 16), (4, 8), (4, 2)]);
    run.submit([of_gib(7)]);
    run.submit([ExpectedUse::default(); 2]);
    assert_eq!([0, 1, 2].map(|id| run.on(id)), [[2], [1], [3]]);
    assert_eq!(run.findings, [(2, HealthFinding::TooSmall { wanted_bytes: 7 * GIB })]);
}

#[test]
fn one_worker_is_kept_free_for_a_command_that_fits_nowhere_now() {
    let mut run = Run::new(&[(4, 4), (4, 4)]);
    run.submit([of_gib(3), of_gib(2), of_gib(4), of_gib(1), of_gib(1)]);
    assert_eq!([run.on(0), run.on(1)], [vec![1, 4], vec![2]]);
    run.end(2, HealthEvidence::Success);
    assert_eq!(run.on(1), [3]);
}

#[test]
fn a_command_waits_for_a_larger_worker_while_one_may_come() {
    let mut run = Run::new(&[(1, 1)]);
    run.rules.coming_workers.budget_bytes = 4 * GIB;
    run.submit([ExpectedUse { is_given: true, ..of_gib(2) }, of_gib(2)]);
    assert!(run.sent.is_empty() && run.rules.is_outgrown(run.now, run.rules.worker(0).unwrap()));
    run.rules.coming_workers.budget_bytes = 0;
    run.settle();
    assert_eq!(
        (run.verdicts[&1], run.on(0)),
        (ResultVerdict::TooLarge { budget_bytes: GIB }, vec![2])
    );
}

#[test]
fn short_commands_go_ahead_and_come_back_from_behind_a_long_one() {
    let mut run = Run::new(&[]);
    let offer = Offer { jobs: 1, budget_bytes: GIB, round_trip: SECOND / 20, lifetime: None };
    run.add(0, offer);
    run.submit([ExpectedUse { duration: Some(SECOND / 100), ..ExpectedUse::default() }; 24]);
    assert_eq!(run.on(0).len(), 23);
    run.rules.started(run.now, 0, 1);
    run.add(1, offer);
    run.end(24, HealthEvidence::Success);
    run.wait(2 * SECOND);
    assert_eq!((run.on(0), run.on(1).len()), (vec![1], 22));
}

#[test]
fn short_commands_follow_together_when_half_have_ended() {
    let mut run = Run::new(&[]);
    run.add(0, Offer { jobs: 1, budget_bytes: GIB, ..Offer::default() });
    run.submit([ExpectedUse { duration: Some(SECOND / 200), ..ExpectedUse::default() }; 20]);
    let held = [1, 2, 3, 4].map(|number| {
        run.end(number, HealthEvidence::Success);
        run.on(0).len()
    });
    assert_eq!(held, [4, 3, 5, 4]);
}

#[test]
fn a_command_avoids_a_worker_near_its_end_and_fails_if_it_outlasts_a_new_one() {
    let mut run = Run::new(&[]);
    let offer =
        Offer { jobs: 1, budget_bytes: GIB, lifetime: Some(100 * SECOND), ..Offer::default() };
    run.add(0, offer);
    run.wait(50 * SECOND);
    run.submit([ExpectedUse { duration: Some(60 * SECOND), ..ExpectedUse::default() }]);
    run.add(1, offer);
    assert_eq!(run.on(1), [1]);
    run.start_all();
    run.wait(100 * SECOND);
    run.remove(1, true);
    assert_eq!(run.verdicts[&1], ResultVerdict::TooLong);
}

#[test]
fn a_command_that_has_lost_three_workers_fails() {
    let mut run = Run::new(&[(1, 1); 5]);
    run.submit([repeatable()]);
    for (id, is_orderly) in [(0, false), (1, true), (2, false), (3, false)] {
        assert!(run.verdicts.is_empty());
        run.start_all();
        run.remove(id, is_orderly);
    }
    assert_eq!(run.verdicts[&1], ResultVerdict::LostWorkers(4));
}

#[test]
fn machines_that_fail_everything_fail_no_command_and_are_named() {
    for fault in [HealthEvidence::Failure, HealthEvidence::NotFound, HealthEvidence::Refusal] {
        let mut run = Run::new(&[(2, 1); 3]);
        run.submit([repeatable(); 50]);
        let endings = run.finish(|id, _| if id == 2 { HealthEvidence::Success } else { fault });
        assert!(
            endings.values().all(|endings| endings.last() == Some(&HealthEvidence::Success)),
            "{fault:?}: {endings:?}"
        );
        assert!(endings.values().map(Vec::len).sum::<usize>() <= 50 + 2 * 6);
        run.findings.sort_by_key(|finding| finding.0);
        assert_eq!(run.findings, [(0, HealthFinding::Faulty), (1, HealthFinding::Faulty)]);
    }
}

#[test]
fn a_machine_that_fails_everything_is_avoided_although_no_command_starts_again() {
    let mut run = Run::new(&[(1, 1); 2]);
    run.submit([ExpectedUse::default(); 30]);
    let endings =
        run.finish(|id, _| if id == 0 { HealthEvidence::Failure } else { HealthEvidence::Success });
    assert!(endings.values().all(|endings| endings.len() == 1));
    assert_eq!(endings.values().filter(|it| it[0] == HealthEvidence::Failure).count(), 5);
    assert_eq!(run.findings, [(0, HealthFinding::Avoided)]);
}

#[test]
fn a_suspect_worker_gets_no_permit_for_the_commands_that_were_sent_ahead() {
    let mut run = Run::new(&[(1, 1); 2]);
    run.submit([ExpectedUse { duration: Some(SECOND / 1000), ..ExpectedUse::default() }; 40]);
    for _ in 0..5 {
        run.end(run.on(0)[0], HealthEvidence::Failure);
    }
    let (&ticket, _) = run.sent.iter().find(|(_, sent)| sent.0 == 0).unwrap();
    run.rules.asks_to_start(0, ticket);
    assert_eq!(run.rules.next_action(), Some(FleetAction::Withdraw { worker: 0, ticket }));
}

#[test]
fn only_the_commands_with_a_permit_fail_with_their_worker() {
    for (is_orderly, failed) in [(false, &[1, 2][..]), (true, &[1])] {
        let mut run = Run::new(&[(2, 1)]);
        run.submit([ExpectedUse { duration: Some(SECOND / 1000), ..ExpectedUse::default() }; 9]);
        assert_eq!(run.on(0).len(), 9);
        run.rules.asks_to_start(0, 1);
        run.rules.started(run.now, 0, 1);
        run.rules.asks_to_start(0, 2);
        run.remove(0, is_orderly);
        let expected = failed.iter().map(|number| (*number, ResultVerdict::MayHaveRun));
        assert_eq!(run.verdicts, expected.collect());
        assert_eq!(run.rules.waiting().len(), 9 - failed.len());
    }
}

#[test]
fn commands_that_fail_everywhere_run_once_and_name_no_machine() {
    for fault in [HealthEvidence::Failure, HealthEvidence::NotFound] {
        let mut run = Run::new(&[(2, 1); 3]);
        run.submit([repeatable(); 50]);
        assert!(run.finish(|_, _| fault).values().all(|endings| endings.len() == 1));
        assert_eq!(run.findings, []);
    }
}

#[test]
fn a_worker_gets_its_jobs_back_after_a_shortage() {
    let mut run = Run::new(&[(4, 100)]);
    run.submit([of_gib(1); 20]);
    run.start_all();
    run.end(4, HealthEvidence::Shortage);
    run.end(3, HealthEvidence::Shortage);
    let jobs = [(); 4].map(|()| {
        let jobs = run.rules.worker(0).unwrap().offer.jobs;
        run.end(run.on(0)[0], HealthEvidence::Success);
        jobs
    });
    assert_eq!(jobs, [2, 3, 4, 4]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn every_command_gets_one_result_and_runs_once_or_if_it_may_twice(
        may_rerun in any::<bool>(),
        workers in proptest::collection::vec((1..4_usize, 1..5_u64), 1..5),
        expected_uses in proptest::collection::vec(proptest::option::of(1..6_u64), 1..30),
        faults in any::<[[u8; 4]; 4]>(),
    ) {
        let mut run = Run::new(&workers);
        run.submit(expected_uses.into_iter().map(|gib| ExpectedUse { may_rerun, ..gib.map_or_else(ExpectedUse::default, of_gib) }));
        let all = [HealthEvidence::Success, HealthEvidence::Failure, HealthEvidence::NotFound, HealthEvidence::Refusal, HealthEvidence::Shortage];
        let endings = run.finish(|id, number| all[usize::from(faults[id as usize][number as usize % 4]) % all.len()]);
        let has_run = |ending: &&HealthEvidence| !matches!(ending, HealthEvidence::Refusal | HealthEvidence::Shortage);
        prop_assert!(endings.values().all(|endings| endings.iter().filter(has_run).count() <= 1 + usize::from(may_rerun)));
        prop_assert!(run.rules.histories.is_empty());
    }
}
