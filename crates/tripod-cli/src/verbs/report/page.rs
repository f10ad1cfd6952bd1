//! Writes the HTML page: a template, its style and scripts, and the data of the run as JSON.
//!
//! The scripts create all visible content, and insert names only as text, so no name can become
//! markup. This file ensures that the data cannot close the element that contains it.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::io::{self, Write};

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::activity::{self, CommandCounts};
use super::outputs::{self, FailedOutput};
use super::totals::RunTotals;
use crate::verbs::limits::LimitTimes;
use tripod_batch::log::event::SampleEvent;
use tripod_batch::log::machines::Machine;
use tripod_batch::log::{AttemptEnd, LoggedAttempt, RunLog};

/// The maximum number of attempts on the page: about 15 MB, which a browser opens in seconds. If
/// the run has more, the page keeps the failed attempts and the longest ones.
const ATTEMPTS_MAX: usize = 200_000;
/// The maximum number of points in a plot: more than a screen has columns.
const POINTS_MAX: usize = 4000;
/// The approximate limit for the length of all command texts together. Each text may have at least
/// [`TEXT_CHARS_MIN`] characters.
const TEXTS_CHARS_MAX: usize = 8_000_000;
const TEXT_CHARS_MIN: usize = 80;
const TEXT_CHARS_MAX: usize = 1000;

const PAGE: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/page.css");
const SCRIPT: &str = concat!(
    include_str!("page/data.js"),
    include_str!("page/text.js"),
    include_str!("page/plot.js"),
    include_str!("page/timeline.js"),
    include_str!("page/series.js"),
    include_str!("page/prediction.js"),
    include_str!("page/summary.js"),
    include_str!("page/machines.js"),
    include_str!("page/table.js"),
);

/// Writes the page of a run.
pub(super) fn write(log: &RunLog, totals: &RunTotals, out: &mut dyn Write) -> io::Result<()> {
    let data = html_safe_json(&PageData::of(log, totals))?;
    let mut rest = PAGE;
    for (marker, part) in [("{{style}}", STYLE), ("{{data}}", &data), ("{{script}}", SCRIPT)] {
        let (before, after) = rest.split_once(marker).expect("the page has a marker for each part");
        write!(out, "{before}{part}")?;
        rest = after;
    }
    out.write_all(rest.as_bytes())
}

/// JSON without any `<`, so that it can be embedded in an HTML element.
fn html_safe_json(value: &impl Serialize) -> serde_json::Result<String> {
    // In JSON, `<` occurs only in strings, where it can be escaped.
    Ok(serde_json::to_string(value)?.replace('<', r"\u003c"))
}

/// The data for the scripts.
#[derive(Serialize)]
struct PageData<'a> {
    directory: Cow<'a, str>,
    template: &'a [String],
    totals: &'a RunTotals,
    /// A sentence on what has limited the run.
    limit: String,
    periods: Vec<[u64; 2]>,
    end_ms: u64,
    lanes: u32,
    commands: CommandColumns<'a>,
    attempts: AttemptColumns<'a>,
    pauses: PauseColumns,
    queue: Value,
    memory: Value,
    failures: Vec<FailedOutput>,
    machines: Vec<&'a Machine>,
}

impl<'a> PageData<'a> {
    fn of(log: &'a RunLog, totals: &'a RunTotals) -> Self {
        let attempts = select_attempts(&log.attempts, ATTEMPTS_MAX);
        let lanes = log.attempts.iter().map(|attempt| attempt.lane + 1).max().unwrap_or(0);
        Self {
            directory: log.directory.to_string_lossy(),
            template: &log.template,
            totals,
            limit: LimitTimes::between(log, 0, log.end_ms).sentence(log),
            periods: log.periods.iter().map(|s| [s.start_ms, s.start_unix_ms]).collect(),
            end_ms: log.end_ms,
            lanes,
            commands: CommandColumns::of(log, &attempts),
            attempts: AttemptColumns::of(&attempts),
            pauses: PauseColumns::of(&attempts),
            queue: plot(&activity::over_time(log), &QUEUE_COLUMNS),
            memory: plot(&log.memory, &MEMORY_COLUMNS),
            failures: outputs::failures(log),
            machines: log.machines.by_name.values().collect(),
        }
    }
}

/// Selects at most `count_max` attempts, in their order: the failed attempts take precedence, and
/// then the longest.
fn select_attempts(attempts: &[LoggedAttempt], count_max: usize) -> Vec<&LoggedAttempt> {
    let mut selected: Vec<&LoggedAttempt> = attempts.iter().collect();
    if selected.len() > count_max {
        selected.sort_by_key(|a| (a.end == AttemptEnd::Succeeded, Reverse(a.wall_ms)));
        selected.truncate(count_max);
        selected.sort_by_key(|attempt| attempt.start_ms);
    }
    selected
}

/// A column of numbers, each serialized as its difference to the previous number. Most differences
/// are short, which makes the page smaller.
struct Deltas(Vec<u64>);

impl Serialize for Deltas {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut last = 0;
        serializer.collect_seq(self.0.iter().map(|value| {
            let difference = value.wrapping_sub(last).cast_signed();
            last = *value;
            difference
        }))
    }
}

/// The texts of the commands, without their common parts.
#[derive(Serialize)]
struct CommandColumns<'a> {
    number: Deltas,
    prefix: &'a str,
    suffix: &'a str,
    text: Vec<Cow<'a, str>>,
}

impl<'a> CommandColumns<'a> {
    fn of(log: &'a RunLog, attempts: &[&LoggedAttempt]) -> Self {
        let mut numbers: Vec<u64> = attempts.iter().map(|attempt| attempt.number).collect();
        numbers.sort_unstable();
        numbers.dedup();
        let texts: Vec<&str> = numbers.iter().map(|number| &*log.commands[number].text).collect();
        let (prefix, suffix) = if log.has_names { ("", "") } else { common_ends(&texts) };
        let chars_max = TEXTS_CHARS_MAX / texts.len().max(1);
        let chars_max = chars_max.clamp(TEXT_CHARS_MIN, TEXT_CHARS_MAX);
        let text = |(number, text): (&u64, &'a str)| {
            let middle = truncate(&text[prefix.len()..text.len() - suffix.len()], chars_max);
            if log.has_names { format!("{}: {middle}", log.title(*number)).into() } else { middle }
        };
        let text = numbers.iter().zip(texts).map(text).collect();
        Self { prefix, suffix, text, number: Deltas(numbers) }
    }
}

/// The words or directories that all texts begin with, and the words that all end with.
fn common_ends<'a>(texts: &[&'a str]) -> (&'a str, &'a str) {
    let [first, others @ ..] = texts else { return ("", "") };
    let mut prefix = *first;
    for text in others {
        prefix = &prefix[..shared_len(prefix.chars(), text.chars())];
    }
    prefix = &prefix[..prefix.rfind([' ', '/']).map_or(0, |last| last + 1)];
    let mut suffix = &first[prefix.len()..];
    for text in others {
        let rest = &text[prefix.len()..];
        let len = shared_len(suffix.chars().rev(), rest.chars().rev());
        suffix = &suffix[suffix.len() - len..];
    }
    (prefix, suffix.find(' ').map_or("", |first| &suffix[first..]))
}

/// The length in bytes of the common beginning of `a` and `b`.
fn shared_len(a: impl Iterator<Item = char>, b: impl Iterator<Item = char>) -> usize {
    a.zip(b).take_while(|(a, b)| a == b).map(|(a, _)| a.len_utf8()).sum()
}

fn truncate(text: &str, chars_max: usize) -> Cow<'_, str> {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}\u{2026}", &text[..end]).into(),
        None => text.into(),
    }
}

/// The attempts by column; unknown values are 0.
#[derive(Serialize)]
struct AttemptColumns<'a> {
    number: Deltas,
    start_ms: Deltas,
    wall_ms: Deltas,
    processor_ms: Deltas,
    lane: Deltas,
    /// For each attempt, an index into the script's list `ENDS`.
    end: Deltas,
    /// An index into `reasons`.
    reason: Deltas,
    reasons: Vec<Cow<'a, str>>,
    /// An index into `workers`.
    worker: Deltas,
    workers: Vec<Cow<'a, str>>,
    memory_peak_bytes: Deltas,
    memory_reserved_bytes: Deltas,
    predicted_ms: Deltas,
    paused_ms: Deltas,
    /// An index into `pause_reasons`.
    pause_reason: Deltas,
    pause_reasons: Vec<Cow<'a, str>>,
}

impl<'a> AttemptColumns<'a> {
    fn of(attempts: &[&'a LoggedAttempt]) -> Self {
        let column =
            |value: fn(&LoggedAttempt) -> u64| Deltas(attempts.iter().map(|a| value(a)).collect());
        let (reason, reasons) = deduplicate(attempts.iter().map(|attempt| attempt.reason.as_str()));
        let (worker, workers) =
            deduplicate(attempts.iter().map(|it| it.worker.as_deref().unwrap_or_default()));
        let (pause_reason, pause_reasons) =
            deduplicate(attempts.iter().map(|it| it.paused_for.map_or("", |bound| bound.reason())));
        Self {
            paused_ms: column(|a| a.paused_ms.unwrap_or(0)),
            pause_reason,
            pause_reasons,
            worker,
            workers,
            number: column(|a| a.number),
            start_ms: column(|a| a.start_ms),
            wall_ms: column(|a| a.wall_ms),
            processor_ms: column(|a| a.processor_ms),
            lane: column(|a| a.lane.into()),
            end: column(|a| a.end as u64),
            reason,
            reasons,
            memory_peak_bytes: column(|a| a.memory_peak_bytes.unwrap_or(0)),
            memory_reserved_bytes: column(|a| a.memory_reserved_bytes),
            predicted_ms: column(|a| a.predicted_ms.unwrap_or(0)),
        }
    }
}

/// The pauses of the attempts by column.
#[derive(Serialize)]
struct PauseColumns {
    /// An index into the columns of the attempts.
    attempt: Deltas,
    start_ms: Deltas,
    end_ms: Deltas,
}

impl PauseColumns {
    fn of(attempts: &[&LoggedAttempt]) -> Self {
        let pauses = attempts.iter().zip(0..).flat_map(|(attempt, index)| {
            attempt.pauses_ms.iter().map(move |pause| (index, pause.start, pause.end))
        });
        let (attempt, start_ms, end_ms) = pauses.collect();
        Self { attempt: Deltas(attempt), start_ms: Deltas(start_ms), end_ms: Deltas(end_ms) }
    }
}

/// Removes duplicates; returns the index of each given phrase, and the phrases.
fn deduplicate<'a>(given: impl Iterator<Item = &'a str>) -> (Deltas, Vec<Cow<'a, str>>) {
    let mut indices = HashMap::new();
    let mut phrases = Vec::new();
    let index_of = |phrase| {
        *indices.entry(phrase).or_insert_with(|| {
            phrases.push(truncate(phrase, TEXT_CHARS_MAX));
            phrases.len() as u64 - 1
        })
    };
    (Deltas(given.map(index_of).collect()), phrases)
}

/// The name of a column, and its value in a sample.
type Column<T> = (&'static str, fn(&T) -> u64);

/// Converts a series to columns of at most [`POINTS_MAX`] buckets. Each bucket has the maximum of
/// its samples, so that peaks stay visible.
fn plot<T>(series: &[(u64, T)], columns: &[Column<T>]) -> Value {
    let buckets = series.chunks(series.len().div_ceil(POINTS_MAX).max(1));
    let mut plot = json!({ "at_ms": Deltas(buckets.clone().map(|bucket| bucket[0].0).collect()) });
    for &(name, value) in columns {
        let maximum = |bucket: &[(u64, T)]| bucket.iter().map(|(_, sample)| value(sample)).max();
        plot[name] = json!(Deltas(buckets.clone().filter_map(maximum).collect()));
    }
    plot
}

const QUEUE_COLUMNS: [Column<CommandCounts>; 3] = [
    ("running", |activity| activity.running),
    ("paused", |activity| activity.paused),
    ("waiting", |activity| activity.waiting),
];

const MEMORY_COLUMNS: [Column<SampleEvent>; 3] = [
    ("used_bytes", |sample| sample.memory_used_bytes),
    ("reserved_bytes", |sample| sample.memory_reserved_bytes),
    ("budget_bytes", |sample| sample.memory_budget_bytes),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_ends_consist_of_whole_words() {
        for (texts, ends) in [
            (
                &["xz -9 logs/a1.log | wc -c", "xz -9 logs/a2.log | wc -c"][..],
                ("xz -9 logs/", " | wc -c"),
            ),
            (&["sleep 1", "sleep 1"], ("sleep ", "")),
            (&["wc \u{e9}", "wc \u{e8}"], ("wc ", "")),
            (&["a b c"], ("a b ", "")),
            (&["", "x"], ("", "")),
            (&[], ("", "")),
        ] {
            assert_eq!(common_ends(texts), ends);
        }
    }

    #[test]
    fn a_column_holds_differences() {
        let json = serde_json::to_string(&Deltas(vec![5, 7, 7, 0, 1 << 40])).unwrap();
        assert_eq!(json, "[5,2,0,-7,1099511627776]");
    }

    #[test]
    fn data_cannot_close_its_element() {
        let out = html_safe_json(&["</script><script>", "<!--"]).unwrap();
        assert!(!out.contains('<'));
        let read: [String; 2] = serde_json::from_str(&out).unwrap();
        assert_eq!(read, ["</script><script>", "<!--"]);
    }
}
