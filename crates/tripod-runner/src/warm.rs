//! Commands that stay, and run one task after the other. Their reservation follows the task.

use std::time::{Duration, Instant};

use tripod::Priority;
use tripod_machine::estimates::Estimate;
use tripod_machine::rules::Entry;

use super::Runner;
use super::monitor::Usage;

/// The most that a task without an estimate asks of the machine's ledger. If that is too little, it is rerun.
const GUESS_BYTES_MAX: u64 = 256 << 20;
/// Tasks that are estimated to need less do not ask the ledger.
pub const SMALL_BYTES: u64 = 64 << 20;

/// A shorter task cannot allocate much, and measuring it would take as long as running it.
const INSTANT: Duration = Duration::from_millis(1);
/// How long memory that the ledger has granted waits for its task.
const GRANT_LASTS: Duration = Duration::from_secs(2);

/// Others need this long to start their next command, or to find that memory has become free.
const GAP_MAX: Duration = Duration::from_secs(1);

/// The time after a warm command has made way, in which no other asks for its memory.
#[derive(Debug)]
pub(super) struct TurnOfOthers {
    /// The last one of that command.
    entry: Entry,
    /// When they were last seen to use that memory.
    used: Instant,
    end: Instant,
}

/// The task that a warm command is about to run.
#[derive(Debug, Clone, Copy)]
pub struct Assignment {
    /// What the command uses now.
    pub used_bytes: u64,
    pub reservation_bytes: u64,
    /// How much more than that it may plausibly need.
    pub spread_bytes: u64,
    /// Whether the reservation is only an equal share of the budget.
    pub is_guess: bool,
    /// Whether the command has asked for that much at its start. The ledger may have let it start with less.
    pub has_asked: bool,
    pub priority: Priority,
    pub has_timeout: bool,
}

fn unless_small(bytes: u64) -> u64 {
    if bytes < SMALL_BYTES { 0 } else { bytes }
}

impl Runner {
    /// Reserves memory for the next task of a warm command. Returns false if the cap or the machine has no room now.
    /// In the second case, the request keeps [its place in the ledger](Self::waits_for_machine).
    pub fn assign(&mut self, number: u64, task: Assignment) -> bool {
        let more_bytes = task.reservation_bytes.saturating_sub(task.used_bytes);
        let more_bytes = if task.is_guess { more_bytes.min(GUESS_BYTES_MAX) } else { more_bytes };
        let sharing = &self.environment.sharing;
        let held = sharing.entry(number).filter(|entry| !entry.is_service());
        // More than the largest share would wait for the command itself.
        let most_bytes = held.map_or(u64::MAX, |entry| entry.largest_share_bytes());
        let more_bytes = unless_small(more_bytes.min(most_bytes.saturating_sub(task.used_bytes)));
        let spare_bytes = held.map_or(0, |it| it.share_bytes().saturating_sub(task.used_bytes));
        let request = Entry {
            need_bytes: unless_small(more_bytes.saturating_sub(spare_bytes)),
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
        // Nobody may wait for small tasks, since the next one always starts unasked.
        let entry =
            Entry { number, need_bytes: unless_small(task.used_bytes + more_bytes), ..request };
        let estimate = Estimate {
            expected_bytes: task.reservation_bytes,
            claim_bytes: task.reservation_bytes + task.spread_bytes,
        };
        let is_assigned = self.environment.monitor.assign(entry, estimate);
        if is_assigned {
            sharing.renew(&entry, task.used_bytes);
        }
        if asks {
            self.withdraw_request();
        }
        is_assigned
    }

    /// Returns what a warm command does not use of the cap, after its start or a task that `ran` so long.
    pub fn rest(&self, number: u64, ran: Option<Duration>) -> Usage {
        let entry = Entry { number, has_cap: true, ..Entry::default() };
        self.monitor().rest(entry, ran.is_some_and(|ran| ran < INSTANT))
    }

    /// Returns what a resting command does not use of the machine's budget. Until then, its next task need not queue.
    pub fn return_share(&self, number: u64, used_bytes: u64) {
        // A small one never makes way, so the ledger takes it for a service, for whose end nobody waits.
        let need_bytes = unless_small(used_bytes);
        let entry = Entry {
            number,
            need_bytes,
            may_rerun: need_bytes > 0,
            has_cap: true,
            ..Entry::default()
        };
        self.environment.sharing.renew(&entry, used_bytes);
    }

    /// Gives up the place in the ledger that [`assign`](Self::assign) has kept.
    pub fn withdraw_request(&mut self) {
        if self.last_request.take().is_some() {
            self.environment.sharing.withdraw_request();
        }
    }

    /// Whether other callers lack memory. The owner then has to end the resting commands that are not small.
    pub fn is_pressed(&self) -> bool {
        self.is_pressed
    }

    /// Leaves the memory of a command that is about to end to other callers, for up to `time`. Otherwise they would get
    /// only one command for each of its turns.
    pub fn give_turn(&mut self, number: u64, priority: Priority, time: Duration) {
        let entry = self.environment.sharing.entry(number);
        let now = Instant::now();
        self.turn_of_others = entry.map(|entry| TurnOfOthers {
            entry: Entry { priority, ..entry },
            used: now,
            end: now + time,
        });
    }

    /// Ends that turn if it is over, or if they do not use it.
    pub fn watch_turn(&mut self) {
        let (Some(turn), now) = (&mut self.turn_of_others, Instant::now()) else { return };
        if self.environment.sharing.crowds_out(&turn.entry) {
            turn.used = now;
        }
        self.turn_of_others.take_if(|turn| now >= turn.end.min(turn.used + GAP_MAX));
    }

    pub fn is_turn_of_others(&self) -> bool {
        self.turn_of_others.is_some()
    }

    /// Whether a task still waits for the machine's ledger. Gives up a grant that no task has taken.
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
