//! When a recurring task runs: by the calendar of a time zone, or at a fixed rate.
//!
//! This module is pure: it reads no clock and starts nothing. `plan` gets the last planned time and
//! the current time, and returns which runs are due and when to call it again. Its caller has the
//! timer.
//!
//! No planned time of a cron expression runs twice, and none is skipped unless the [`MissedRuns`]
//! policy says so. This also holds when the clock is set forward or back by up to three hours, and
//! when summer time begins or ends.
//!
//! Runs that take longer than the interval are not considered here.

#[cfg(feature = "cron")]
mod calendar;
#[cfg(feature = "cron")]
mod dialect;
#[cfg(test)]
#[cfg(feature = "cron")]
mod tests;

use std::iter;
#[cfg(feature = "cron")]
use std::sync::Arc;
use std::time::{Duration, SystemTime};

#[cfg(feature = "cron")]
use calendar::Calendar;

/// The latest due time counts as on time if it is no older than this. An older one counts as
/// missed, and the policy for missed runs decides whether it runs.
const ON_TIME_MAX: Duration = Duration::from_secs(60);

/// If the clock is set back by more than this, it was wrong before, so the calendar is followed
/// from the new time on. cron(8) uses the same limit.
#[cfg(feature = "cron")]
const CLOCK_BACK_MAX: Duration = Duration::from_secs(3 * 60 * 60);

/// Defines when a recurring task runs, and what happens to missed times.
///
/// Cheap to clone.
///
/// # Examples
/// ```
/// use std::time::{Duration, SystemTime};
/// use tripod_scheduler::{MissedRuns, Recurrence};
///
/// let report = Recurrence::cron("0 9 * * MON-FRI", "Europe/Berlin")?.missed(MissedRuns::Skip);
/// let heartbeat = Recurrence::every(Duration::from_secs(30))?;
///
/// // 1970 began on a Thursday, when nine o'clock in Berlin was eight in UTC.
/// let epoch = SystemTime::UNIX_EPOCH;
/// assert_eq!(report.next_after(epoch), Some(epoch + Duration::from_secs(8 * 3600)));
/// assert_eq!(heartbeat.next_after(epoch), Some(epoch + Duration::from_secs(30)));
/// # Ok::<(), tripod_scheduler::RecurrenceError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Recurrence {
    cadence: Cadence,
    missed: MissedRuns,
}

#[derive(Clone, Debug)]
enum Cadence {
    Every(Duration),
    #[cfg(feature = "cron")]
    Cron(Arc<Calendar>),
}

/// What happens to planned times that passed while the task could not start, for example because
/// the machine was asleep or the clock was set forward.
///
/// Of the planned times since the last run, the latest is *on time* if it is at most a minute old,
/// and always starts. All others are *missed*.
///
/// # Examples
/// For example, a task runs every hour, and the machine sleeps from 9:30 to 12:10. Then `Skip` runs
/// nothing until 13:00, `RunOnce` runs at 12:10 for 12:00, and `RunAll { max: 2 }` runs at 12:10
/// for 11:00 and for 12:00.
/// ```
/// use tripod_scheduler::MissedRuns;
///
/// assert_eq!(MissedRuns::default(), MissedRuns::RunOnce);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissedRuns {
    /// Skips missed times.
    Skip,
    /// Runs once, immediately, for all missed times together. If a run is on time, no extra run is
    /// added. This is the default.
    #[default]
    RunOnce,
    /// Runs once for each missed time, at once and in order.
    RunAll {
        /// The most missed times to run, 0 to 65,535. If there are more, the latest are used. With
        /// 0 it is [`Skip`](MissedRuns::Skip).
        max: u16,
    },
}

/// Why a [`Recurrence`] could not be created.
///
/// # Examples
/// ```
/// use tripod_scheduler::Recurrence;
///
/// let refused = Recurrence::cron("0 25 * * *", "UTC").unwrap_err().to_string();
/// assert!(refused.starts_with("invalid hour \"25\" in a cron expression; use 0-23"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecurrenceError {
    /// The cron expression has too few or too many fields, or is an unknown `@` name.
    #[error(
        "invalid cron expression {expression:?}; use the 5 fields minute, hour, day, month and \
         weekday, optionally preceded by the second, or one of @hourly, @daily, @weekly, @monthly \
         and @yearly"
    )]
    Shape {
        /// The expression.
        expression: String,
    },
    /// A field of the cron expression is invalid.
    #[error(
        "invalid {field} {text:?} in a cron expression; use {accepted}, lists (1,3), ranges (1-5) \
         and steps (*/2)"
    )]
    Field {
        /// The name of the field, such as `minute`.
        field: &'static str,
        /// The text of the field.
        text: String,
        /// The values that the field accepts.
        accepted: &'static str,
    },
    /// The cron expression is valid, but matches no day of the calendar.
    #[error("cron expression {expression:?} never fires: no month that it selects has such a day")]
    NeverFires {
        /// The expression.
        expression: String,
    },
    /// Neither the system nor the built-in database knows the time zone.
    #[error("unknown time zone {name:?}; use an IANA name, such as Europe/Berlin or UTC")]
    UnknownZone {
        /// The name.
        name: String,
    },
    /// The interval is zero.
    #[error("the interval is zero; a recurring task needs time between its runs")]
    ZeroInterval,
    /// Cron and Quartz interpret this field as different days.
    #[error(
        "ambiguous weekday {text:?}: Sunday is 0 in cron and 1 in Quartz; use names, such as \
         MON-FRI, FRIL or FRI#2"
    )]
    AmbiguousWeekday {
        /// The text of the weekday field.
        text: String,
    },
}

/// What a recurring task has to do now.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RecurrenceStep {
    /// The planned times whose runs start now, in order.
    pub(crate) runs: Vec<SystemTime>,
    /// The value for `previous` in the next call.
    pub(crate) previous: SystemTime,
    /// When to call again; `None` if there are no more planned times.
    pub(crate) next: Option<SystemTime>,
}

impl Recurrence {
    /// Runs at the times of a cron expression, in a time zone. Requires the feature `cron`.
    ///
    /// The fields are minute, hour, day of the month, month and weekday. A sixth field at the
    /// beginning is the second. Besides numbers, lists, ranges and steps there are names (`MON`,
    /// `JAN`), `L` for the last day of the month, `15W` for the weekday nearest to the 15th, `FRIL`
    /// for the last Friday and `FRI#2` for the second. If both a day and a weekday are given,
    /// either one is sufficient. If one of these two fields begins with `*`, as in `0 0 */2 * TUE`,
    /// both must match, as in cron(8). `+FRI` always requires both.
    ///
    /// Ranges can wrap around (`22-4`, `FRI-MON`), `0/5` means every fifth value from 0 on, and a
    /// leading `CRON_TZ=Europe/Berlin` replaces `zone`.
    ///
    /// `zone` is an IANA name such as `Europe/Berlin`, or `UTC`. Its rules are read once, from the
    /// system or else from a built-in copy.
    ///
    /// When summer time begins, runs in the missing hour happen once, right after it. When it ends,
    /// runs in the repeated hour happen only the first time. An expression with `*` or a step for
    /// seconds, minutes or hours describes an interval, not a time: it skips the missing hour, and
    /// runs both times in the repeated one.
    ///
    /// Takes about 20 µs, and may read a file. Detecting that an expression never matches takes up
    /// to 0.1 s.
    ///
    /// # Errors
    /// [`Shape`](RecurrenceError::Shape), [`Field`](RecurrenceError::Field),
    /// [`AmbiguousWeekday`](RecurrenceError::AmbiguousWeekday) or
    /// [`NeverFires`](RecurrenceError::NeverFires) for the expression,
    /// [`UnknownZone`](RecurrenceError::UnknownZone) for the time zone.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::Recurrence;
    ///
    /// let month_end = Recurrence::cron("30 23 L * *", "America/New_York")?;
    /// let refused = Recurrence::cron("0 0 30 2 *", "UTC").unwrap_err();
    /// assert!(refused.to_string().contains("never fires"));
    /// # Ok::<(), tripod_scheduler::RecurrenceError>(())
    /// ```
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, zone: &str) -> Result<Self, RecurrenceError> {
        Ok(Self::new(Cadence::Cron(Arc::new(Calendar::new(expression, zone)?))))
    }

    /// Like [`cron`](Self::cron), for a stored expression that was accepted before, possibly by an
    /// earlier version.
    ///
    /// # Errors
    /// Like [`cron`](Self::cron).
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::Recurrence;
    ///
    /// // Cron and Quartz interpret it differently, so new schedules must use names.
    /// assert!(Recurrence::cron("0 12 * * 6L", "UTC").is_err());
    /// assert!(Recurrence::stored_cron("0 12 * * 6L", "UTC").is_ok());
    /// ```
    #[cfg(feature = "cron")]
    pub fn stored_cron(expression: &str, zone: &str) -> Result<Self, RecurrenceError> {
        let calendar = Calendar::new(expression, zone);
        let calendar =
            calendar.or_else(|error| Calendar::verbatim(expression, zone).map_err(|_| error));
        Ok(Self::new(Cadence::Cron(Arc::new(calendar?))))
    }

    /// Runs at a fixed rate: each planned time is `interval` after the previous one, however long
    /// the runs take. The first is `interval` after the start.
    ///
    /// The schedule follows elapsed time, not the calendar: setting the clock back delays the next
    /// run by at most one interval.
    ///
    /// # Errors
    /// [`ZeroInterval`](RecurrenceError::ZeroInterval) if `interval` is zero.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Recurrence, RecurrenceError};
    ///
    /// assert!(Recurrence::every(Duration::from_secs(5)).is_ok());
    /// assert_eq!(Recurrence::every(Duration::ZERO).unwrap_err(), RecurrenceError::ZeroInterval);
    /// ```
    pub fn every(interval: Duration) -> Result<Self, RecurrenceError> {
        if interval.is_zero() {
            return Err(RecurrenceError::ZeroInterval);
        }
        Ok(Self::new(Cadence::Every(interval)))
    }

    /// Sets what happens to missed times; default: [`MissedRuns::RunOnce`].
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{MissedRuns, Recurrence};
    ///
    /// let invoices = Recurrence::cron("@daily", "UTC")?.missed(MissedRuns::RunAll { max: 7 });
    /// # Ok::<(), tripod_scheduler::RecurrenceError>(())
    /// ```
    #[must_use]
    pub fn missed(self, missed: MissedRuns) -> Self {
        Self { missed, ..self }
    }

    /// Returns the first planned time later than `after`. For a fixed rate, `after` itself counts
    /// as a planned time.
    ///
    /// `None` if there is none within the range of the clock and the calendar (up to the year
    /// 5000).
    ///
    /// # Examples
    /// ```
    /// use std::time::{Duration, SystemTime};
    /// use tripod_scheduler::Recurrence;
    ///
    /// let hourly = Recurrence::cron("@hourly", "UTC")?;
    /// let one = SystemTime::UNIX_EPOCH + Duration::from_secs(3600);
    /// assert_eq!(hourly.next_after(SystemTime::UNIX_EPOCH), Some(one));
    /// assert_eq!(hourly.next_after(one), Some(one + Duration::from_secs(3600)));
    /// # Ok::<(), tripod_scheduler::RecurrenceError>(())
    /// ```
    #[must_use]
    pub fn next_after(&self, after: SystemTime) -> Option<SystemTime> {
        match &self.cadence {
            Cadence::Every(interval) => after.checked_add(*interval),
            #[cfg(feature = "cron")]
            Cadence::Cron(calendar) => calendar.after(after),
        }
    }

    fn new(cadence: Cadence) -> Self {
        Self { cadence, missed: MissedRuns::default() }
    }
}

impl Recurrence {
    /// Returns which runs start `now`. `previous` is the last planned time that was handled, or at
    /// first the time of the submission.
    ///
    /// Costs one search for each run that starts, regardless of the number of missed times.
    pub(crate) fn plan(&self, previous: SystemTime, now: SystemTime) -> RecurrenceStep {
        let previous = self.follow_clock(previous, now);
        let Some(newest) = self.newest_due(previous, now) else {
            return RecurrenceStep { runs: Vec::new(), previous, next: self.next_after(previous) };
        };
        let on_time = now.duration_since(newest).is_ok_and(|age| age <= ON_TIME_MAX);
        let runs_max = match self.missed {
            MissedRuns::Skip => usize::from(on_time),
            MissedRuns::RunOnce => 1,
            MissedRuns::RunAll { max } => usize::from(max) + usize::from(on_time),
        };
        let newest_first = iter::successors(Some(newest), |time| self.due_before(*time, previous));
        let mut runs: Vec<_> = newest_first.take(runs_max).collect();
        runs.reverse();
        RecurrenceStep { runs, previous: newest, next: self.next_after(newest) }
    }

    /// Resets a `previous` that is in the future because the clock was set back, since the task
    /// would otherwise pause until then. A fixed rate always does this. A calendar does it only
    /// beyond [`CLOCK_BACK_MAX`], because its times would otherwise run twice.
    fn follow_clock(&self, previous: SystemTime, now: SystemTime) -> SystemTime {
        let back_max = match self.cadence {
            Cadence::Every(_) => Duration::ZERO,
            #[cfg(feature = "cron")]
            Cadence::Cron(_) => CLOCK_BACK_MAX,
        };
        match previous.duration_since(now) {
            Ok(back) if back > back_max => now,
            _ => previous,
        }
    }

    /// Returns the latest planned time after `previous` that is not later than `now`.
    fn newest_due(&self, previous: SystemTime, now: SystemTime) -> Option<SystemTime> {
        let newest = match &self.cadence {
            Cadence::Every(interval) => {
                let elapsed = now.duration_since(previous).ok()?;
                let since_newest = elapsed.as_nanos() % interval.as_nanos();
                now.checked_sub(Duration::from_nanos_u128(since_newest))?
            }
            #[cfg(feature = "cron")]
            Cadence::Cron(calendar) => calendar.at_or_before(now)?,
        };
        (newest > previous).then_some(newest)
    }

    /// Returns the planned time that precedes the planned time `time`, if it is later than
    /// `previous`.
    fn due_before(&self, time: SystemTime, previous: SystemTime) -> Option<SystemTime> {
        let earlier = match &self.cadence {
            Cadence::Every(interval) => time.checked_sub(*interval)?,
            #[cfg(feature = "cron")]
            Cadence::Cron(calendar) => calendar.before(time)?,
        };
        (earlier > previous).then_some(earlier)
    }
}
