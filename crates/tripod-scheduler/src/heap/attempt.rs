//! One attempt of a task: what it has allocated, what it is expected to need, and what it has reserved for that.

use std::panic::Location;
use std::sync::{Arc, Mutex, MutexGuard};

use tripod_memory::heap::{HeapAccount, HeapUsage, STEP_BYTES};

use super::class::{BODY_BYTES_MIN, Class};
use super::forecast::{Ending, Need, Sample};
use super::lock;
use super::probe::Probe;
use super::rule::{Claim, Claimant, Hold, LITTLE_PARTS, Seniority};
use crate::queue::TaskId;

/// Until a similar task has ended, one is expected to need this many times its input. A tree of parsed JSON takes up to
/// ninety times its text, and nothing can stop it while it is parsed.
const GUESS_FACTOR: u64 = 128;

/// What the heap needs to know of a task.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) id: TaskId,
    pub(crate) kind: Option<Arc<str>>,
    pub(crate) location: &'static Location<'static>,
    pub(crate) sort: Sort,
    /// Whether the user has said how much memory it needs.
    pub(crate) is_given: bool,
    /// The size of its input, if that is known beforehand.
    pub(crate) size_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sort {
    Async,
    /// It is polled only once, and so never paused.
    Blocking,
    Request,
}

#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) task: Identity,
    pub(crate) seniority: Seniority,
    pub(super) account: HeapAccount,
    pub(super) probe: Arc<Probe>,
    class: Arc<Class>,
    /// The budget at its start.
    limit_bytes: u64,
    course: Mutex<Course>,
}

/// Where an attempt is with the gate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Unstarted,
    Running,
    Paused,
    /// Its pause has ended, and it has not been polled since.
    Resumed,
    Polled,
    Ended,
}

/// What changes in an attempt. It is locked after the gate and before its class.
#[derive(Debug, Default)]
pub(super) struct Course {
    pub(super) status: Status,
    /// Its reservation in the budget, which the task can change.
    pub(super) given_bytes: u64,
    /// What the gate has granted, and the part of its own bytes that it keeps between polls.
    reserved: Need,
    kept_bytes: u64,
    /// See [`Claim::body_bytes`].
    body_bytes: u64,
    is_trial: bool,
    /// Whether a poll was pending for anything but its input.
    has_awaited: bool,
    /// Its heap after the last poll, the most after any poll, and the peak that its class has been told.
    used_bytes: u64,
    high_bytes: u64,
    taught_bytes: u64,
    /// Whether its last poll has taken it further beyond its reservation than ever. One that only returns to an earlier
    /// size may be a consumer, which frees the memory of others.
    has_outgrown: bool,
    /// Up to which size it may grow without asking, if that is less than its reservation.
    checked_bytes: Option<u64>,
    /// Whether it has gone on beyond the budget, so that it is not paused again. A request asks each time.
    is_beyond: bool,
    /// What the gate knows it to hold; `None` if the gate does not know it.
    pub(super) reported: Option<Hold>,
    pub(super) exchange: Exchange,
}

/// How far a request is with its client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Exchange {
    pub(super) received_bytes: u64,
    pub(super) waits_for_sender: bool,
    pub(super) is_sending: bool,
    /// Whether the body of the response was whole from the start, so that sending it only frees memory.
    pub(super) is_whole: bool,
    /// How much of such a body other threads have allocated.
    pub(super) body_outside_bytes: u64,
    pub(super) waits_for_reader: bool,
}

fn in_steps(bytes: u64) -> u64 {
    bytes / STEP_BYTES * STEP_BYTES
}

impl Attempt {
    pub(super) fn new(
        task: Identity,
        seniority: Seniority,
        class: Arc<Class>,
        limit_bytes: u64,
    ) -> Arc<Self> {
        let account = HeapAccount::open(&class.total);
        let probe = Arc::default();
        let course = Mutex::default();
        Arc::new(Self { task, seniority, account, probe, class, limit_bytes, course })
    }

    pub(super) fn course(&self) -> MutexGuard<'_, Course> {
        lock(&self.course)
    }

    pub(crate) fn usage(&self) -> HeapUsage {
        self.account.usage()
    }

    pub(crate) fn has_started(&self) -> bool {
        self.course().status != Status::Unstarted
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.course().status == Status::Paused
    }

    /// Wakes it after a pause. That runs user code.
    pub(crate) fn wake(&self) {
        self.probe.wake_task();
    }

    /// Async tasks without a kind may be quite unlike. So they only start by their forecast, and do not keep it.
    fn is_loose(&self) -> bool {
        self.task.kind.is_none() && self.task.sort == Sort::Async
    }

    fn size_bytes(&self, course: &Course) -> u64 {
        let least_bytes = if self.task.sort == Sort::Request { BODY_BYTES_MIN } else { 0 };
        self.task.size_bytes.unwrap_or(course.exchange.received_bytes).max(least_bytes)
    }

    /// What it needs from now until its end.
    pub(super) fn need(&self, course: &Course) -> Need {
        if self.task.is_given || (self.is_loose() && course.status != Status::Unstarted) {
            return Need { is_known: true, ..Need::default() };
        }
        let forecasts = self.class.forecasts();
        let size_bytes = self.size_bytes(course);
        let sending = Need { is_known: true, ..forecasts.sending.need(size_bytes) };
        let work =
            if course.exchange.is_sending { sending } else { forecasts.work.need(size_bytes) };
        drop(forecasts);
        let own_bytes = match work.is_known {
            _ if self.is_loose() => work.usual_bytes,
            true => work.own_bytes.max(sending.own_bytes),
            false => work.own_bytes.max(self.guess_bytes(course)),
        };
        // What one unfinished task has reached may be an outlier, so it counts only up to half of the budget.
        let usual_bytes = if work.is_known {
            work.usual_bytes.max(sending.usual_bytes)
        } else {
            work.own_bytes.min(self.limit_bytes / 2)
        };
        let [own_bytes, outside_bytes] = [own_bytes, work.outside_bytes.max(sending.outside_bytes)]
            .map(|bytes| in_steps(bytes).min(self.limit_bytes.max(1)));
        Need { own_bytes, outside_bytes, usual_bytes, ..work }
    }

    /// What its handler allocates and its response keeps. What a stream allocates later is work, which ends by itself.
    fn body_bytes(&self, course: &Course) -> u64 {
        let forecasts = self.class.forecasts();
        let size_bytes = self.size_bytes(course);
        forecasts.work.need(size_bytes).bytes().min(forecasts.sending.need(size_bytes).bytes())
    }

    /// A request may claim any length, or process its body as it comes. So only the input that it holds counts.
    fn guess_bytes(&self, course: &Course) -> u64 {
        let input_bytes = match self.task.sort {
            Sort::Request => course.exchange.received_bytes.min(self.usage().bytes),
            Sort::Async | Sort::Blocking => self.size_bytes(course),
        };
        // Two large guesses do not fit together, but one fits beside tasks that never end.
        input_bytes.saturating_mul(GUESS_FACTOR).min(self.limit_bytes / 2 + STEP_BYTES)
    }

    /// Whether it needs so little that it does not even ask the gate.
    pub(super) fn is_tiny(&self, course: &Course) -> bool {
        let need = self.need(course);
        need.is_known
            && need.bytes() == 0
            && !need.spawns
            && !self.task.is_given
            && self.class.total.bytes() <= self.limit_bytes / LITTLE_PARTS
    }

    /// Whether it has to ask the gate before its next poll.
    pub(super) fn must_ask(&self, course: &Course) -> bool {
        if course.is_beyond || course.exchange.is_whole || self.task.sort == Sort::Blocking {
            return false;
        }
        let need = self.need(course);
        let held_bytes = course.reserved.own_bytes.max(course.used_bytes);
        // A forecast wavers a little, and that is no reason to wait.
        let lacks = need.own_bytes > held_bytes + held_bytes / 4;
        let is_new_trial = self.task.sort == Sort::Request
            && !need.is_known
            && !course.is_trial
            && !course.has_awaited;
        course.has_outgrown
            || (course.exchange.waits_for_sender && !self.task.is_given && !self.is_tiny(course))
            || lacks
            || is_new_trial
    }

    /// Reserves what the gate has granted.
    pub(super) fn take(&self, course: &mut Course, claim: Claim, is_beyond: bool) {
        let is_start = course.status == Status::Unstarted;
        course.status = if is_start { Status::Running } else { Status::Resumed };
        course.reserved.outside_bytes = course.reserved.outside_bytes.max(claim.need.outside_bytes);
        self.reserve(course, claim.need.own_bytes.max(course.kept_bytes));
        if (is_start && !self.is_loose()) || claim.may_refuse {
            course.kept_bytes = course.reserved.own_bytes;
        }
        course.body_bytes = claim.body_bytes;
        course.checked_bytes = (is_beyond && claim.may_refuse).then_some(claim.need.usual_bytes);
        (course.is_trial, course.is_beyond) = (claim.is_trial, is_beyond && !claim.may_refuse);
        (course.exchange.waits_for_sender, course.exchange.waits_for_reader) = (false, false);
    }

    fn reserve(&self, course: &mut Course, own_bytes: u64) {
        if std::mem::replace(&mut course.reserved.own_bytes, own_bytes) != own_bytes {
            self.account.expect(own_bytes);
        }
    }

    /// Lowers its reservation to `own_bytes`. It asks again before a poll that needs more.
    pub(super) fn release_to(&self, course: &mut Course, own_bytes: u64) {
        course.kept_bytes = course.kept_bytes.min(own_bytes);
        (course.reserved.outside_bytes, course.is_trial, course.is_beyond) = (0, false, false);
        self.reserve(course, course.kept_bytes);
    }

    /// Gives up the forecast of its own heap. A pause would not stop its work outside, so that stays reserved.
    pub(super) fn release_own(&self, course: &mut Course) {
        course.kept_bytes = 0;
        self.reserve(course, 0);
    }

    pub(super) fn set_given(&self, course: &mut Course, bytes: u64) {
        if std::mem::replace(&mut course.given_bytes, bytes) != bytes {
            self.account.cover(bytes);
        }
    }

    /// Looks at what it has allocated, and tells its class at once, so that others need not wait for its end to know.
    pub(super) fn measure(&self, course: &mut Course, is_pending: bool) {
        if is_pending
            && !course.has_awaited
            && !course.exchange.waits_for_sender
            && !course.exchange.is_sending
        {
            course.has_awaited = true;
            if self.task.sort == Sort::Request {
                self.class.forecasts().work.note_await(self.size_bytes(course));
            }
        }
        let usage = self.usage();
        let has_grown = usage.bytes >= course.high_bytes + STEP_BYTES;
        course.used_bytes = usage.bytes;
        course.has_outgrown = has_grown
            && usage.bytes
                >= course
                    .checked_bytes
                    .unwrap_or(course.reserved.own_bytes)
                    .max(course.given_bytes)
                    + STEP_BYTES;
        if has_grown {
            course.high_bytes = usage.bytes;
        }
        if usage.stage_peak_bytes >= course.taught_bytes + STEP_BYTES {
            course.taught_bytes = usage.stage_peak_bytes;
            self.teach(course, None);
        }
        // A forecast that has risen since its start is kept only if the task really follows it.
        if has_grown && !self.is_loose() {
            course.kept_bytes = course.reserved.own_bytes;
        }
        self.reserve(course, course.kept_bytes);
        if course.exchange.waits_for_sender || self.hold(course).is_none() {
            self.release_to(course, 0);
        }
    }

    /// Tells its class the peak of this stage. Unless the stage has ended, that is
    /// only a lower bound.
    pub(super) fn teach(&self, course: &Course, ending: Option<Ending>) {
        let own_bytes = self.usage().stage_peak_bytes;
        let size_bytes = self.size_bytes(course);
        let mut forecasts = self.class.forecasts();
        // A stream is woken so often that its probe would show the work of others.
        let (forecast, outside_bytes) = match course.exchange.is_sending {
            true => (&mut forecasts.sending, Some(course.exchange.body_outside_bytes)),
            false => (&mut forecasts.work, course.has_awaited.then(|| self.probe.peak_bytes())),
        };
        let sure_outside_bytes = self.probe.sure_bytes().min(outside_bytes.unwrap_or(0));
        match ending {
            Some(ending) => forecast
                .learn(size_bytes, Sample { own_bytes, outside_bytes, sure_outside_bytes, ending }),
            None => forecast.raise(size_bytes, own_bytes),
        }
    }

    /// Ends the handler's stage, and keeps only what sending the body is expected to need.
    #[cfg(feature = "tower")]
    pub(super) fn begin_sending(&self, course: &mut Course, ending: Ending) {
        self.teach(course, Some(ending));
        self.account.begin_stage();
        (course.exchange.is_sending, course.taught_bytes, course.high_bytes) =
            (true, 0, course.used_bytes);
        (course.has_outgrown, course.checked_bytes) = (false, None);
        self.release_to(course, self.need(course).own_bytes);
    }

    /// What it holds; `None` if that is too little for the gate to know.
    pub(super) fn hold(&self, course: &Course) -> Option<Hold> {
        let hold = Hold {
            own_bytes: in_steps(course.used_bytes)
                .max(course.reserved.own_bytes)
                .max(course.given_bytes),
            outside_bytes: course.reserved.outside_bytes,
            is_trial: course.is_trial,
            ..Hold::default()
        };
        let is_with_client = course.exchange.waits_for_sender || course.exchange.waits_for_reader;
        // Only another thread can watch a blocking task grow.
        (hold != Hold::default() || self.task.sort == Sort::Blocking).then_some(Hold {
            is_with_client,
            body_bytes: course.body_bytes.min(hold.bytes()),
            ..hold
        })
    }
}

impl Claimant for Arc<Attempt> {
    fn class(&self) -> usize {
        Arc::as_ptr(&self.class).addr()
    }

    fn claim(&self) -> Claim {
        let course = self.course();
        let need = self.need(&course);
        Claim {
            need,
            size_bytes: self.size_bytes(&course),
            body_bytes: self.body_bytes(&course),
            class_bytes: self.class.total.bytes(),
            may_refuse: self.task.sort == Sort::Request && !course.exchange.is_sending,
            is_trial: !need.is_known && self.task.sort != Sort::Async,
        }
    }
}
