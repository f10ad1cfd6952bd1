//! Which kinds to ask for, and how many tasks.
//!
//! A request names only the kinds that fit. So that small tasks cannot starve large ones, a request
//! now and then names all kinds. If its task does not fit, it goes back at once, and the worker
//! makes room for it. In queues where the tasks of a key run one by one, users count on the order
//! of tasks, so there every request names all kinds.
//!
//! While tasks are short, the worker leases some in advance. Such a request leaves out the kinds
//! with a single attempt, which then count as overtaken.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use tripod::Priority;
use tripod::queue::{QueueError, Requests};
use tripod_api::work::{Lease, LeaseRequest};

use super::{WaitingTask, Worker};
use crate::WorkError;
use crate::estimates::TaskFacts;
use crate::rules::{ProcessPhase, TaskNeed};

/// How long a lease request waits for a task. A request is never dropped, so a worker may take that
/// long to stop.
const WAIT_MS: u64 = 1_000;
const REQUESTS_MAX: usize = 4;
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// How long tasks may overtake the kinds that do not fit into memory. After this time, the worker
/// asks the server for one task of any kind, so that large tasks do not starve.
const OVERTAKING_LASTS: Duration = Duration::from_secs(1);
/// The worker leases one task in advance for each short task that has ended within this much of the
/// recent past. A task is short if it ran for less than this time.
pub(super) const AHEAD_TIME: Duration = Duration::from_millis(50);
const READ_QUEUES_EVERY: Duration = Duration::from_secs(5);
const AHEAD_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Leasing {
    asked: BTreeMap<u64, Asked>,
    requests: u64,
    /// The tasks that went back for lack of memory, at most one of each kind. Room is kept for the
    /// first task in the list.
    awaited: Vec<Awaited>,
    overtaken_since: Option<Instant>,
    short_ends: VecDeque<Instant>,
    /// The kinds whose functions have a single attempt.
    pub(super) single_kinds: BTreeSet<String>,
    /// When a task with a single attempt was last leased, by its kind. A caller can give that
    /// option to any task.
    seen_singles: BTreeMap<String, Instant>,
    /// When to try leasing again; set only while the server is unavailable or too busy.
    retry_due: Option<Instant>,
    /// The queues in which no kind may overtake; `None` until the server has listed them.
    pub(super) ordered: Option<BTreeSet<String>>,
    queues_due: Option<Instant>,
}

#[derive(Debug)]
struct Asked {
    kinds: BTreeSet<String>,
    is_complete: bool,
}

#[derive(Debug)]
struct Awaited {
    facts: TaskFacts,
    priority: Priority,
    /// How many tasks had started when this task went back to its queue. `requests` is the number
    /// of lease requests at that time.
    turn: u64,
    requests: u64,
}

impl Leasing {
    pub(super) fn is_asking(&self) -> bool {
        !self.asked.is_empty()
    }

    pub(super) fn note_short_end(&mut self, now: Instant) {
        self.short_ends.truncate(AHEAD_MAX - 1);
        self.short_ends.push_front(now);
    }

    pub(super) fn ahead(&self, now: Instant) -> usize {
        self.short_ends.partition_point(|end| now < *end + AHEAD_TIME)
    }

    /// Whether the next task of this kind may well have a single attempt.
    pub(super) fn is_single(&self, kind: &str) -> bool {
        self.single_kinds.contains(kind) || self.seen_singles.contains_key(kind)
    }

    pub(super) fn awaited_priority(&self) -> Option<Priority> {
        self.awaited.iter().map(|awaited| awaited.priority).max()
    }

    pub(super) fn keep_room_for(
        &mut self,
        facts: &TaskFacts,
        task: u64,
        priority: Priority,
        turn: u64,
    ) {
        if self.awaited.iter().all(|awaited| awaited.facts.kind != facts.kind) {
            tracing::debug!(task, kind = facts.kind, "no room yet");
            self.awaited.push(Awaited {
                facts: facts.clone(),
                priority,
                turn,
                requests: self.requests,
            });
        }
    }
}

impl Worker {
    /// The need of the next task of each kind.
    pub(super) fn needs(&self) -> impl Iterator<Item = TaskNeed<'_>> {
        self.abilities.kinds.iter().filter_map(|kind| {
            let awaited = self.leasing.awaited.iter().find(|awaited| awaited.facts.kind == *kind);
            let facts = awaited.map(|awaited| &awaited.facts).or(self.estimates.usual(kind))?;
            Some(self.estimates.need(facts))
        })
    }

    /// The need of the task for which room is kept, and how many tasks had started when it went
    /// back.
    pub(super) fn first_awaited(&self) -> Option<(TaskNeed<'_>, u64)> {
        self.leasing.awaited.first().map(|it| (self.estimates.need(&it.facts), it.turn))
    }

    pub(super) fn keeps_order(&self) -> bool {
        self.leasing.ordered.as_ref().is_none_or(|it| !it.is_disjoint(&self.abilities.queues))
    }

    pub(super) fn ask_for_tasks(&mut self, now: Instant) {
        self.leasing.awaited.retain(|awaited| self.abilities.kinds.contains(&awaited.facts.kind));
        if self.leasing.queues_due.is_none_or(|due| now >= due) {
            self.leasing.queues_due = Some(now + READ_QUEUES_EVERY);
            self.server.read_queues();
            self.leasing.seen_singles.retain(|_, seen| now < *seen + READ_QUEUES_EVERY);
        }
        let Some((kinds, tasks)) = self.wanted(now) else { return };
        let leasing = &mut self.leasing;
        // Do not wait at the server for an awaited task: if another worker has taken it, the room
        // kept for it should not stay empty.
        let is_urgent = leasing.awaited.iter().any(|awaited| kinds.contains(&awaited.facts.kind));
        let request = LeaseRequest {
            queues: self.abilities.queues.iter().cloned().collect(),
            worker: self.name.clone(),
            tasks_max: tasks.min(AHEAD_MAX) as u32,
            duration_ms: self.options.lease.as_millis() as u64,
            wait_ms: if is_urgent { 0 } else { WAIT_MS },
            kinds: Some(kinds.iter().cloned().collect()),
        };
        leasing.requests += 1;
        let is_complete = kinds.len() == self.abilities.kinds.len();
        leasing.asked.insert(leasing.requests, Asked { kinds, is_complete });
        self.server.lease(leasing.requests, request, self.options.limits.strict_bytes());
    }

    fn wanted(&self, now: Instant) -> Option<(BTreeSet<String>, usize)> {
        let Leasing { asked, awaited, overtaken_since, retry_due, .. } = &self.leasing;
        let has_overtaken = overtaken_since.is_some_and(|since| now >= since + OVERTAKING_LASTS);
        let has_singles = self.abilities.kinds.iter().any(|kind| self.leasing.is_single(kind));
        let is_turn_of_singles = has_singles && (has_overtaken || self.keeps_order());
        let ahead = if is_turn_of_singles { 0 } else { self.leasing.ahead(now) };
        if self.waiting.len() > ahead / 2
            || !self.declaring.is_settled
            || asked.len() >= REQUESTS_MAX
            || asked.values().any(|asked| asked.is_complete)
            || retry_due.is_some_and(|due| now < due)
            || !self.server.may_lease()
        {
            return None;
        }
        let pool = self.pool();
        let idle = pool.count(ProcessPhase::Idle);
        if awaited.is_empty() && (self.is_dormant() || (idle > 0 && has_overtaken)) {
            return Some((self.abilities.kinds.clone(), 1));
        }
        let first = self.first_awaited();
        let allowed = self.needs().filter(|need| ahead == 0 || !self.leasing.is_single(need.kind));
        let fitting = Vec::from_iter(allowed.filter(|need| pool.may_lease(*need, first)));
        fitting.iter().find(|need| asked.values().all(|asked| !asked.kinds.contains(need.kind)))?;
        let room = fitting.iter().map(|need| pool.room_for(*need)).min()?;
        let tasks = (idle.min(room.max(1)) + ahead).saturating_sub(self.waiting.len());
        if self.keeps_order() && fitting.len() < self.abilities.kinds.len() {
            let is_free = first.is_none_or(|(first, _)| pool.may_lease(first, None));
            return (is_free && idle > 0).then(|| (self.abilities.kinds.clone(), 1));
        }
        (tasks > 0).then(|| (fitting.iter().map(|need| need.kind.to_owned()).collect(), tasks))
    }

    pub(super) fn on_leased(&mut self, number: u64, answer: Result<Vec<Lease>, QueueError>) {
        let leasing = &mut self.leasing;
        let now = Instant::now();
        let Some(asked) = leasing.asked.remove(&number) else { return };
        let is_busy = |error: &QueueError| matches!(error, QueueError::Server { status: 429, .. });
        let leases = match answer {
            Ok(leases) => leases,
            Err(error) if Requests::is_outage(&error) || is_busy(&error) => {
                if leasing.retry_due.replace(now + RETRY_AFTER).is_none() {
                    tracing::warn!("{error}; trying again");
                }
                return;
            }
            Err(error) => return self.give_up(WorkError::Server(error)),
        };
        if leasing.retry_due.take().is_some() {
            tracing::info!("the server answers again");
        }
        leasing.awaited.retain(|awaited| {
            number <= awaited.requests || !asked.kinds.contains(&awaited.facts.kind)
        });
        if asked.is_complete {
            leasing.overtaken_since = None;
        } else if !leases.is_empty() {
            leasing.overtaken_since.get_or_insert(now);
        }
        for lease in leases {
            if lease.attempts_max == 1 {
                // More such tasks may be next in line, so lease no others in advance.
                self.leasing.short_ends.clear();
                self.leasing.seen_singles.insert(lease.kind.clone(), now);
            }
            let facts = self.estimates.facts_of(&lease);
            if !self.return_if_too_large(&lease, &facts) {
                self.waiting.push_back(WaitingTask { lease, leased: now, facts });
            }
        }
        self.waiting
            .make_contiguous()
            .sort_by_key(|it| (std::cmp::Reverse(it.lease.priority), it.lease.attempts_max > 1));
    }
}
