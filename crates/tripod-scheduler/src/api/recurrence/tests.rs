use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use proptest::prelude::*;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
/// The smallest step of a `SystemTime`.
const TICK: Duration = Duration::from_nanos(if cfg!(windows) { 100 } else { 1 });
const HOUR: Duration = Duration::from_secs(3600);

fn utc(text: &str) -> SystemTime {
    text.parse::<Timestamp>().unwrap().try_into().unwrap()
}

fn cron(expression: &str, zone: &str) -> Recurrence {
    Recurrence::cron(expression, zone).unwrap()
}

/// The planned times after `previous` up to `now`, found one by one.
fn planned(recurrence: &Recurrence, previous: SystemTime, now: SystemTime) -> Vec<SystemTime> {
    iter::successors(recurrence.next_after(previous), |time| recurrence.next_after(*time))
        .take_while(|time| *time <= now)
        .collect()
}

/// Compares the first planned times after `start` with `expected`, in the local time of `zone`.
#[track_caller]
fn check(expression: &str, zone: &str, start: &str, expected: &[&str]) {
    let recurrence = cron(expression, zone);
    let clocks = TimeZone::get(zone).unwrap();
    let shown: Vec<String> =
        iter::successors(recurrence.next_after(utc(start)), |time| recurrence.next_after(*time))
            .take(expected.len())
            .map(|time| Timestamp::try_from(time).unwrap().to_zoned_datetime(clocks.clone()))
            .map(|time| time.strftime("%F %H:%M %:z").to_string())
            .collect();
    assert_eq!(shown, expected, "{expression} in {zone}");
}

#[test]
fn a_time_that_summer_time_skips_runs_once_right_after_the_gap() {
    let expected =
        ["2026-03-28 02:30 +01:00", "2026-03-29 03:00 +02:00", "2026-03-30 02:30 +02:00"];
    check("30 2 * * *", "Europe/Berlin", "2026-03-28T00:00:00Z", &expected);
    let expected =
        ["2026-03-07 02:30 -05:00", "2026-03-08 03:00 -04:00", "2026-03-09 02:30 -04:00"];
    check("30 2 * * *", "America/New_York", "2026-03-07T00:00:00-05:00", &expected);

    let two_in_the_gap = ["2026-03-29 03:00 +02:00", "2026-03-30 02:00 +02:00"];
    check("0,30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", &two_in_the_gap);
}

#[test]
fn a_time_that_the_clock_shows_twice_runs_in_the_first_pass_only() {
    let expected = ["2026-10-25 02:30 +02:00", "2026-10-26 02:30 +01:00"];
    check("30 2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", &expected);
    check("30 2 * * *", "Europe/Berlin", "2026-10-25T01:10:00Z", &expected[1..]);
    let expected = ["2026-11-01 01:30 -04:00", "2026-11-02 01:30 -05:00"];
    check("30 1 * * *", "America/New_York", "2026-10-31T12:00:00Z", &expected);

    let list = ["2026-10-25 01:00 +02:00", "2026-10-25 02:00 +02:00", "2026-10-26 01:00 +01:00"];
    check("0 1,2 * * *", "Europe/Berlin", "2026-10-24T12:00:00Z", &list);
}

#[test]
fn a_rhythm_keeps_its_pace_when_summer_time_begins_and_ends() {
    let begins = ["2026-03-29 01:30 +01:00", "2026-03-29 03:00 +02:00", "2026-03-29 03:30 +02:00"];
    check("*/30 * * * *", "Europe/Berlin", "2026-03-29T00:00:00Z", &begins);
    let ends = ["2026-10-25 02:00 +02:00", "2026-10-25 02:00 +01:00", "2026-10-25 03:00 +01:00"];
    check("0 * * * *", "Europe/Berlin", "2026-10-24T23:00:00Z", &ends);
}

#[test]
fn days_that_few_months_have_are_found() {
    let leap_days = ["2096-02-29 00:00 +00:00", "2104-02-29 00:00 +00:00"];
    check("0 0 29 2 *", "UTC", "2095-01-01T00:00:00Z", &leap_days);
    let last_days =
        ["2028-01-31 12:00 +00:00", "2028-02-29 12:00 +00:00", "2028-03-31 12:00 +00:00"];
    check("0 12 L * *", "UTC", "2028-01-01T00:00:00Z", &last_days);
    check("0 12 * * FRIL", "UTC", "2026-12-01T00:00:00Z", &["2026-12-25 12:00 +00:00"]);
    check("0 12 * * FRI#2", "UTC", "2026-12-01T00:00:00Z", &["2026-12-11 12:00 +00:00"]);
    check("0 12 15W * *", "UTC", "2026-08-01T00:00:00Z", &["2026-08-14 12:00 +00:00"]);
    // A leap day on a Monday is the rarest case: every 28 years, or 40 across a common century.
    check("0 0 29 2 +MON", "UTC", "2072-03-01T00:00:00Z", &["2112-02-29 00:00 +00:00"]);
}

#[test]
fn a_day_and_a_weekday_are_taken_as_cron_takes_them() {
    // Tuesdays with an odd date.
    let tuesdays =
        ["2026-12-01 00:00 +00:00", "2026-12-15 00:00 +00:00", "2026-12-29 00:00 +00:00"];
    check("0 0 */2 * TUE", "UTC", "2026-11-30T12:00:00Z", &tuesdays);
    let either = ["2026-12-01 00:00 +00:00", "2026-12-04 00:00 +00:00", "2026-12-11 00:00 +00:00"];
    check("0 0 1 * FRI", "UTC", "2026-11-30T12:00:00Z", &either);
    let night = ["2026-12-01 22:00 +00:00", "2026-12-01 23:00 +00:00", "2026-12-02 00:00 +00:00"];
    check("0 22-1 * * *", "UTC", "2026-12-01T12:00:00Z", &night);
    check(
        "CRON_TZ=Asia/Tokyo 0 9 * * *",
        "UTC",
        "2026-12-01T12:00:00Z",
        &["2026-12-02 00:00 +00:00"],
    );
}

#[test]
fn a_stored_expression_goes_on_whatever_is_refused_now() {
    assert!(Recurrence::cron("0 12 * * 6L", "UTC").is_err());
    let stored = Recurrence::stored_cron("0 12 * * 6L", "UTC").unwrap();
    assert_eq!(stored.next_after(utc("2026-12-01T00:00:00Z")), Some(utc("2026-12-26T12:00:00Z")));
}

#[test]
fn a_sixth_field_in_front_is_the_second() {
    let recurrence = cron("15 30 8 * * *", "UTC");
    assert_eq!(
        recurrence.next_after(utc("2026-01-01T08:30:14.9Z")),
        Some(utc("2026-01-01T08:30:15Z"))
    );
    assert_eq!(
        recurrence.next_after(utc("2026-01-01T08:30:15Z")),
        Some(utc("2026-01-02T08:30:15Z"))
    );
}

#[track_caller]
fn check_refused(expression: &str, zone: &str, parts: &[&str]) {
    let message = Recurrence::cron(expression, zone).unwrap_err().to_string();
    for part in parts {
        assert!(message.contains(part), "{part:?} is missing in: {message}");
    }
}

#[test]
fn what_is_wrong_with_an_expression_is_said_with_what_would_be_right() {
    check_refused("61 * * * *", "UTC", &["\"61\"", "minute", "0-59"]);
    check_refused("0 24 * * *", "UTC", &["\"24\"", "hour", "0-23"]);
    check_refused("0 0 0 32 * *", "UTC", &["\"32\"", "day", "1-31"]);
    check_refused("0 0 * Janury *", "UTC", &["\"Janury\"", "month", "JAN-DEC"]);
    check_refused("0 9 * * MON-FRY", "UTC", &["\"MON-FRY\"", "weekday", "SUN-SAT"]);
    check_refused("99 0 9 * * *", "UTC", &["\"99\"", "second", "0-59"]);
    for shape in ["", "  ", "* * * *", "0 0 0 1 1 * 2030", "@reboot", "@daily 5", "ünsinn"] {
        check_refused(shape, "UTC", &[&format!("{shape:?}"), "5 fields", "@daily"]);
    }
    check_refused("0 9 * * *", "Europe/Berln", &["\"Europe/Berln\"", "IANA", "Europe/Berlin"]);
    for zone in ["", "Etc/Unknown", "../../etc/passwd", "+01:00"] {
        check_refused("0 9 * * *", zone, &[&format!("{zone:?}"), "unknown"]);
    }
}

#[test]
fn an_expression_that_no_day_fits_is_refused() {
    for expression in ["0 0 30 2 *", "0 0 31 2,4,6,9,11 *", "* * * 30 2 *"] {
        let refused = Recurrence::cron(expression, "Europe/Berlin").unwrap_err();
        assert_eq!(refused, RecurrenceError::NeverFires { expression: expression.to_owned() });
        assert!(refused.to_string().contains("never fires"));
    }
}

#[test]
fn nothing_is_due_before_its_time_and_the_next_time_is_told() {
    let previous = utc("2026-05-04T09:00:00Z");
    for recurrence in [cron("0 * * * *", "UTC"), Recurrence::every(HOUR).unwrap()] {
        let early = recurrence.plan(previous, previous + HOUR - TICK);
        assert_eq!(early, RecurrenceStep { runs: vec![], previous, next: Some(previous + HOUR) });

        let due = previous + HOUR;
        let next = previous + 2 * HOUR;
        let late = recurrence.plan(previous, due + Duration::from_millis(3));
        assert_eq!(late, RecurrenceStep { runs: vec![due], previous: due, next: Some(next) });
    }
}

#[test]
fn each_policy_does_with_missed_times_what_it_says() {
    let start = utc("2026-05-04T09:00:00Z");
    let hours = |hours: &[u32]| hours.iter().map(|hour| start + *hour * HOUR).collect::<Vec<_>>();
    let on_time = start + 4 * HOUR + MINUTE;
    let late = on_time + TICK;
    let cases = [
        (MissedRuns::Skip, hours(&[4]), hours(&[])),
        (MissedRuns::RunOnce, hours(&[4]), hours(&[4])),
        (MissedRuns::RunAll { max: 0 }, hours(&[4]), hours(&[])),
        (MissedRuns::RunAll { max: 2 }, hours(&[2, 3, 4]), hours(&[3, 4])),
        (MissedRuns::RunAll { max: u16::MAX }, hours(&[1, 2, 3, 4]), hours(&[1, 2, 3, 4])),
    ];
    for recurrence in [cron("0 * * * *", "UTC"), Recurrence::every(HOUR).unwrap()] {
        for (missed, runs_on_time, runs_late) in cases.clone() {
            let recurrence = recurrence.clone().missed(missed);
            for (now, runs) in [(on_time, runs_on_time), (late, runs_late)] {
                let next = Some(start + 5 * HOUR);
                let expected = RecurrenceStep { runs, previous: start + 4 * HOUR, next };
                assert_eq!(recurrence.plan(start, now), expected, "{missed:?}");
            }
        }
    }
}

/// Checks once a minute for six hours; after three hours the clock is adjusted by `jump_s`.
fn runs_with_jump(recurrence: &Recurrence, start: SystemTime, jump_s: i64) -> Vec<SystemTime> {
    let mut previous = start;
    let mut runs = Vec::new();
    for minute in 1..=360 {
        let steady = start + minute * MINUTE;
        let now = match (minute > 180, jump_s >= 0) {
            (false, _) => steady,
            (true, true) => steady + Duration::from_secs(jump_s.unsigned_abs()),
            (true, false) => steady - Duration::from_secs(jump_s.unsigned_abs()),
        };
        let plan = recurrence.plan(previous, now);
        runs.extend(plan.runs);
        previous = plan.previous;
    }
    runs
}

#[test]
fn a_clock_set_by_an_hour_neither_repeats_nor_loses_a_time_of_the_calendar() {
    // From 23:00 to 05:00 in Berlin, over the end of summer time.
    let start = utc("2026-10-24T21:00:00Z");
    for expression in ["*/7 * * * *", "30 * * * *", "30 2 * * *", "0,10,20 1-3 * * *"] {
        let recurrence = cron(expression, "Europe/Berlin").missed(MissedRuns::RunAll { max: 100 });
        for jump_s in [-3600, 0, 3600] {
            let end = start + 6 * HOUR;
            let end =
                if jump_s < 0 { end - HOUR } else { end + Duration::from_secs(jump_s as u64) };
            let runs = runs_with_jump(&recurrence, start, jump_s);
            assert_eq!(runs, planned(&recurrence, start, end), "{expression}, {jump_s} s");
        }
    }
}

#[test]
fn a_fixed_rate_goes_on_within_an_interval_when_the_clock_is_set_back() {
    let recurrence = Recurrence::every(10 * MINUTE).unwrap();
    let start = utc("2026-05-04T09:00:00Z");
    assert_eq!(runs_with_jump(&recurrence, start, 0).len(), 36);
    assert_eq!(runs_with_jump(&recurrence, start, -3600).len(), 35);
    // One additional run covers the skipped hour.
    assert_eq!(runs_with_jump(&recurrence, start, 3600).len(), 37);
}

#[test]
fn a_clock_that_was_years_ahead_does_not_silence_the_calendar() {
    let now = utc("2026-05-04T09:10:00Z");
    let plan = cron("0 * * * *", "UTC").plan(utc("2099-01-01T00:00:00Z"), now);
    assert_eq!(plan.next, Some(utc("2026-05-04T10:00:00Z")));
}

#[test]
#[cfg_attr(windows, ignore = "its time ends sooner")]
fn the_ends_of_time_are_an_end_and_no_panic() {
    let rare = Recurrence::every(Duration::MAX).unwrap();
    let often = Recurrence::every(Duration::from_nanos(1)).unwrap();
    let daily = cron("@daily", "UTC");
    let now = SystemTime::UNIX_EPOCH;
    let last = now + Duration::from_secs(i64::MAX as u64);
    let first = now - Duration::from_secs(i64::MAX as u64);
    for recurrence in [&rare, &often, &daily] {
        for (previous, now) in [(first, last), (last, first), (now, last), (last, last)] {
            assert!(recurrence.plan(previous, now).runs.len() <= 1);
        }
    }
    assert_eq!(rare.next_after(now), None);
    assert_eq!(daily.next_after(last), None);
}

const EXPRESSIONS: [&str; 8] = [
    "30 2 * * *",
    "0,30 1-3 * * *",
    "*/20 * * * *",
    "*/15 2 * * *",
    "0 */2 * * *",
    "0 0 * * SUN",
    "59 23 L * *",
    "10 0 3 * * *",
];

/// Time zones and the time of a clock change: forward and back by an hour, by half an hour, at
/// midnight, and by a whole day.
const CHANGES: [(&str, &str); 7] = [
    ("Europe/Berlin", "2026-03-29T01:00:00Z"),
    ("Europe/Berlin", "2026-10-25T01:00:00Z"),
    ("America/New_York", "2026-11-01T06:00:00Z"),
    ("Australia/Lord_Howe", "2026-04-04T15:00:00Z"),
    ("Australia/Lord_Howe", "2026-10-03T15:30:00Z"),
    ("Africa/Cairo", "2026-04-23T22:00:00Z"),
    ("Pacific/Apia", "2011-12-30T10:00:00Z"),
];

proptest! {
    /// `plan` searches backwards from the current time, so it must find the same times as a forward
    /// search.
    #[test]
    fn what_is_due_is_what_was_planned_whatever_the_clocks_do(
        expression in prop::sample::select(&EXPRESSIONS[..]),
        (zone, change) in prop::sample::select(&CHANGES[..]),
        before_s in 0u64..100_000,
        after_s in 0u64..100_000,
    ) {
        let recurrence = cron(expression, zone).missed(MissedRuns::RunAll { max: u16::MAX });
        let previous = utc(change) - Duration::from_secs(before_s);
        let now = utc(change) + Duration::from_secs(after_s);
        let expected = planned(&recurrence, previous, now);
        prop_assert_eq!(expected.iter().collect::<BTreeSet<_>>().len(), expected.len());

        let plan = recurrence.plan(previous, now);
        prop_assert_eq!(&plan.runs, &expected);
        prop_assert_eq!(plan.next, recurrence.next_after(now));
    }

    #[test]
    fn any_text_is_an_expression_or_an_error(
        expression in "[-0-9*/,LW#+?@ ]{0,24}|([*0-9/,-]{1,4}|[LW#+?FRISUNJA0-9]{1,5}| ){5,12}",
    ) {
        if let Ok(recurrence) = Recurrence::cron(&expression, "Europe/Berlin") {
            prop_assert!(recurrence.next_after(utc("2026-03-29T00:30:00Z")).is_some());
        }
    }
}
