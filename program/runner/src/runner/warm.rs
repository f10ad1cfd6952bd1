//! Warm commands: processes that stay alive and run one task after the other. Their reservation
//! follows the current task.

use std::time::{Duration, Instant};

use tripod_machine::estimates::Estimate;
use tripod_machine::rules::Entry;
use tripod_scheduler::Priority;

use super::Runner;
use crate::limits::{RESERVATION_BYTES_MIN, SMALL_BYTES};
use crate::monitor::WarmUsage;

/// The most memory that a task without an estimate requests from the machine's ledger. If that is
/// too little, the task is rerun.
const GUESS_BYTES_MAX: u64 = 256 << 20;

/// A task that is shorter than this is not measured. It cannot allocate much, and measuring it
/// would take as long as running it.
const INSTANT: Duration = Duration::from_millis(1);
/// How long memory that the ledger has granted is kept if no task takes it.
const GRANT_LASTS: Duration = Duration::from_secs(2);

/// When a warm command has left its memory to other callers, the run may ask for it again once they
/// have not used it for this long. They may need this time to start their next command, or to
/// notice the free memory.
const UNUSED_TURN_MAX: Duration = Duration::from_secs(1);

/// A period in which the memory of a warm command that has ended is left to other callers. No warm
/// command of this run asks for that memory meanwhile.
#[derive(Debug)]
pub(super) struct TurnOfOthers {
    /// The last ledger entry of the warm command that gave up its memory.
    entry: Entry,
    /// When other callers were last seen to use the memory that was given up.
    used: Instant,
    end: Instant,
}

/// The task that a warm command is about to run.
#[derive(Debug, Clone, Copy)]
pub struct Assignment {
    /// The memory that the command uses now.
    pub used_bytes: u64,
    pub reservation_bytes: u64,
    /// How much memory the task may plausibly need beyond `reservation_bytes`.
    pub spread_bytes: u64,
    /// Whether the reservation is only an equal share of the budget.
    pub is_guess: bool,
    /// Whether the command already asked the ledger for the reservation at its start. The ledger
    /// may have let it start with less.
    pub has_asked: bool,
    pub priority: Priority,
    pub has_timeout: bool,
    /// Whether the task runs again after a kill.
    pub may_rerun: bool,
}

fn zero_if_small(bytes: u64) -> u64 {
    if bytes < SMALL_BYTES { 0 } else { bytes }
}

impl Runner {
    /// Reserves memory for the next task of a warm command. Returns false if the rule or the ledger
    /// does not let it start now. In the second case, the request keeps [its place in the
    /// ledger](Self::waits_for_machine).
    pub fn assign(&mut self, number: u64, task: Assignment) -> bool {
        let more_bytes = task.reservation_bytes.saturating_sub(task.used_bytes);
        let more_bytes = if task.is_guess { more_bytes.min(GUESS_BYTES_MAX) } else { more_bytes };
        let sharing = &self.environment.sharing;
        let held = sharing.entry(number).filter(|entry| !entry.is_service());
        // A request for more than the largest share would wait for the memory that the command
        // itself holds.
        let most_bytes = held.map_or(u64::MAX, |entry| entry.largest_share_bytes());
        let more_bytes = zero_if_small(more_bytes.min(most_bytes.saturating_sub(task.used_bytes)));
        let spare_bytes = held.map_or(0, |it| it.share_bytes().saturating_sub(task.used_bytes));
        let request = Entry {
            need_bytes: zero_if_small(more_bytes.saturating_sub(spare_bytes)),
            is_guess: task.is_guess,
            priority: task.priority,
            may_pause: !task.has_timeout,
            may_rerun: true,
            has_cap: true,
            ..Entry::default()
        };
        let asks = request.need_bytes > 0 && !task.has_asked;
        if asks {
            self.last_request = Some(Instant::now());
            if !sharing.request(&request) {
                return false;
            }
        }
        // A small task is entered in the ledger as needing no memory. Other callers must not wait
        // for it to end, since the next small task always starts without asking.
        let entry =
            Entry { number, need_bytes: zero_if_small(task.used_bytes + more_bytes), ..request };
        let estimate = Estimate {
            expected_bytes: task.reservation_bytes,
            claim_bytes: task.reservation_bytes + task.spread_bytes,
        };
        let is_assigned = self.environment.monitor.assign(entry, estimate, task.may_rerun);
        if is_assigned {
            sharing.renew(&entry, task.used_bytes);
        }
        if asks {
            self.withdraw_request();
        }
        is_assigned
    }

    /// Gives the part of a warm command's reservation that it does not use back to the run's
    /// budget. Call this after the command's start, or after a task that took the time `ran`.
    pub fn rest(&self, number: u64, ran: Option<Duration>) -> WarmUsage {
        let entry = Entry { number, has_cap: true, ..Entry::default() };
        self.monitor().rest(entry, ran.is_some_and(|ran| ran < INSTANT))
    }

    /// Gives the memory that a command without a task does not use back to the machine's budget.
    /// Before this call, the command's next task can use that memory without queueing in the
    /// ledger.
    pub fn return_share(&self, number: u64, used_bytes: u64) {
        // A small command is never ended to free memory. It is therefore entered as a service, so
        // that no other caller waits for its end.
        let need_bytes = zero_if_small(used_bytes);
        let entry = Entry {
            number,
            need_bytes,
            may_rerun: need_bytes > 0,
            has_cap: true,
            ..Entry::default()
        };
        self.environment.sharing.renew(&entry, used_bytes);
    }

    /// Says that a service keeps `used_bytes` as long as this run lasts. It is then killed after
    /// all tasks, and no other caller waits for its memory.
    pub fn keep_for_good(&self, number: u64, used_bytes: u64) {
        let entry = Entry { number, need_bytes: used_bytes, has_cap: true, ..Entry::default() };
        let estimate = Estimate::exactly(used_bytes + RESERVATION_BYTES_MIN);
        self.monitor().assign(Entry { priority: Priority::Emergency, ..entry }, estimate, false);
        self.environment.sharing.renew(&entry, used_bytes);
    }

    /// Gives up the place in the ledger that [`assign`](Self::assign) has kept.
    pub fn withdraw_request(&mut self) {
        if self.last_request.take().is_some() {
            self.environment.sharing.withdraw_request();
        }
    }

    /// Whether other callers lack memory. The runner's owner then has to end the warm commands that
    /// have no task and are not small.
    pub fn others_lack_memory(&self) -> bool {
        self.others_lack_memory
    }

    /// Leaves the memory of a command that is about to end to other callers, for up to `time`.
    /// Otherwise they could run only one command each time that the warm command makes way.
    pub fn give_turn(&mut self, number: u64, priority: Priority, time: Duration) {
        let entry = self.environment.sharing.entry(number);
        let now = Instant::now();
        self.turn_of_others = entry.map(|entry| TurnOfOthers {
            entry: Entry { priority, ..entry },
            used: now,
            end: now + time,
        });
    }

    /// Ends the turn that `give_turn` began, if its time is over or other callers do not use the
    /// memory.
    pub fn watch_turn(&mut self) {
        let (Some(turn), now) = (&mut self.turn_of_others, Instant::now()) else { return };
        if self.environment.sharing.crowds_out(&turn.entry) {
            turn.used = now;
        }
        self.turn_of_others.take_if(|turn| now >= turn.end.min(turn.used + UNUSED_TURN_MAX));
    }

    pub fn is_turn_of_others(&self) -> bool {
        self.turn_of_others.is_some()
    }

    /// Whether a task's request for memory still waits in the machine's ledger. Also gives granted
    /// memory back if no task has taken it within `GRANT_LASTS`.
    pub fn waits_for_machine(&mut self) -> bool {
        let Some(since) = &mut self.last_request else { return false };
        let waits = self.environment.sharing.request_waits();
        if waits {
            *since = Instant::now();
        } else if since.elapsed() > GRANT_LASTS {
            self.withdraw_request();
        }
        waits
    }
}
