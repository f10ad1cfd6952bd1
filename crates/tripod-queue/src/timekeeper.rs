//! Decides which actions time has made due in a table: adjustments after the clock was set, ends of
//! leases, removals of old tasks, schedules, and notices of dead and late tasks.
//!
//! The timekeeper changes nothing itself. The writer of a single queue, or the leader of a cluster,
//! logs the actions.

use std::time::Duration;

use crate::clock::{BothClocks, Clock, ClockReading, JUMP_MIN, Jump};
use crate::command::Action;
use crate::table::Table;
use crate::task::whole_ms;
use crate::time::Timestamp;

/// After the clock was set forward, nothing is removed for its age for the same amount of time, up
/// to this maximum. A wrong clock, such as before the first time synchronisation after boot, is
/// often corrected soon.
const DISTRUST_MAX: Duration = Duration::from_secs(3_600);

/// How long the wall clock must stay behind before the table follows it, if tasks were added or
/// ended after the time that it shows.
const BELIEVE_AFTER: Duration = Duration::from_secs(3_600);

/// If the clock is set back by more than this, it was wrong before, so schedules are recomputed; as
/// in cron(8).
const REPEATED_MAX: Duration = Duration::from_secs(3 * 3_600);

/// While there are leases, the timekeeper wants a reading of the clocks this often. If one comes
/// much later, the queue has stood still.
pub(crate) const READ_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Timekeeper {
    clock: Clock,
    /// A copy of `clock` from before the last reading, so that the reading can be undone.
    before: Clock,
    /// When the clock was last read, in monotonic time.
    looked_at: Option<Duration>,
    /// Since when, in monotonic time, the wall clock has been behind without the table following
    /// it.
    behind_since: Option<Duration>,
    /// When removal by age resumes, in monotonic time.
    distrusted_until: Duration,
    /// When the clock last jumped forward, and how much of that jump it has not gone back since.
    /// What the clock did before this timekeeper began is unknown, so that moment counts as a jump
    /// too.
    last_jump: (Timestamp, Duration),
}

/// The current time, and the actions that adjust the table if the clock was set.
#[derive(Debug)]
pub(crate) struct ClockAdvance {
    pub(crate) now: Timestamp,
    /// The time to log the adjustments with.
    pub(crate) adjusted_at: Timestamp,
    pub(crate) adjustments: Vec<Action>,
}

impl Timekeeper {
    pub(crate) fn new(table: &Table, steady: Duration) -> Self {
        // If removals are overdue, the previous writer had suspended them after a jump of the
        // clock, and ended before resuming them. Keep them suspended.
        let distrusted_until =
            if table.overdue() >= JUMP_MIN { steady + DISTRUST_MAX } else { Duration::ZERO };
        let clock = Clock::new(table.now(), steady);
        Self {
            before: clock.clone(),
            clock,
            looked_at: None,
            behind_since: None,
            distrusted_until,
            last_jump: (table.now(), Duration::ZERO),
        }
    }

    pub(crate) fn advance(&mut self, reading: BothClocks, table: &Table) -> ClockAdvance {
        self.before = self.clock.clone();
        let ClockReading { now, jump } = self.tell(reading, table);
        let looked_at = self.looked_at.replace(reading.steady);
        let mut adjusted_at = now;
        let mut adjustments = Vec::new();
        match jump {
            Jump::None => {}
            Jump::Forward(by) => {
                self.last_jump = (now.minus_ms(whole_ms(by)), by);
                self.distrusted_until =
                    self.distrusted_until.max(reading.steady + by.min(DISTRUST_MAX));
                if looked_at.is_some() {
                    tracing::warn!(?by, "the clock was set forward");
                    let forward = Action::ClockSet { forward_ms: whole_ms(by) };
                    adjustments.extend(table.has_leases().then_some(forward));
                }
            }
            Jump::Back(by) => {
                tracing::warn!(?by, "the clock was set back; adjusting the times of tasks");
                // After a smaller jump back, schedules are not recomputed, so a time that the clock
                // shows twice adds its task only once.
                if by > REPEATED_MAX {
                    adjustments = table.recomputed_schedules(now);
                }
                let (by_ms, (jumped_at, jump)) = (whole_ms(by), self.last_jump);
                self.last_jump.1 = jump.saturating_sub(by);
                adjustments.push(match table.knows_delays() {
                    true => Action::ClockCorrected { by_ms, jumped_at, jump_ms: whole_ms(jump) },
                    false => Action::ClockSetBack { by_ms },
                });
                adjusted_at = now + by;
            }
        }
        let outage = match looked_at {
            // The time since the last entry is an outage, or a difference between the clocks of two
            // leaders.
            None => Some(now.since(table.now())).filter(|time| !time.is_zero()),
            Some(at) => Some(reading.steady.saturating_sub(at)).filter(|time| *time >= JUMP_MIN),
        };
        if let Some(outage) = outage.filter(|_| table.has_leases()) {
            let resumed = Action::Resumed { after_ms: whole_ms(outage) };
            adjustments.splice(..0, table.upgrade_action().into_iter().chain([resumed]));
        }
        ClockAdvance { now, adjusted_at, adjustments }
    }

    /// Undoes the last reading, so that its jump is detected again. For a jump whose adjustments
    /// could not be logged, or that is not believed yet.
    pub(crate) fn take_back(&mut self) {
        self.clock = self.before.clone();
    }

    /// Returns the current time. This is the wall clock's time, unless that clock has gone back and
    /// is not believed yet.
    fn tell(&mut self, reading: BothClocks, table: &Table) -> ClockReading {
        let tell = self.clock.tell(reading);
        let Jump::Back(by) = tell.jump else {
            self.behind_since = None;
            return tell;
        };
        let by_ms = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        let is_believed = match self.behind_since {
            None => table.was_ahead(tell.now, by_ms),
            Some(since) => reading.steady.saturating_sub(since) >= BELIEVE_AFTER,
        };
        if is_believed {
            self.behind_since = None;
            return tell;
        }
        self.behind_since.get_or_insert(reading.steady);
        self.take_back();
        self.clock.pass(reading)
    }

    /// The actions that are due.
    pub(crate) fn duties(&self, now: Timestamp, steady: Duration, table: &Table) -> Vec<Action> {
        let tick = if self.is_distrusted(steady) { Action::EndLeases {} } else { Action::Tick {} };
        let is_due = self.next_tick(steady, table).is_some_and(|at| at <= now);
        let mut duties = Vec::from_iter(table.upgrade_action());
        duties.extend(table.notices(now));
        duties.extend(is_due.then_some(tick));
        duties.extend(table.fires(now));
        duties
    }

    /// When the next action is due.
    pub(crate) fn next_duty(&self, steady: Duration, table: &Table) -> Option<Timestamp> {
        self.next_tick(steady, table)
            .into_iter()
            .chain(table.next_fire())
            .chain(table.next_notice())
            .min()
    }

    fn next_tick(&self, steady: Duration, table: &Table) -> Option<Timestamp> {
        if self.is_distrusted(steady) { table.next_lease_end() } else { table.next_tick() }
    }

    /// Whether removal by age is suspended, because the time has recently jumped forward. The time
    /// for which the queue was not open counts as such a jump.
    pub(crate) fn is_distrusted(&self, steady: Duration) -> bool {
        steady < self.distrusted_until
    }
}
