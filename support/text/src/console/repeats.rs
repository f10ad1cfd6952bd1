//! Summarises a warning that keeps recurring. The log shows its first occurrences, and then one
//! line a minute with a count.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

const PERIOD: Duration = Duration::from_secs(60);

/// How many identical lines are written in full before they are only counted. Their timestamps may
/// help to find the cause.
const WRITTEN_MAX: u64 = 3;

/// How many different lines are counted. Any further line is always written.
const LINES_MAX: usize = 1_000;

/// The warnings and errors of the last period, by their texts.
#[derive(Debug, Default)]
struct Repeats(BTreeMap<String, RepeatCounts>);

#[derive(Debug)]
struct RepeatCounts {
    since: Instant,
    written: u64,
    left_out: u64,
}

/// `None` until [`start`].
static REPEATS: Mutex<Option<Repeats>> = Mutex::new(None);

fn lock() -> MutexGuard<'static, Option<Repeats>> {
    REPEATS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Repeats {
    /// Counts a line, and returns whether to write it.
    fn admit(&mut self, now: Instant, text: String) -> bool {
        if self.0.len() >= LINES_MAX && !self.0.contains_key(&text) {
            return true;
        }
        let seen =
            self.0.entry(text).or_insert(RepeatCounts { since: now, written: 0, left_out: 0 });
        let is_written = seen.written < WRITTEN_MAX;
        *(if is_written { &mut seen.written } else { &mut seen.left_out }) += 1;
        is_written
    }

    /// Ends the periods that are over at `now`. Returns each line that was left out in those
    /// periods, with its count.
    fn take_sums(&mut self, now: Instant) -> Vec<(String, u64)> {
        let mut sums = Vec::new();
        self.0.retain(|text, seen| {
            if now < seen.since + PERIOD {
                return true;
            }
            let left_out = std::mem::take(&mut seen.left_out);
            sums.extend((left_out > 0).then(|| (text.clone(), left_out)));
            seen.since = now;
            left_out > 0
        });
        sums
    }
}

/// Leaves repeated warnings and errors out of the log.
#[derive(Debug)]
pub(super) struct RepeatFilter;

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || metadata.target() == module_path!() {
            return true;
        }
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(text, " {value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
        });
        lock().as_mut().is_none_or(|repeats| repeats.admit(Instant::now(), text))
    }
}

/// Begins to count repeated lines. From now on, [`log_sums`] has to be called regularly.
pub(super) fn start() {
    *lock() = Some(Repeats::default());
}

pub(super) fn log_sums() {
    log_sums_at(Instant::now());
}

/// Logs how often each repeated line was left out, even if its counting period is not over.
pub(super) fn log_last_sums() {
    log_sums_at(Instant::now() + PERIOD);
}

fn log_sums_at(now: Instant) {
    let sums = lock().as_mut().map(|repeats| repeats.take_sums(now));
    for (text, times) in sums.into_iter().flatten() {
        tracing::warn!("repeated {times} more times:{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_gets_three_lines_and_then_one_sum_a_minute_until_it_ends() {
        let mut repeats = Repeats::default();
        let start = Instant::now();
        let mut written = 0;
        let mut sums = Vec::new();
        for second in 0..300 {
            let now = start + Duration::from_secs(second);
            sums.extend(repeats.take_sums(now).into_iter().map(|(_, times)| times));
            written += u32::from(second < 130 && repeats.admit(now, "full".to_owned()));
        }
        assert_eq!((written, sums), (3, vec![57, 60, 10]));
        assert!(repeats.admit(start + 5 * PERIOD, "full".to_owned()));
    }
}
