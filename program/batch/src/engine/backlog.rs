//! The queue of commands that are not yet submitted to the runner.
//!
//! The longest command comes first, because a long one that starts last delays the end of the run.
//! With `--keep-order` the oldest comes first, because the output of all others waits for its
//! output. The oldest also comes first under `tripod parallel` and `xargs`, and if the run does not
//! learn estimates. With one job the input order is kept, because no order is faster than another,
//! and commands may rely on earlier ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use tripod_runner::{LONG_COMMAND_MIN, RunnerLimits};
use tripod_text::units::whole_ms;

use crate::input::READ_AHEAD_BYTES_MAX;
use crate::tasks::Job;

/// Once in this many commands, the oldest command is taken, so that a stream of longer commands
/// cannot starve it.
const OLDEST_EVERY: u32 = 8;

/// How urgent a job is. The lowest comes first.
type Rank = Reverse<[u64; 2]>;

/// Which command comes next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Order {
    #[default]
    LongestFirst,
    OldestFirst,
    /// The oldest command of the highest priority. No command starts while another waits for its
    /// retry.
    OneByOne,
}

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    order: Order,
    /// Jobs that were taken before and have come back, usually for a rerun. They come before all
    /// others.
    again: VecDeque<Job>,
    /// Jobs that wait for a retry or for the port of their service, each with the time at which it
    /// is due.
    later: Vec<(Instant, Job)>,
    /// Sorted by rank, the lowest first, then by number.
    jobs: BTreeMap<(Rank, u64), Job>,
    /// The rank of each job, by its number.
    ranks: BTreeMap<u64, Rank>,
    /// The memory of the values in `jobs`.
    values_bytes: usize,
    /// How many jobs were taken since the oldest job last had its turn.
    taken: u32,
}

impl Order {
    pub(crate) fn of(limits: RunnerLimits, wants_oldest_first: bool) -> Self {
        if limits.is_one_by_one() {
            Self::OneByOne
        } else if wants_oldest_first {
            Self::OldestFirst
        } else {
            Self::LongestFirst
        }
    }
}

impl Backlog {
    pub(crate) fn new(order: Order) -> Self {
        Self { order, ..Self::default() }
    }

    pub(crate) fn may_reorder(&self) -> bool {
        self.order == Order::LongestFirst
    }

    pub(crate) fn len(&self) -> usize {
        self.again.len() + self.later.len() + self.jobs.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the values of the jobs take so much memory that no more input should be read.
    pub(crate) fn is_full(&self) -> bool {
        self.values_bytes >= READ_AHEAD_BYTES_MAX
    }

    pub(crate) fn add(&mut self, job: Job) {
        let rank = Reverse(match &job.need.expected {
            _ if self.order == Order::OneByOne => [job.options.priority as u64, 0],
            _ if self.order == Order::OldestFirst => [0, 0],
            // An earlier run has already done this job; only its output has to be printed.
            _ if job.finished.is_some() => [u64::MAX, 0],
            Some(expected) => {
                // Rank by the size of the input first. For an input that is larger than all earlier
                // ones, the forecast is only the mean duration.
                let size_bytes =
                    job.need.size_bytes.filter(|_| expected.duration > LONG_COMMAND_MIN);
                [size_bytes.unwrap_or(0), whole_ms(expected.duration)]
            }
            None => [0, 0],
        });
        self.values_bytes += job.values.bytes();
        self.ranks.insert(job.number, rank);
        self.jobs.insert((rank, job.number), job);
    }

    /// Puts a job back before all others: for a rerun, or because its attempt has not started.
    pub(crate) fn add_again(&mut self, job: Job) {
        self.again.push_front(job);
    }

    /// Puts a job back after `delay`. The delay doubles with each attempt that the job has had
    /// beyond its first.
    pub(crate) fn add_later(&mut self, job: Job, delay: Duration, now: Instant) {
        let doublings = job.attempts.saturating_sub(1).min(16);
        self.later.push((now + delay.saturating_mul(1 << doublings), job));
    }

    /// When the next delayed job is due.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.later.iter().map(|(due, _)| *due).min()
    }

    /// Moves the delayed jobs that are due to the front of the queue.
    pub(crate) fn wake(&mut self, now: Instant) {
        let due = self.later.extract_if(.., |(due, _)| *due <= now);
        self.again.extend(due.map(|(_, job)| job));
    }

    /// The command that [`take`](Self::take) returns next.
    pub(crate) fn next(&self) -> Option<&Job> {
        self.again.front().or_else(|| self.jobs.get(&self.next_key()?))
    }

    pub(crate) fn take(&mut self) -> Option<Job> {
        if let Some(job) = self.again.pop_front() {
            return Some(job);
        }
        let key = self.next_key()?;
        self.taken = (self.taken + 1) % OLDEST_EVERY;
        self.ranks.remove(&key.1);
        self.jobs.remove(&key).inspect(|job| self.values_bytes -= job.values.bytes())
    }

    fn next_key(&self) -> Option<(Rank, u64)> {
        if self.order == Order::OneByOne && !self.later.is_empty() {
            return None;
        }
        if self.order == Order::LongestFirst && self.taken + 1 == OLDEST_EVERY {
            let (number, rank) = self.ranks.first_key_value()?;
            return Some((*rank, *number));
        }
        self.jobs.first_key_value().map(|(key, _)| *key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Job> {
        let later = self.later.iter().map(|(_, job)| job);
        self.again.iter().chain(later).chain(self.jobs.values())
    }

    /// Removes all commands.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Job> + use<> {
        let all = std::mem::replace(self, Self::new(self.order));
        let later = all.later.into_iter().map(|(_, job)| job);
        all.again.into_iter().chain(later).chain(all.jobs.into_values())
    }

    /// Applies `change` to every job, and sorts the queue again, since the forecasts may have
    /// changed.
    pub(crate) fn reorder(&mut self, change: impl Fn(&mut Job)) {
        for job in self.again.iter_mut().chain(self.later.iter_mut().map(|(_, job)| job)) {
            change(job);
        }
        self.values_bytes = 0;
        for (_, mut job) in std::mem::take(&mut self.jobs) {
            change(&mut job);
            self.add(job);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use tripod_scheduler::adaptive::{Learner, TaskProfile};

    use super::*;
    use crate::input::Argument;
    use crate::log::journal::JobHistory;
    use crate::tasks::BatchWork;
    use crate::template::{Shell, Template, Values};

    fn backlog(order: Order, seconds: &[u64]) -> Backlog {
        let template = Template::of_lines(Shell::default());
        let work = BatchWork::Map { template, kind: None, options: Box::default() };
        let mut backlog = Backlog::new(order);
        for (number, seconds) in (1..).zip(seconds) {
            let argument = Argument::from(Values::from(OsString::from("x")));
            let mut job = Job::new(number, argument, JobHistory::default(), &work);
            let learner = Learner::new();
            let task = TaskProfile::new("any");
            learner.note_duration(&task, Duration::from_secs(*seconds));
            job.need.expected = learner.forecast(&task);
            backlog.add(job);
        }
        backlog
    }

    fn order(mut backlog: Backlog) -> Vec<u64> {
        std::iter::from_fn(|| {
            let next = backlog.next().map(|job| job.number);
            let taken = backlog.take().map(|job| job.number);
            assert_eq!(next, taken);
            taken
        })
        .collect()
    }

    #[test]
    fn long_rows_fill_the_backlog_until_they_are_taken() {
        let mut backlog = backlog(Order::OldestFirst, &[1, 1]);
        let mut job = backlog.take().unwrap();
        job.values = Values::from(OsString::from("x".repeat(READ_AHEAD_BYTES_MAX)));
        backlog.add(job);
        backlog.reorder(|_| {});
        assert!(backlog.is_full());
        backlog.take();
        assert!(!backlog.is_full());
    }

    #[test]
    fn the_longest_goes_first_and_each_eighth_time_the_oldest() {
        let seconds = [1, 5, 3, 7, 7, 20, 30, 40, 50, 60];
        assert_eq!(order(backlog(Order::LongestFirst, &seconds)), [10, 9, 8, 7, 6, 4, 5, 1, 2, 3]);
        for by_age in [Order::OldestFirst, Order::OneByOne] {
            assert_eq!(order(backlog(by_age, &seconds)), (1..=10).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_larger_input_goes_first_unless_commands_are_short() {
        for (seconds, expected) in [([2, 1, 1], [3, 2, 1]), ([0, 0, 0], [1, 2, 3])] {
            let mut backlog = backlog(Order::LongestFirst, &seconds);
            backlog.reorder(|job| job.need.size_bytes = Some(job.number));
            assert_eq!(order(backlog), expected);
        }
    }

    #[test]
    fn a_retry_waits_twice_as_long_each_time() {
        let mut backlog = backlog(Order::LongestFirst, &[1]);
        let second = Duration::from_secs(1);
        let now = Instant::now();
        for (attempts, seconds) in [(1, 1), (2, 2), (3, 4)] {
            let mut job = backlog.take().unwrap();
            job.attempts = attempts;
            backlog.add_later(job, second, now);
            assert_eq!(backlog.next_due(), Some(now + seconds * second));
            backlog.wake(now + seconds * second - second / 2);
            assert!(backlog.next().is_none() && !backlog.is_empty());
            backlog.wake(now + seconds * second);
            assert!(backlog.next().is_some() && backlog.next_due().is_none());
        }
    }

    #[test]
    fn a_rerun_goes_first_and_a_new_forecast_counts() {
        let mut backlog = backlog(Order::LongestFirst, &[1, 5, 3]);
        let again = backlog.take().unwrap();
        assert_eq!(again.number, 2);
        backlog.add_again(again);
        backlog.reorder(|job| job.need.expected = None);
        assert_eq!(order(backlog), [2, 1, 3]);
    }
}
