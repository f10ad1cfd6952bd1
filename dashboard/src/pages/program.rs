//! Shows the scheduler's tasks in a program, which the page knows only from metrics: the tasks that
//! block their threads, and the heap of tasks.

use tripod_frames::SeriesView;

use super::parts::{number, table, wide};
use crate::format::{NONE, bytes, count, duration, many};
use crate::live::{HEAP, Live, label};
use crate::view::{Element, block, element, text};

/// How many tasks or kinds to list.
const LINES_MAX: usize = 10;

/// Lists the tasks that are blocking their threads now. The task that has blocked for longest comes
/// first.
pub(super) fn attention(live: &Live) -> Option<Element> {
    let (tasks, more) = largest(live, "tripod_scheduler_task_blocking_seconds");
    let lines = tasks.iter().map(|task| {
        let kind = label(task, "kind").filter(|kind| !kind.is_empty());
        let time = duration((task.value.as_f64() * 1000.0) as u64);
        element("li")
            .key(task.id)
            .with(text("b", format!("Task {}", label(task, "task").unwrap_or(NONE))))
            .all(kind.map(|kind| text("span", " of kind ").with(text("code", kind))))
            .text(format!(" has blocked its thread for {time}. It was submitted at "))
            .with(text("code", label(task, "location").unwrap_or(NONE)))
    });
    let more = (more > 0).then(|| text("li", format!("and {} more", count(more))));
    (!tasks.is_empty()).then(|| {
        block("section", "attention")
            .key("blocking")
            .with(text("h2", "Needs attention"))
            .with(element("ul").all(lines).all(more))
    })
}

/// The heap by kind and by task, if the program counts it.
pub(super) fn heap(live: &Live) -> Option<Element> {
    let total_bytes = live.total(HEAP)?;
    let paused = match live.all("tripod_scheduler_paused") as u64 {
        0 => "No task is paused.".to_owned(),
        paused => format!("{} paused until the budget has room.", many(paused, "task")),
    };
    let tables = block("div", "plots").with(kinds(live, total_bytes)).all(tasks(live));
    Some(
        element("section")
            .key("heap")
            .with(text("h2", "Heap of tasks"))
            .with(text("p", format!("{} in all. {paused}", bytes(total_bytes))))
            .with(tables),
    )
}

fn kinds(live: &Live, total_bytes: f64) -> Element {
    let name = "tripod_scheduler_kind_heap_bytes";
    let ((kinds, more), named_bytes) = (largest(live, name), live.all(name));
    // The gauges are read one after the other, so a difference may be below zero.
    let row =
        |name: Element, size: f64| element("tr").with(name).with(number(bytes(size.max(0.0))));
    let listed_bytes: f64 = kinds.iter().map(|kind| kind.value.as_f64()).sum();
    let others = text("td", many(more, "other kind"));
    let rows = element("tbody")
        .all(kinds.iter().map(|kind| row(cell(kind, "kind"), kind.value.as_f64())))
        .all((more > 0).then(|| row(others, named_bytes - listed_bytes)))
        .with(row(text("td", "Tasks without a kind"), total_bytes - named_bytes));
    wide(table(&["Kind", "#Heap"]).with(rows), "Heap by kind")
}

fn tasks(live: &Live) -> Option<Element> {
    let (tasks, _) = largest(live, "tripod_scheduler_task_heap_bytes");
    let rows = tasks.iter().map(|task| {
        element("tr")
            .with(text("td", label(task, "task").unwrap_or(NONE)))
            .with(cell(task, "kind"))
            .with(cell(task, "location"))
            .with(number(bytes(task.value.as_f64())))
    });
    let head = table(&["Largest tasks", "Kind", "Submitted at", "#Heap"]);
    (!tasks.is_empty()).then(|| wide(head.with(element("tbody").all(rows)), "Largest tasks"))
}

fn cell(series: &SeriesView<'_>, name: &str) -> Element {
    let value = label(series, name).filter(|value| !value.is_empty());
    element("td").with(text("code", value.unwrap_or(NONE)))
}

/// The series with this name that have the highest values, in descending order, and the number of
/// series that are left out.
fn largest<'a>(live: &'a Live, name: &'a str) -> (Vec<SeriesView<'a>>, u64) {
    let mut largest = Vec::<SeriesView<'_>>::new();
    let mut more = 0;
    // The sort of the standard library would add kilobytes to the page.
    for series in live.named(name) {
        let place = largest.partition_point(|other| other.value.as_f64() >= series.value.as_f64());
        largest.insert(place, series);
        more += u64::from(largest.len() > LINES_MAX);
        largest.truncate(LINES_MAX);
    }
    (largest, more)
}
