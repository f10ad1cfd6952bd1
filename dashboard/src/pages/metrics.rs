//! Every metric, with its value now, and queries over the last hours.

use std::collections::BTreeMap;

use tripod_frames::{Kind, SeriesView};

use super::parts::{button, loading, name_search, number, problem, ranges, table, timeline, wide};
use crate::action::Action;
use crate::app::App;
use crate::format::{self, NONE, count};
use crate::json::to_json;
use crate::live::FOLLOWED_MAX;
use crate::place::PageParameters;
use crate::plot::{self, Line, Meaning, Unit, plot};
use crate::query::{self, Curve};
use crate::view::{Element, Node, block, element, text};

/// How many series to list.
const ROWS_MAX: usize = 200;
/// The maximum number of curves in a plot. There are no more distinct line styles.
const CURVES_MAX: usize = 12;

const EXAMPLES: [&str; 3] = [
    "sum by (queue) (rate(tripod_queue_tasks_finished_total[1m]))",
    "tripod_queue_oldest_ready_seconds",
    "rate(process_cpu_seconds_total[1m])",
];

const EXAMPLES_WITHOUT_QUEUES: [&str; 3] = [
    "sum by (outcome) (rate(tripod_scheduler_tasks_finished_total[1m]))",
    "tripod_scheduler_queued",
    "tripod_memory_bytes",
];

/// The most common functions and operators of PromQL, which are offered as completions.
const FUNCTIONS: [&str; 8] = [
    "rate(",
    "increase(",
    "sum by (",
    "max by (",
    "topk(",
    "avg_over_time(",
    "max_over_time(",
    "histogram_quantile(",
];
const COMPLETIONS_MAX: usize = 50;

pub(super) fn page(app: &App, parameters: &PageParameters) -> Vec<Node> {
    let mut page = vec![text("h1", "Metrics").into()];
    // A process without a history has no queries either.
    if app.has_queries() {
        page.push(query(app, parameters).into());
    }
    page.push(text("h2", "Now").into());
    page.push(block("div", "fields").with(name_search("Name or label", &parameters.search)).into());
    if app.live.is_empty() {
        page.push(loading().into());
        return page;
    }
    let matching = matching(app, parameters).count();
    let rows: Vec<Element> =
        matching_rows(app, parameters).map(|series| row(app, &series)).collect();
    let shown = match matching {
        0 => "No metric matches.".to_owned(),
        _ if matching > ROWS_MAX => {
            format!("The first {ROWS_MAX} of {} series", count(matching as u64))
        }
        _ => format!("{} series", count(matching as u64)),
    };
    page.push(block("p", "quiet").text(shown).into());
    let series = table(&["Metric", "Labels", "Type", "#Value", "Trend"]);
    page.push(wide(series.with(element("tbody").all(rows)), "Metrics").into());
    page
}

/// The IDs of the series whose past values are kept: the first rows of the table.
pub(super) fn followed(app: &App, parameters: &PageParameters) -> Vec<u32> {
    matching_rows(app, parameters).take(FOLLOWED_MAX).map(|series| series.id).collect()
}

fn matching_rows<'a>(
    app: &'a App,
    parameters: &'a PageParameters,
) -> impl Iterator<Item = SeriesView<'a>> {
    matching(app, parameters).take(ROWS_MAX)
}

fn matching<'a>(
    app: &'a App,
    parameters: &'a PageParameters,
) -> impl Iterator<Item = SeriesView<'a>> {
    let search = parameters.search.trim().as_bytes();
    app.live.series().filter(move |series| {
        // A single bucket of a histogram says little, so buckets are listed only when the user
        // searches.
        if search.is_empty() {
            return !series.family.name.ends_with("_bucket");
        }
        let has = |text: &str| {
            text.as_bytes().windows(search.len()).any(|part| part.eq_ignore_ascii_case(search))
        };
        has(series.family.name) || series.labels().any(|(name, value)| has(name) || has(value))
    })
}

fn row(app: &App, series: &SeriesView<'_>) -> Element {
    let labels: Vec<String> =
        series.labels().map(|(name, value)| format!("{name}=\"{value}\"")).collect();
    let value = series.value.as_f64();
    let value = match series.family.name {
        name if name.ends_with("_bytes") => format::bytes(value),
        _ => format::number(value),
    };
    let past = app.live.values(series.id).map(|past| plot::small(past.iter().copied()));
    element("tr")
        .key(series.id)
        .with(
            element("th")
                .set("scope", "row")
                .with(name(app, series))
                .with(text("small", series.family.help)),
        )
        .with(element("td").with(text("code", labels.join(", "))))
        .with(text("td", series.family.kind.as_str()))
        .with(number(value))
        .with(element("td").all(past))
}

/// The name of a series. If the process has a history, the name is a button that plots the series.
fn name(app: &App, series: &SeriesView<'_>) -> Node {
    let name = series.family.name;
    if !app.has_queries() {
        return name.into();
    }
    let labels = series.labels().map(|(name, value)| format!("{name}={}", to_json(&value)));
    let labels = Vec::from_iter(labels).join(", ");
    let selector = if labels.is_empty() { name.to_owned() } else { format!("{name}{{{labels}}}") };
    // A window that is shorter than a step would miss what happens between the steps.
    let minutes = (query::span_and_step(app.place.minutes()).1 / 60.0).ceil();
    let query = match series.family.kind {
        Kind::Counter => format!("rate({selector}[{minutes}m])"),
        _ => selector,
    };
    button(name, Action::TakeQuery(query)).set("class", "link").into()
}

fn query(app: &App, parameters: &PageParameters) -> Element {
    let field = element("input")
        .set("value", &app.draft)
        .set("spellcheck", "false")
        .set("autocomplete", "off")
        .set("list", "names")
        .on("data-input", Action::TypeQuery);
    let names = completions(&app.draft, app.live.series().map(|series| series.family.name));
    let names = names.into_iter().map(|query| element("option").set("value", query));
    let form = element("form")
        .set("class", "fields query")
        .on("data-submit", Action::SendQuery)
        .with(element("label").text("Query (PromQL)").with(field))
        .with(element("datalist").set("id", "names").all(names))
        .with(text("button", "Show"))
        .with(ranges(app));
    let section = element("section").with(form);
    if parameters.query.is_empty() {
        let examples = if app.has_tasks() { EXAMPLES } else { EXAMPLES_WITHOUT_QUEUES };
        let examples = examples
            .map(|query| element("li").with(button(query, Action::TakeQuery(query.to_owned()))));
        return section.with(block("ul", "examples").all(examples));
    }
    section.all(answer(app, parameters))
}

/// Up to `COMPLETIONS_MAX` ways to complete the last word of `draft`, each as a whole query.
fn completions<'a>(draft: &str, names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let before = draft
        .trim_end_matches(|letter: char| letter.is_ascii_alphanumeric() || "_:".contains(letter));
    let word = &draft[before.len()..];
    let mut last = "";
    let mut queries = Vec::new();
    for name in FUNCTIONS
        .into_iter()
        .chain(names)
        .filter(|name| std::mem::replace(&mut last, name) != *name)
    {
        let query = format!("{before}{name}");
        if !word.is_empty()
            && name.starts_with(word)
            && queries.len() < COMPLETIONS_MAX
            && !queries.contains(&query)
        {
            queries.push(query);
        }
    }
    queries
}

fn answer(app: &App, parameters: &PageParameters) -> Vec<Element> {
    let fetched = &app.data.query;
    if let Some(error) = fetched.problem() {
        return vec![problem(error)];
    }
    let Some(result) = fetched.value() else {
        return vec![button("Stop", Action::TakeQuery(String::new())), loading()];
    };
    let now = app.server_ms() as i64;
    let present = app.data.present.answer_to(&parameters.query);
    let present = present.map_or(&[][..], |it| it.curves());
    let lines = lines(result.curves(), present, now);
    if lines.is_empty() {
        return vec![block("p", "quiet").text("The query has no result in this range.")];
    }
    let mut curves = result.curves().iter().chain(present);
    let is_size = curves.all(|curve| curve.label("__name__").ends_with("_bytes"));
    let unit = if is_size { Unit::Bytes } else { Unit::Number };
    let rows = lines.iter().take(ROWS_MAX).map(|line| {
        let last = line.points.last().map_or(NONE.to_owned(), |(_, value)| unit.format(*value));
        element("tr").with(element("td").with(text("code", &line.name))).with(number(last))
    });
    let values = table(&["Series", "#Last value"]).with(element("tbody").all(rows));
    let left_out = block("p", "quiet").text(left_out(parameters, lines.len()));
    let range = (now - i64::from(parameters.minutes) * 60_000, now);
    let drawn = plot::largest(lines.into_iter(), CURVES_MAX);
    vec![plot(&drawn, timeline(app, range), unit), left_out, wide(values, "Result")]
}

/// A line for each of the `curves`, which ends `now` if its series has a `present` value.
fn lines(curves: &[Curve], present: &[Curve], now: i64) -> Vec<Line> {
    let line = |curve: &Curve, latest_ms: i64| {
        let points = curve.points().into_iter().map(|(ms, value)| (ms.min(latest_ms), value));
        Line { name: curve.name(), meaning: meaning(curve), points: points.collect() }
    };
    let mut lines = BTreeMap::new();
    let all =
        curves.iter().map(|it| line(it, now - 1)).chain(present.iter().map(|it| line(it, now)));
    for Line { name, meaning, points } in all {
        let empty = || Line { name: name.clone(), meaning, points: Vec::new() };
        lines.entry(name.clone()).or_insert_with(empty).points.extend(points);
    }
    lines.into_values().collect()
}

/// Says what the plot and the table of so many `series` do not show.
fn left_out(parameters: &PageParameters, series: usize) -> String {
    let step = query::span_and_step(parameters.minutes).1;
    let time = format::duration(step as u64 * 1000);
    let mut says = match query::peaks_of(&parameters.query, step) {
        Some(_) => format!("Each point is the highest value within {time}."),
        None => format!("There is a point every {time}; peaks between them are not drawn."),
    };
    if series > CURVES_MAX {
        says +=
            &format!(" The plot has the {CURVES_MAX} largest of {} series.", count(series as u64));
    }
    if series > ROWS_MAX {
        says += &format!(" The table has the first {ROWS_MAX}.");
    }
    says
}

fn meaning(curve: &Curve) -> Meaning {
    match (curve.label("state"), curve.label("outcome")) {
        ("dead", _) | (_, "dead" | "failed") => Meaning::Bad,
        ("succeeded", _) | (_, "succeeded") => Meaning::Good,
        _ => Meaning::Neutral,
    }
}
