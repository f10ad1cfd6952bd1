//! Runs a build of made-up jobs against the rule, or with a fixed number of jobs.

use super::{Duration, Features, JobAccounts, JobRoom, Margin, Observation, Pausing};

pub(super) const MIB: u64 = 1 << 20;
const TICK: Duration = Duration::from_millis(10);
/// The size at which a job is first seen.
const FIRST_BYTES: u64 = 3 * MIB;

#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) program: u64,
    /// The job's size after each tick of its work.
    pub(super) sizes: Vec<u64>,
    /// The jobs that have to end first.
    pub(super) after: Vec<usize>,
}

pub(super) struct Build<'a> {
    pub(super) jobs: &'a [Job],
    pub(super) slots: usize,
    pub(super) processors: usize,
    pub(super) capacity_bytes: u64,
    pub(super) may_rerun: bool,
}

impl Build<'_> {
    /// The ticks that the build takes; `None` if it runs out of memory for good.
    pub(super) fn run(&self, mut rule: Option<&mut JobAccounts>) -> Option<u32> {
        let (mut ended, mut ticks) = (Vec::new(), 0);
        for kills in 0..=if self.may_rerun { crate::tuning::BUILD_RERUNS_MAX } else { 0 } {
            let margin = if self.may_rerun { Margin::Thin { kills } } else { Margin::Safe };
            ticks += self.run_once(rule.as_deref_mut(), margin, &mut ended);
            if ended.len() == self.jobs.len() {
                return Some(ticks);
            }
        }
        None
    }

    /// Runs the jobs that have not `ended`, and returns the ticks. When memory runs out, the
    /// largest job is killed, and no further one starts.
    fn run_once(
        &self,
        mut rule: Option<&mut JobAccounts>,
        margin: Margin,
        ended: &mut Vec<usize>,
    ) -> u32 {
        let mut unstarted = Vec::from_iter((0..self.jobs.len()).filter(|at| !ended.contains(at)));
        let mut started = Vec::<(usize, f64)>::new();
        let limit_bytes = self.capacity_bytes - self.capacity_bytes / 40;
        let size =
            |(at, work): &(usize, f64)| self.jobs[*at].sizes[*work as usize].max(FIRST_BYTES);
        for tick in 0..1_000_000 {
            let room = |used_bytes| JobRoom {
                budget_bytes: limit_bytes,
                used_bytes,
                spare_bytes: limit_bytes - used_bytes,
                processors: self.processors,
                margin,
                reserve_bytes: limit_bytes - self.capacity_bytes / 10 * 9,
                ..JobRoom::default()
            };
            let free = match &rule {
                Some(rule) if rule.are_enough_waiting(0, room(0)) => 0,
                Some(rule) => {
                    let waiting = started.iter().filter(|(at, _)| rule.is_waiting(*at as u64));
                    crate::tuning::WAITING_JOBS_MAX - waiting.count()
                }
                None => crate::tuning::WAITING_JOBS_MAX,
            };
            let free = free.min(self.slots - started.len());
            let is_ready =
                |at: &mut usize| self.jobs[*at].after.iter().all(|it| ended.contains(it));
            for at in unstarted.extract_if(.., is_ready).take(free) {
                started.push((at, 0.0));
                let features = Features {
                    kind: self.jobs[at].program,
                    arguments: at as u64 + 1,
                    input_bytes: 0,
                };
                rule.iter_mut().for_each(|it| it.add(at as u64, features, Pausing::Early, None));
            }
            started.sort_by_key(size);
            while started.iter().map(size).sum::<u64>() > limit_bytes {
                let victim = started.pop().unwrap();
                let need_bytes = size(&victim) * crate::tuning::RERUN_FACTOR;
                rule.iter_mut().for_each(|it| it.remove(victim.0 as u64, Some(need_bytes)));
                unstarted.clear();
            }
            if started.is_empty() {
                return tick;
            }
            if let Some(rule) = &mut rule {
                for job in &started {
                    let seen =
                        Observation { is_busy: true, ..Observation::of_size(TICK, size(job)) };
                    rule.observe(job.0 as u64, TICK, seen);
                }
                rule.decide(room(started.iter().map(size).sum()));
            }
            let runs = |at: usize| rule.as_ref().is_none_or(|it| !it[at as u64].is_paused);
            let running = Vec::from_iter(started.iter_mut().filter(|(at, _)| runs(*at)));
            let speed = (self.processors as f64 / running.len() as f64).min(1.0);
            running.into_iter().for_each(|(_, work)| *work += speed);
            for (at, _) in
                started.extract_if(.., |(at, work)| *work as usize >= self.jobs[*at].sizes.len())
            {
                ended.push(at);
                rule.iter_mut()
                    .for_each(|it| it.remove(at as u64, Some(it[at as u64].peak_bytes())));
            }
        }
        panic!("the build never ends");
    }
}

/// Draws jobs around a usual size, up to two much larger ones among them, and a number of slots.
pub(super) fn random_jobs(seed: u64) -> (Vec<Job>, usize) {
    let mut random = fastrand::Rng::with_seed(seed);
    let (usual_mib, spread) = (20.0 + random.f64() * 60.0, random.f64() * 1.5);
    let small = (0..random.usize(3..24)).map(|_| (spread * (random.f64() - 0.5)).exp2());
    let mut factors = Vec::from_iter(small);
    factors.extend((0..random.usize(0..3)).map(|_| 2.0 + random.f64() * 6.0));
    random.shuffle(&mut factors);
    let programs = random.u64(1..3);
    let job = |factor: f64| {
        let (mib, shape) = (usual_mib * factor, 0.5 + random.f64());
        let ticks = (mib * (0.5 + random.f64())) as u32 + 2;
        let size = |tick| mib * MIB as f64 * (f64::from(tick) / f64::from(ticks)).powf(shape);
        let sizes = (0..=ticks).map(|tick| size(tick) as u64).collect();
        Job { program: random.u64(0..programs), sizes, after: Vec::new() }
    };
    let jobs = factors.into_iter().map(job).collect();
    (jobs, random.usize(2..9))
}
