//! Rate, failures, duration and memory of each kind of task.

use std::cell::RefCell;

use tripod_api::{EndedLeases, Filter, KindHistory, KindWork};

use super::parts::{link, loading, name_search, number, problem, ranges, timeline, wide};
use crate::app::App;
use crate::format::{self, count};
use crate::place::{MINUTES, PageParameters, Place};
use crate::plot::{self, Line, Meaning, Unit, plot};
use crate::view::{Element, Node, block, element, text};

const ROWS_MAX: usize = 200;
const CURVES_MAX: usize = 6;
/// How many failing kinds the overview names, and how many slow ones.
const NAMED_MAX: usize = 3;

/// The name that stands for all kinds that have no figures of their own.
const OTHERS: &str = "(others)";

type Measure = fn(&EndedLeases) -> u64;

/// The columns of numbers: each with its heading, its name in an address, and what it sorts by.
const COLUMNS: [(&str, &str, Measure); 5] = [
    ("Succeeded", "succeeded", |it| it.succeeded),
    ("A minute", "rate", |it| it.succeeded),
    ("Failed attempts", "failed", |it| it.failed),
    ("Mean duration", "duration", mean_ms),
    ("Peak memory", "memory", |it| it.memory_peak_bytes.unwrap_or(0)),
];

pub(super) fn page(app: &App, parameters: &PageParameters) -> Vec<Node> {
    let fields = block("div", "fields").with(name_search("Name", &parameters.search));
    let content = match app.data.kinds(parameters.minutes) {
        Some(history) => content(app, history, parameters),
        None => app.data.kinds.problem().map_or_else(loading, problem),
    };
    vec![text("h1", "Kinds").into(), fields.with(ranges(app)).into(), content.into()]
}

/// The kinds that fail most and those that take longest, for the overview.
pub(super) fn worst(app: &App) -> Option<Element> {
    let minutes = app.place.minutes();
    let history = app.data.kinds(minutes).filter(|it| !it.kinds.is_empty())?;
    let line = |title, sort: &str, measure: Measure, says: fn(&EndedLeases) -> String| {
        let kinds = sorted(history.kinds.iter().filter(|it| measure(&it.total) > 0), measure);
        let named = kinds.iter().take(NAMED_MAX).map(|kind| {
            element("span").with(kind_link(kind)).text(format!(" {} ", says(&kind.total)))
        });
        let all = PageParameters { sort: sort.to_owned(), ..PageParameters::over(minutes) };
        let title = element("b").with(link(title, &Place::Kinds(all)));
        (!kinds.is_empty()).then(|| element("p").with(title).all(named))
    };
    let failures =
        |it: &EndedLeases| format!("{} of {}", count(it.failed), count(it.failed + it.succeeded));
    let since = format!("Since {}", app.zone.exact(history.since.as_ms()));
    Some(
        block("section", "worst")
            .key("worst")
            .all(line("Failing kinds", "failed", |it| it.failed, failures))
            .all(line("Slowest kinds", "duration", mean_ms, |it| format::duration(mean_ms(it))))
            .with(block("small", "quiet").text(since)),
    )
}

fn content(app: &App, history: &KindHistory, parameters: &PageParameters) -> Element {
    let wanted = parameters.search.trim().to_ascii_lowercase();
    let matching = history.kinds.iter().filter(|it| it.name.to_ascii_lowercase().contains(&wanted));
    let matching = Vec::from_iter(matching);
    let since = app.zone.exact(history.since.as_ms());
    if matching.is_empty() {
        let which = if wanted.is_empty() { "" } else { " of such a kind" };
        return block("p", "quiet").text(format!("No attempt{which} has ended since {since}."));
    }
    let sort = if parameters.sort.is_empty() { "failed" } else { &parameters.sort };
    let rows = match COLUMNS.iter().find(|(_, name, _)| *name == sort) {
        Some((.., measure)) => sorted(sorted(matching.iter().copied(), mean_ms), *measure),
        None => matching.clone(),
    };
    let minutes = (end_ms(history) - history.since.as_ms()) as f64 / 60_000.0;
    let rows = rows.into_iter().take(ROWS_MAX).map(|kind| row(kind, minutes));
    let mut says = format!("Since {since}.");
    if matching.len() > CURVES_MAX {
        says += &format!(" Each plot has the {CURVES_MAX} highest of {} kinds.", matching.len());
    }
    if matching.len() > ROWS_MAX {
        says += &format!(" The table has the first {ROWS_MAX}.");
    }
    let table = element("table").with(head(parameters, sort)).with(element("tbody").all(rows));
    element("div")
        .with(block("p", "quiet").text(says))
        .with(wide(table, "Kinds"))
        .with(plots(app, history, &matching))
}

/// The row of headings, each of which sorts the table.
fn head(parameters: &PageParameters, sort: &str) -> Element {
    let heading = |title, name: &str, order| {
        let sorted = Place::Kinds(PageParameters { sort: name.to_owned(), ..parameters.clone() });
        let heading = element("th").set("scope", "col").with(link(title, &sorted));
        if name == sort { heading.set("aria-sort", order) } else { heading }
    };
    let numbers =
        COLUMNS.map(|(title, name, _)| heading(title, name, "descending").set("class", "number"));
    element("thead").with(element("tr").with(heading("Kind", "name", "ascending")).all(numbers))
}

/// Sorts kinds by a measure, the highest first. Equal ones keep their order.
fn sorted<'a>(
    kinds: impl IntoIterator<Item = &'a KindWork>,
    measure: Measure,
) -> Vec<&'a KindWork> {
    // The sort of the standard library would add several KB to the page.
    let mut sorted = Vec::<&KindWork>::new();
    for kind in kinds {
        sorted
            .insert(sorted.partition_point(|it| measure(&it.total) >= measure(&kind.total)), kind);
    }
    sorted
}

fn plots(app: &App, history: &KindHistory, kinds: &[&KindWork]) -> Element {
    let (minutes, end_ms) = (app.place.minutes(), end_ms(history));
    let mut span_ms = u64::from(minutes) * 60_000;
    if minutes == MINUTES {
        // Otherwise the data of a new server would fill only a sliver at the right edge.
        span_ms = (end_ms - history.since.as_ms()).max(60_000);
    }
    let timeline = timeline(app, ((end_ms - span_ms).cast_signed(), end_ms.cast_signed()));
    // `value` gets the leases of a period, and its minutes.
    let drawn = RefCell::new(Vec::new());
    let one = |title: &str, unit, value: fn(&EndedLeases, f64) -> f64| {
        let lines = kinds.iter().map(|kind| {
            let mut from_ms = history.since.as_ms();
            let points = history.period_ends.iter().zip(&kind.periods).map(|(end, leases)| {
                let length_ms = end.as_ms() - std::mem::replace(&mut from_ms, end.as_ms());
                (from_ms.cast_signed(), value(leases, length_ms as f64 / 60_000.0))
            });
            Line {
                name: name(kind).to_owned(),
                meaning: Meaning::Neutral,
                points: points.collect(),
            }
        });
        let (mut lines, mut drawn) = (plot::largest(lines, CURVES_MAX), drawn.borrow_mut());
        for line in &mut lines {
            let place = drawn.iter().position(|name| *name == line.name).unwrap_or(drawn.len());
            if place == drawn.len() {
                drawn.push(line.name.clone());
            }
            line.meaning = Meaning::Numbered(place);
        }
        element("section").with(text("h2", title)).with(plot(&lines, timeline, unit))
    };
    let has_memory = kinds.iter().any(|kind| kind.total.memory_peak_bytes.is_some());
    let memory = || one("Peak memory within 5 minutes", Unit::Bytes, |it, _| peak_bytes(it));
    block("div", "plots")
        .with(one("Succeeded a minute", Unit::Number, |it, minutes| it.succeeded as f64 / minutes))
        .with(one("Failed attempts a minute", Unit::Number, |it, minutes| {
            it.failed as f64 / minutes
        }))
        .with(one("Mean duration", Unit::Seconds, |it, _| mean_seconds(it)))
        .all(has_memory.then(memory))
}

fn end_ms(history: &KindHistory) -> u64 {
    history.period_ends.last().unwrap_or(&history.since).as_ms()
}

fn mean_ms(leases: &EndedLeases) -> u64 {
    leases.duration_ms / leases.count().max(1)
}

/// Not finite if there was no lease.
fn mean_seconds(leases: &EndedLeases) -> f64 {
    leases.duration_ms as f64 / 1000.0 / leases.count() as f64
}

fn peak_bytes(leases: &EndedLeases) -> f64 {
    leases.memory_peak_bytes.map_or(f64::NAN, |bytes| bytes as f64)
}

fn name(kind: &KindWork) -> &str {
    if kind.name.is_empty() { "(blank)" } else { &kind.name }
}

fn kind_link(kind: &KindWork) -> Element {
    let tasks = Place::Tasks(Filter { kind: Some(kind.name.clone()), ..Filter::default() }.into());
    if kind.name == OTHERS { text("span", OTHERS) } else { link(name(kind), &tasks) }
}

fn row(kind: &KindWork, minutes: f64) -> Element {
    let leases = &kind.total;
    let failed = match leases.failed {
        0 => number("0"),
        failed => {
            let percent = 100.0 * failed as f64 / (failed + leases.succeeded) as f64;
            let share = text("small", format!(" ({percent:.1} %)"));
            block("td", "number problem").text(count(failed)).with(share)
        }
    };
    element("tr")
        .key(&kind.name)
        .with(element("th").set("scope", "row").with(kind_link(kind)))
        .with(number(count(leases.succeeded)))
        .with(number(format::number(leases.succeeded as f64 / minutes)))
        .with(failed)
        .with(number(Unit::Seconds.format(mean_seconds(leases))))
        .with(number(Unit::Bytes.format(peak_bytes(leases))))
}
