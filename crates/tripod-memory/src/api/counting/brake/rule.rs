//! Decides which thread may grow while the process is at its *mark*, the most memory that it should
//! have resident. This is a plain state machine without clock or lock.
//!
//! If all threads waited, jobs that are half done would never free their memory. So one thread, the
//! *leader*, may go a tenth beyond the mark. Another thread becomes the leader when the leader has
//! ended or has stopped growing. The job that holds the most memory goes next, since it needs the
//! least to finish and then frees the most.
//!
//! Waiting is of use only if jobs end. They might not: the leader can need more than there is, need
//! a lock that a waiting thread holds, or run for ever. So if no job has ended for [`PATIENCE`], no
//! thread waits any more until a job ends.

use std::time::{Duration, Instant};

/// After this time, a thread is assumed to have touched the memory that it was allowed, and to have
/// asked again if it needs more.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(20);
const LEAD_PARTS: u64 = 10;
/// A thread counts as running a *job* once its heap has grown by the mark (the limit on resident
/// memory) divided by this number. Other threads never wait, because they may be logging or
/// shrinking caches.
pub(super) const JOB_PARTS: u64 = 256;

/// How far the process may grow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Headroom {
    pub(super) mark_bytes: u64,
    pub(super) jobs: u64,
}

impl Headroom {
    /// The limit for all threads except the leader, which is the one thread that may grow further.
    /// It falls with the number of jobs: the more jobs share the memory, the more the leader still
    /// needs to finish.
    pub(super) fn common_bytes(self) -> u64 {
        self.mark_bytes - (self.mark_bytes / JOB_PARTS * self.jobs).min(self.mark_bytes / 4)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Job {
    pub(super) thread: usize,
    pub(super) held_bytes: u64,
}

#[derive(Debug)]
pub(super) struct Brake {
    /// The thread of the leader, and when it last asked for room.
    leader: Option<(usize, Instant)>,
    /// The largest job other than the leader, and when that job last asked for room.
    next: Option<(Job, Instant)>,
    /// When a thread was last let through, or when `take_settled` last returned true.
    moved: Option<Instant>,
    /// The start and the latest moment of the period in which threads have kept asking for room and
    /// no job has ended.
    standstill: Option<(Instant, Instant)>,
}

impl Brake {
    pub(super) const fn new() -> Self {
        Self { leader: None, next: None, moved: None, standstill: None }
    }

    /// Whether `job` may grow the process to a total of `bytes`. A thread that is refused asks
    /// again soon.
    pub(super) fn lets_pass(&mut self, job: Job, bytes: u64, room: Headroom, now: Instant) -> bool {
        self.leader.take_if(|(_, asked)| now - *asked >= SETTLED_AFTER);
        self.next
            .take_if(|(next, asked)| next.thread == job.thread || now - *asked >= SETTLED_AFTER);
        let fits_leader = bytes <= room.mark_bytes + room.mark_bytes / LEAD_PARTS;
        let passes = bytes <= room.common_bytes()
            || self.note_standstill(now) >= PATIENCE
            || (self.leads(job, now) && fits_leader);
        let leads = self.leader.is_some_and(|(thread, _)| thread == job.thread);
        if !leads && self.is_next(job) {
            self.next = Some((job, now));
        }
        if passes {
            self.moved = Some(now);
        }
        passes
    }

    pub(super) fn end_job(&mut self, thread: usize) {
        self.leader.take_if(|(leader, _)| *leader == thread);
        self.standstill = None;
    }

    /// Notes that a thread lacks room. Returns how long threads have lacked room without any job
    /// ending.
    fn note_standstill(&mut self, now: Instant) -> Duration {
        self.standstill.take_if(|(_, asked)| now - *asked >= SETTLED_AFTER);
        let (since, asked) = self.standstill.get_or_insert((now, now));
        *asked = now;
        now - *since
    }

    fn is_next(&self, job: Job) -> bool {
        self.next.is_none_or(|(next, _)| job.held_bytes > next.held_bytes)
    }

    /// Whether `job` is the leader, or becomes it now.
    fn leads(&mut self, job: Job, now: Instant) -> bool {
        let leads =
            self.leader.map_or_else(|| self.is_next(job), |(thread, _)| thread == job.thread);
        if leads {
            self.leader = Some((job.thread, now));
        }
        leads
    }

    /// Whether no thread was let through for `SETTLED_AFTER`, so that the kernel's figure of
    /// resident bytes is complete. It returns true at most once in each such period.
    pub(super) fn take_settled(&mut self, now: Instant) -> bool {
        let is_settled = self.moved.is_none_or(|moved| now - moved >= SETTLED_AFTER);
        if is_settled {
            self.moved = Some(now);
        }
        is_settled
    }
}

#[cfg(test)]
#[cfg(not(miri))]
mod tests {
    use super::*;

    const MARK: u64 = 512;
    const TICK: Duration = Duration::from_millis(100);

    /// Simulates jobs that grow to `size` in steps, and returns the peak of their sum. Each job
    /// then holds its memory for `hold_ticks`, or with `None` until all jobs have grown.
    fn peak(jobs: usize, size: u64, step: u64, hold_ticks: Option<u32>) -> u64 {
        let mut brake = Brake::new();
        let mut running = Vec::from_iter((0..jobs).map(|thread| (thread, 0, 0)));
        let mut peak = 0;
        let began = Instant::now();
        for tick in 0..20_000 {
            let room = Headroom { mark_bytes: MARK, jobs: running.len() as u64 };
            let mut sum = running.iter().map(|(_, bytes, _)| bytes).sum();
            for (thread, bytes, held_ticks) in &mut running {
                let job = Job { thread: *thread, held_bytes: *bytes };
                if *bytes == size {
                    *held_ticks += 1;
                } else if brake.lets_pass(job, sum + step, room, began + tick * TICK) {
                    *bytes += step;
                    sum += step;
                }
            }
            peak = peak.max(sum);
            let ended =
                running.extract_if(.., |(_, _, held_ticks)| Some(*held_ticks) == hold_ticks);
            ended.for_each(|(thread, ..)| brake.end_job(thread));
            if running.iter().all(|(_, bytes, _)| *bytes == size) {
                return peak;
            }
        }
        panic!("{jobs} jobs of {size} in steps of {step} hang");
    }

    #[test]
    fn jobs_stay_within_a_tenth_beyond_the_mark_if_they_need_a_fifth_of_it_or_allocate_at_once() {
        for jobs in [5, 11, 18, 25, 40] {
            for (size, step) in [(MARK / 10, 1), (40, 8), (100, 1), (150, 150)] {
                for hold_ticks in [1, 15, 100] {
                    let peak = peak(jobs, size, step, Some(hold_ticks));
                    assert!(
                        peak <= MARK + MARK / 10,
                        "{jobs} jobs of {size} in steps of {step} reach {peak}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_job_that_allocates_and_frees_for_ever_does_not_keep_the_others_waiting() {
        let mut brake = Brake::new();
        let room = Headroom { mark_bytes: MARK, jobs: 2 };
        let began = Instant::now();
        let job = |thread| Job { thread, held_bytes: 10 };
        let other_passes = |tick: &u32| {
            assert!(brake.lets_pass(job(0), MARK, room, began + *tick * TICK));
            brake.lets_pass(job(1), MARK, room, began + *tick * TICK)
        };
        assert_eq!((0..10_000).find(other_passes), Some(200));
    }

    #[test]
    fn jobs_that_allocate_under_one_lock_stop_waiting_after_twenty_seconds_in_all() {
        let mut brake = Brake::new();
        let room = Headroom { mark_bytes: MARK, jobs: 20 };
        let began = Instant::now();
        let mut waited = Duration::ZERO;
        // Only the thread that holds the lock can ask, and the threads hold the lock in turn.
        for (bytes, thread) in (MARK..2 * MARK).zip((0..20).cycle()) {
            while !brake.lets_pass(Job { thread, held_bytes: 10 }, bytes, room, began + waited) {
                waited += TICK;
            }
        }
        assert_eq!(waited, PATIENCE);
    }

    #[test]
    fn jobs_that_wait_for_each_other_all_get_their_memory() {
        assert_eq!([1, 100].map(|step| peak(8, 100, step, None)), [800, 800]);
    }
}
