//! Rate, failures, duration and memory of each kind of task.

use tripod_api::Filter;

use super::parts::{link, loading, name_search, number, problem, ranges, table, timeline, wide};
use crate::app::App;
use crate::format::{self, count};
use crate::kinds::{Kind, Kinds, OTHERS, Work};
use crate::place::{PageParameters, Place};
use crate::plot::{Line, Meaning, Unit, plot};
use crate::view::{Element, Node, block, element, text};

const ROWS_MAX: usize = 200;
const CURVES_MAX: usize = 6;

pub(super) fn page(app: &App, parameters: &PageParameters) -> Vec<Node> {
    let fields = block("div", "fields").with(name_search("Name", &parameters.search));
    let content = match app.data.kinds.answer_to(&parameters.minutes.to_string()) {
        Some(kinds) => content(app, kinds, parameters.search.trim()),
        None => app.data.kinds.problem().map_or_else(loading, problem),
    };
    vec![text("h1", "Kinds").into(), fields.with(ranges(app)).into(), content.into()]
}

fn content(app: &App, kinds: &Kinds, search: &str) -> Element {
    let wanted = search.to_ascii_lowercase();
    let matching = kinds.all.iter().filter(|kind| kind.name.to_ascii_lowercase().contains(&wanted));
    let matching = Vec::from_iter(matching);
    let since = app.zone.exact(kinds.since().unsigned_abs());
    if matching.is_empty() {
        let which = if search.is_empty() { "" } else { " of such a kind" };
        return block("p", "quiet").text(format!("No attempt{which} has ended since {since}."));
    }
    let rows = top_kinds(&matching, ROWS_MAX).into_iter().map(row);
    let columns =
        ["Kind", "#Succeeded", "#A minute", "#Failed attempts", "#Mean duration", "#Peak memory"];
    let choice = (matching.len() > CURVES_MAX).then(|| {
        format!(
            " The curves show the {CURVES_MAX} of {} kinds with the most failures, then the most attempts.",
            matching.len()
        )
    });
    element("div")
        .with(block("p", "quiet").text(format!("Since {since}.")).all(choice))
        .with(wide(table(&columns).with(element("tbody").all(rows)), "Kinds"))
        .with(plots(app, kinds, &top_kinds(&matching, CURVES_MAX)))
}

/// Chooses up to `most` kinds: the kinds with the most failures, then with the most leases. They
/// stay in their original order, so that they keep their places and colors.
fn top_kinds<'a>(kinds: &[&'a Kind], most: usize) -> Vec<&'a Kind> {
    let mut chosen = Vec::<&Kind>::new();
    for kind in kinds {
        chosen.push(kind);
        if chosen.len() > most {
            let weight = |work: &Work| (work.failed as u64, work.leases as u64);
            let least = (0..=most).rev().min_by_key(|place| weight(&chosen[*place].total));
            chosen.remove(least.unwrap_or(most));
        }
    }
    chosen
}

fn plots(app: &App, kinds: &Kinds, drawn: &[&Kind]) -> Element {
    let one = |title: &str, unit, value: fn(&Work) -> f64| {
        let lines = Vec::from_iter(drawn.iter().map(|kind| Line {
            name: name(kind).to_owned(),
            meaning: Meaning::Neutral,
            points: kinds.points(kind, value),
        }));
        element("section").with(text("h2", title)).with(plot(
            &lines,
            timeline(app, kinds.range),
            unit,
        ))
    };
    let has_memory = drawn.iter().any(|kind| kind.total.memory_peak_bytes.is_finite());
    let memory = || one("Peak memory within 5 minutes", Unit::Bytes, |work| work.memory_peak_bytes);
    block("div", "plots")
        .with(one("Succeeded a minute", Unit::Number, Work::succeeded_a_minute))
        .with(one("Failed attempts a minute", Unit::Number, Work::failed_a_minute))
        .with(one("Mean duration", Unit::Seconds, Work::mean_seconds))
        .all(has_memory.then(memory))
}

fn name(kind: &Kind) -> &str {
    if kind.name.is_empty() { "(blank)" } else { &kind.name }
}

fn row(kind: &Kind) -> Element {
    let tasks = Place::Tasks(Filter { kind: Some(kind.name.clone()), ..Filter::default() }.into());
    let name = if kind.name == OTHERS { text("span", OTHERS) } else { link(name(kind), &tasks) };
    let work = &kind.total;
    let failed = match work.failed as u64 {
        0 => number("0"),
        failed => {
            let percent = 100.0 * work.failed / (work.failed + work.succeeded);
            let share = text("small", format!(" ({percent:.1} %)"));
            block("td", "number problem").text(count(failed)).with(share)
        }
    };
    element("tr")
        .key(&kind.name)
        .with(element("th").set("scope", "row").with(name))
        .with(number(count(work.succeeded as u64)))
        .with(number(format::number(work.succeeded_a_minute())))
        .with(failed)
        .with(number(Unit::Seconds.format(work.mean_seconds())))
        .with(number(Unit::Bytes.format(work.memory_peak_bytes)))
}
