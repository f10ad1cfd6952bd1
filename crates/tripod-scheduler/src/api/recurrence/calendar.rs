//! A cron expression in a time zone.
//!
//! This is the only file that uses `croner` and `jiff`.

use std::time::SystemTime;

use croner::parser::{CronParser, FixedTimeRule, Year};
use croner::{Cron, Direction};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::RecurrenceError;
use super::dialect::{Translated, translate};

/// The fields in order, each with its valid values. The first one is optional.
const FIELDS: [(&str, &str); 6] = [
    ("second", "0-59"),
    ("minute", "0-59"),
    ("hour", "0-23"),
    ("day", "1-31, L for the last, 15W for the weekday nearest to the 15th"),
    ("month", "1-12 or JAN-DEC"),
    (
        "weekday",
        "0-7 (0 and 7 are Sunday) or SUN-SAT, FRIL for the last Friday, FRI#2 for the second",
    ),
];

#[derive(Debug)]
pub(super) struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

impl Calendar {
    pub(super) fn new(expression: &str, zone: &str) -> Result<Self, RecurrenceError> {
        let Translated { expression: plain, zone: own_zone, wants_both_days } =
            translate(expression)?;
        let cron =
            parser(wants_both_days).parse(&plain).map_err(|_| explain(expression, &plain))?;
        Self::of(cron, expression, own_zone.as_deref().unwrap_or(zone))
    }

    /// Creates a calendar from an expression that is already in the syntax of `croner`, without
    /// translating it.
    pub(super) fn verbatim(expression: &str, zone: &str) -> Result<Self, RecurrenceError> {
        let cron = parser(false).parse(expression).map_err(|_| explain(expression, expression))?;
        Self::of(cron, expression, zone)
    }

    fn of(cron: Cron, expression: &str, zone: &str) -> Result<Self, RecurrenceError> {
        let zone = TimeZone::get(zone)
            .ok()
            .filter(|found| !found.is_unknown())
            .ok_or_else(|| RecurrenceError::UnknownZone { name: zone.to_owned() })?;
        let calendar = Self { cron, zone };
        // There is no field for the year, so an expression that ever matches also matches
        // after 1970.
        match calendar.after(SystemTime::UNIX_EPOCH) {
            Some(_) => Ok(calendar),
            None => Err(RecurrenceError::NeverFires { expression: expression.to_owned() }),
        }
    }

    /// Returns the first planned time later than `time`.
    pub(super) fn after(&self, time: SystemTime) -> Option<SystemTime> {
        self.search(time, false, Direction::Forward)
    }

    /// Returns the last planned time not later than `time`.
    pub(super) fn at_or_before(&self, time: SystemTime) -> Option<SystemTime> {
        self.search(time, true, Direction::Backward)
    }

    /// Returns the last planned time earlier than `time`, which is a planned time itself.
    pub(super) fn before(&self, time: SystemTime) -> Option<SystemTime> {
        self.search(time, false, Direction::Backward)
    }

    fn search(&self, from: SystemTime, inclusive: bool, to: Direction) -> Option<SystemTime> {
        // Planned times are whole seconds, so the fraction can be dropped if the result is rounded
        // down.
        let nanos = Timestamp::try_from(from).ok()?.as_nanosecond();
        let second = i64::try_from(nanos.div_euclid(1_000_000_000)).ok()?;
        let from = Timestamp::from_second(second).ok()?.to_zoned_datetime(self.zone.clone());
        let found = match to {
            Direction::Forward => self.cron.find_next_occurrence(&from, inclusive),
            Direction::Backward => self.cron.find_previous_occurrence(&from, inclusive),
        };
        SystemTime::try_from(found.ok()?).ok()
    }
}

fn parser(wants_both_days: bool) -> CronParser {
    // With `NoWildcard`, `0 1,13 * * *` is a list of times, as in Vixie cron, and not an interval.
    let parser = CronParser::builder().year(Year::Disallowed);
    parser.fixed_time_rule(FixedTimeRule::NoWildcard).dom_and_dow(wants_both_days).build()
}

/// Finds the invalid field of `expression` by parsing each one alone. `plain` is the text that
/// `croner` got.
fn explain(expression: &str, plain: &str) -> RecurrenceError {
    let shape = RecurrenceError::Shape { expression: expression.to_owned() };
    let texts: Vec<&str> = plain.split_whitespace().collect();
    let Some(left_out @ 0..=1) = FIELDS.len().checked_sub(texts.len()) else {
        return shape;
    };
    for (text, (field, accepted)) in texts.iter().zip(&FIELDS[left_out..]) {
        let alone = FIELDS.map(|(other, _)| if other == *field { text } else { "*" });
        if parser(false).parse(&alone.join(" ")).is_err() {
            return RecurrenceError::Field { field, text: (*text).to_owned(), accepted };
        }
    }
    shape
}
