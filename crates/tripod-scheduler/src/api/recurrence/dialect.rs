//! Translates cron expressions of cron, Quartz and others to the syntax of `croner`.
//!
//! An expression that means different days in two of these dialects is refused. For example, Quartz
//! counts weekdays from 1.

use super::RecurrenceError;

/// An expression in the syntax of `croner`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Translated {
    pub(super) expression: String,
    /// The time zone from a leading `CRON_TZ=`.
    pub(super) zone: Option<String>,
    /// Whether both day and weekday must match. cron(8) requires that if one of them begins with
    /// `*`, such as `*/2`.
    pub(super) wants_both_days: bool,
}

/// A field whose values wrap around: its lowest and highest value, and the names from the lowest
/// on.
struct Field {
    min: u32,
    max: u32,
    names: &'static [&'static str],
}

const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

const FIELDS: [Field; 6] = [
    Field { min: 0, max: 59, names: &[] },
    Field { min: 0, max: 59, names: &[] },
    Field { min: 0, max: 23, names: &[] },
    Field { min: 1, max: 31, names: &[] },
    Field { min: 1, max: 12, names: &MONTHS },
    Field { min: 0, max: 6, names: &WEEKDAYS },
];

pub(super) fn translate(expression: &str) -> Result<Translated, RecurrenceError> {
    let (zone, expression) = split_zone(expression);
    if expression.eq_ignore_ascii_case("@midnight") {
        let expression = "@daily".to_owned();
        return Ok(Translated { expression, zone, wants_both_days: false });
    }
    let texts: Vec<&str> = expression.split_whitespace().collect();
    let [.., day, _, weekday] = texts[..] else {
        return Ok(Translated { expression: expression.to_owned(), zone, wants_both_days: false });
    };
    if counts_weekdays(weekday, day == "?") {
        return Err(RecurrenceError::AmbiguousWeekday { text: weekday.to_owned() });
    }
    let is_free = |text: &str| matches!(text, "*" | "?");
    let wants_both_days =
        !is_free(day) && !is_free(weekday) && (day.starts_with('*') || weekday.starts_with('*'));
    let first = FIELDS.len().saturating_sub(texts.len());
    let fields = texts.iter().enumerate().map(|(place, text)| match FIELDS.get(first + place) {
        Some(field) => text.split(',').map(|item| field.item(item)).collect::<Vec<_>>().join(","),
        None => (*text).to_owned(),
    });
    let expression = fields.collect::<Vec<_>>().join(" ");
    Ok(Translated { expression, zone, wants_both_days })
}

/// Removes a leading `CRON_TZ=Europe/Berlin` or `TZ=...`.
fn split_zone(expression: &str) -> (Option<String>, &str) {
    let expression = expression.trim();
    let named = ["CRON_TZ=", "TZ="].iter().find_map(|name| expression.strip_prefix(name));
    match named.and_then(|rest| rest.split_once(char::is_whitespace)) {
        Some((zone, rest)) => (Some(zone.to_owned()), rest.trim_start()),
        None => (None, expression),
    }
}

/// Whether a number in the weekday field may come from Quartz, where Sunday is 1 instead of 0 as in
/// cron. This is the case if the day field is `?`, and in forms such as `6L` and `6#2`.
fn counts_weekdays(text: &str, is_beside_question_mark: bool) -> bool {
    let counts = |item: &str| item.starts_with(|first: char| first.is_ascii_digit());
    let is_of_quartz = |item: &str| is_beside_question_mark || item.contains(['L', 'l', '#']);
    text.split(',').any(|item| counts(item) && is_of_quartz(item))
}

impl Field {
    /// Expands syntax that `croner` lacks: `0/5`, and ranges that wrap around, such as `FRI-MON`
    /// and `22-4`.
    fn item(&self, item: &str) -> String {
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, step.parse::<u32>().ok()),
            None => (item, Some(1)),
        };
        let Some(step) = step.filter(|step| *step > 0) else { return item.to_owned() };
        let wrapped = match range.split_once('-') {
            Some((from, to)) => self.value(from).zip(self.value(to)).filter(|(from, to)| from > to),
            None if item.contains('/') => self.value(range).map(|from| (from, self.max)),
            None => None,
        };
        let Some((from, to)) = wrapped else { return item.to_owned() };
        let count = self.max - self.min + 1;
        let len = (to + count - from) % count;
        let values = (0..=len).step_by(step as usize);
        let values = values.map(|after| self.min + (from - self.min + after) % count);
        values.map(|value| value.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Returns the value of a number or a name.
    fn value(&self, text: &str) -> Option<u32> {
        let named = self.names.iter().position(|name| name.eq_ignore_ascii_case(text));
        let value = match named {
            Some(place) => self.min + u32::try_from(place).ok()?,
            // Both 0 and 7 are Sunday.
            None if self.max == 6 && text == "7" => 7,
            None => text.parse().ok()?,
        };
        (self.min..=self.max.max(if self.max == 6 { 7 } else { 0 }))
            .contains(&value)
            .then_some(value)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[track_caller]
    fn check(expression: &str, expected: &str, wants_both_days: bool) {
        let translated = translate(expression).unwrap();
        assert_eq!(translated.expression, expected, "{expression}");
        assert_eq!(translated.wants_both_days, wants_both_days, "{expression}");
    }

    #[test]
    fn what_is_plain_stays() {
        for expression in
            ["0 9 * * MON-FRI", "*/5 1-3/2 1,15 JAN 0", "15 30 8 * * *", "30 23 L * *"]
        {
            check(expression, expression, false);
        }
        check("0 12 * * 5-7", "0 12 * * 5-7", false);
    }

    #[test]
    fn other_forms_are_written_out() {
        check("0/15 * * * *", "0,15,30,45 * * * *", false);
        check("5/20 * * * *", "5,25,45 * * * *", false);
        check("0 22-4 * * *", "0 22,23,0,1,2,3,4 * * *", false);
        check("0 22-4/2 * * *", "0 22,0,2,4 * * *", false);
        check("0 9 * NOV-feb FRI-MON", "0 9 * 11,12,1,2 5,6,0,1", false);
        check("@midnight", "@daily", false);
    }

    #[test]
    fn a_day_that_begins_with_a_star_restricts_the_other() {
        check("0 0 */2 * TUE", "0 0 */2 * TUE", true);
        check("0 0 1 * */2", "0 0 1 * */2", true);
        check("0 0 1,15 * FRI", "0 0 1,15 * FRI", false);
        check("0 0 */2 * *", "0 0 */2 * *", false);
    }

    #[test]
    fn weekdays_that_quartz_counts_otherwise_are_refused() {
        for expression in ["0 0 12 ? * 2-6", "0 12 * * 6L", "0 12 * * 6#3", "0 12 ? * MON,3"] {
            let refused = translate(expression).unwrap_err();
            assert_matches!(refused, RecurrenceError::AmbiguousWeekday { .. });
        }
        check("0 12 ? * FRIL", "0 12 ? * FRIL", false);
        check("0 12 * * FRI#2", "0 12 * * FRI#2", false);
    }
}
