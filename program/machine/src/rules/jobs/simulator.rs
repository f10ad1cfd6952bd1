//! Runs a build of made-up jobs against the rule, or with a fixed number of jobs.

use super::{Duration, Features, JobAccounts, JobRoom, Observation, Pausing};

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
}

impl Build<'_> {
    /// The ticks that the build takes; `None` if it runs out of memory.
    pub(super) fn run(&self, mut rule: Option<&mut JobAccounts>) -> Option<u32> {
        let mut unstarted = Vec::from_iter(0..self.jobs.len());
        let (mut started, mut ended) = (Vec::<(usize, f64)>::new(), Vec::new());
        let limit_bytes = self.capacity_bytes - self.capacity_bytes / 40;
        for tick in 0..1_000_000 {
            let is_waiting = |at: usize| rule.as_ref().is_some_and(|it| it.is_waiting(at as u64));
            let waiting = started.iter().filter(|(at, _)| is_waiting(*at)).count();
            let free = (self.slots - started.len())
                .min(crate::tuning::WAITING_JOBS_MAX.saturating_sub(waiting));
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
            if started.is_empty() {
                return Some(tick);
            }
            let size =
                |(at, work): &(usize, f64)| self.jobs[*at].sizes[*work as usize].max(FIRST_BYTES);
            let used_bytes = started.iter().map(size).sum();
            let spare_bytes = limit_bytes.checked_sub(used_bytes)?;
            if let Some(rule) = &mut rule {
                for job in &started {
                    let seen =
                        Observation { is_busy: true, ..Observation::of_size(TICK, size(job)) };
                    rule.observe(job.0 as u64, TICK, seen);
                }
                let budget_bytes = self.capacity_bytes / 10 * 9;
                rule.decide(JobRoom {
                    budget_bytes,
                    used_bytes,
                    spare_bytes,
                    processors: self.processors,
                    ..JobRoom::default()
                });
            }
            let runs = |at: usize| rule.as_ref().is_none_or(|it| !it[at as u64].is_paused);
            let running = Vec::from_iter(started.iter_mut().filter(|(at, _)| runs(*at)));
            let speed = (self.processors as f64 / running.len() as f64).min(1.0);
            running.into_iter().for_each(|(_, work)| *work += speed);
            for (at, _) in
                started.extract_if(.., |(at, work)| *work as usize >= self.jobs[*at].sizes.len())
            {
                ended.push(at);
                rule.iter_mut().for_each(|it| it.remove(at as u64, Some(it[at as u64].peak_bytes)));
            }
        }
        panic!("the build never ends");
    }
}
