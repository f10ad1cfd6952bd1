//! The timeline of a task: each start, with its worker, its duration, its memory and how it has
//! ended.

use tripod_api::{History, Start, StartOutcome, Task, Time};
use tripod_headline::{LEFT_OUT, headline};

use super::parts::{badge, number, state, table, time, verbatim, wide, worker_name};
use super::tasks::shown_state;
use crate::app::App;
use crate::format::{NONE, bytes, count, duration, many};
use crate::view::{Element, block, element, text};

/// The time that the bars cover: from when the task was added to its end, or to now.
#[derive(Clone, Copy)]
struct Scale {
    from_ms: u64,
    length_ms: u64,
}

impl Scale {
    /// A line between two times. Its round ends make even the shortest line visible.
    fn line(self, class: &'static str, from_ms: u64, to_ms: u64) -> Element {
        let place = |ms: u64| {
            let share = ms.saturating_sub(self.from_ms) as f64 / self.length_ms.max(1) as f64;
            format!("{:.1}%", 100.0 * share.min(1.0))
        };
        block("svg:line", class)
            .set("x1", place(from_ms))
            .set("x2", place(to_ms))
            .set("y1", "50%")
            .set("y2", "50%")
    }
}

/// How long a start has taken, or has been running.
pub(super) fn took_ms(app: &App, start: &Start) -> u64 {
    start.duration_ms.unwrap_or_else(|| app.server_ms().saturating_sub(start.started_at.as_ms()))
}

fn end_ms(app: &App, start: &Start) -> u64 {
    start.started_at.as_ms().saturating_add(took_ms(app, start))
}

/// The section with the timeline. `None` for a task that has not started.
pub(super) fn section(app: &App, task: &Task, history: &History) -> Option<Element> {
    let last = history.starts.last()?;
    let waits = last.duration_ms.is_some() && !task.state.is_final() && task.lease.is_none();
    let from_ms = task.added_at.as_ms();
    let to_ms = end_ms(app, last).max(if waits { app.server_ms() } else { 0 });
    let scale = Scale { from_ms, length_ms: to_ms.saturating_sub(from_ms) };
    let span = format!("{} later", duration(scale.length_ms));
    let started = format!("Started, {}", app.zone.name(last.started_at.as_ms()));
    let columns =
        ["#No.", "Outcome", "Worker", &started, "#Wait before", "#Ran", "#Peak memory", &span];
    let mut table = table(&columns);
    // When the task began to wait for the next start; `None` if the starts before that one are no
    // longer kept.
    let mut since_ms = Some(from_ms);
    for (place, start) in history.starts.iter().enumerate() {
        // Count the starts, since the count of attempts begins again with each saved step.
        let ordinal = place as u64 + 1 + if place == 0 { 0 } else { u64::from(history.omitted) };
        let mut rows = rows(app, task, (ordinal, start), since_ms, scale);
        since_ms = Some(end_ms(app, start));
        if place == 0 && history.omitted > 0 {
            let says = format!("{} no longer kept", many(history.omitted.into(), "further start"));
            (rows, since_ms) = (rows.with(below(block("p", "quiet").text(says))), None);
        }
        table = table.with(rows.key(ordinal));
    }
    let next = waits.then(|| next(app, task, end_ms(app, last), scale));
    Some(
        block("section", "timeline")
            .key("timeline")
            .with(text("h2", "Timeline"))
            .with(wide(table.all(next), "Timeline")),
    )
}

/// The row of a start, and another one that says why it has ended.
fn rows(
    app: &App,
    task: &Task,
    (ordinal, start): (u64, &Start),
    since_ms: Option<u64>,
    scale: Scale,
) -> Element {
    let (class, mark) = match start.outcome {
        StartOutcome::Running => ("badge running", "▶"),
        StartOutcome::Succeeded => ("badge succeeded", "✓"),
        StartOutcome::Failed => ("badge dead", "✕"),
        StartOutcome::Waited => ("badge waiting", "○"),
        StartOutcome::Returned => ("badge returned", "↩"),
        _ => ("badge cancelled", "–"),
    };
    let started_ms = start.started_at.as_ms();
    let waited = since_ms.map(|ms| duration(started_ms.saturating_sub(ms)));
    let peak = start.memory_peak_bytes.map(|peak| bytes(peak as f64));
    let bars = track().all(since_ms.map(|ms| scale.line("wait", ms, started_ms))).with(scale.line(
        class,
        started_ms,
        end_ms(app, start),
    ));
    let row = element("tr")
        .with(number(count(ordinal)).set("title", format!("Attempt {}", start.attempt)))
        .with(element("td").with(badge(class, mark, start.outcome.as_str())))
        .with(text("td", worker_name(&start.worker)).set("title", &start.worker))
        .with(element("td").with(clock(app, start.started_at)))
        .with(measure("after", waited))
        .with(measure("ran", Some(duration(took_ms(app, start)))))
        .with(measure("peak", peak))
        .with(element("td").with(bars));
    let detail = start.detail.as_deref().map(|detail| match start.outcome {
        StartOutcome::Failed => error(task, start, detail),
        _ => block("p", "quiet").text(detail),
    });
    element("tbody").with(row).all(detail.map(below))
}

/// The last row of a task that waits for another start.
fn next(app: &App, task: &Task, since_ms: u64, scale: Scale) -> Element {
    let now_ms = app.server_ms();
    let start = (task.run_at.as_ms() > now_ms).then(|| time(app, task.run_at));
    let row = element("tr")
        .with(element("td"))
        .with(element("td").with(state(shown_state(task))))
        .with(element("td"))
        .with(element("td").all(start))
        .with(measure("waiting", Some(duration(now_ms.saturating_sub(since_ms)))))
        .with(element("td"))
        .with(element("td"))
        .with(element("td").with(track().with(scale.line("wait", since_ms, now_ms))));
    element("tbody").key("next").with(row)
}

fn track() -> Element {
    element("svg:svg").set("aria-hidden", "true")
}

/// A cell with a number. A narrow screen has no column heads, and shows `name` instead.
fn measure(name: &'static str, value: Option<String>) -> Element {
    match value {
        Some(value) => number(value).set("data-name", name),
        None => number(NONE),
    }
}

/// Shows the time of day, which tells starts apart that are all "3 h ago". The date appears as a
/// tooltip.
fn clock(app: &App, time: Time) -> Element {
    text("time", app.zone.time_of_day(time.as_ms())).set("title", app.zone.exact(time.as_ms()))
}

fn below(content: Element) -> Element {
    let cell = element("td").set("colspan", "7").with(content);
    block("tr", "detail").with(element("td")).with(cell)
}

/// The headline of an error. If the error has more lines, a click shows them.
fn error(task: &Task, start: &Start, shortened: &str) -> Element {
    // Only the task's last error is kept whole.
    let last = task.end.as_ref().filter(|end| {
        Some(end.at.as_ms())
            == start.duration_ms.map(|ms| start.started_at.as_ms().saturating_add(ms))
    });
    // The history has a long error without its middle.
    let head = shortened.split_once(LEFT_OUT).map_or(shortened, |(head, _)| head.trim_end());
    let whole = last.and_then(|end| end.error.as_deref()).filter(|it| it.starts_with(head));
    let error = whole.unwrap_or(shortened);
    let line = block("code", "error").text(headline(error));
    match error.trim().contains('\n') {
        true => element("details").with(element("summary").with(line)).with(verbatim(error)),
        false => line,
    }
}
