//! Draws curves as SVG. Their labels are ordinary text outside of the SVG, so that they are not
//! stretched with it.

use crate::format::{NONE, Zone, bytes, duration, number};
use crate::view::{Element, block, element, text};

/// The size of a plot in its own units; the style sheet stretches it.
const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 100.0;

/// A curve of 30 or more points has a gap where two are further apart than this share of the time
/// range.
const GAP: f64 = 0.05;

/// A time axis of this length names the days.
const DATED_FROM_MS: i64 = 12 * 3_600_000;

/// The SVG path of a dot. It marks a point without neighbours, which no line would show.
const DOT: &str = "m-3 0l3-1 3 1-3 1z";

/// A curve with its points by time in milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) name: String,
    pub(crate) meaning: Meaning,
    pub(crate) points: Vec<(i64, f64)>,
}

/// Whether a curve shows something good or bad. Only such curves are green or red.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    Neutral,
    /// The line has the same color in all plots of its page.
    Numbered(usize),
    Good,
    Bad,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Number,
    Bytes,
    Seconds,
}

/// The time axis and the pointer, which all plots of a page share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeline {
    pub(crate) range: (i64, i64),
    pub(crate) zone: Zone,
    /// The position of the pointer, in thousandths of the time range.
    pub(crate) pointer: Option<u32>,
}

impl Line {
    /// The largest distance of a point from 0.
    fn size(&self) -> f64 {
        self.points.iter().map(|(_, value)| value.abs()).fold(0.0, f64::max)
    }
}

/// The `most` lines that reach furthest from 0. They stay in their order, so that they keep their
/// colors.
pub(crate) fn largest(lines: impl Iterator<Item = Line>, most: usize) -> Vec<Line> {
    let mut chosen = Vec::new();
    for line in lines {
        chosen.push(line);
        if chosen.len() > most {
            // The bits of numbers without a sign have the order of the numbers.
            let least = (0..=most).rev().min_by_key(|place| chosen[*place].size().to_bits());
            chosen.remove(least.unwrap_or(most));
        }
    }
    chosen
}

impl Unit {
    pub(crate) fn format(self, value: f64) -> String {
        match self {
            Self::Number => number(value),
            _ if !value.is_finite() => NONE.to_owned(),
            Self::Bytes => bytes(value),
            Self::Seconds if value < 1.0 => format!("{} ms", number((value * 1e4).round() / 10.0)),
            Self::Seconds => duration((value * 1000.0) as u64),
        }
    }

    /// The top of the vertical axis: a level at or above `value` that is a round number when it is
    /// written in this unit.
    fn level_above(self, value: f64) -> f64 {
        let factor = if matches!(self, Self::Bytes) { 1024.0 } else { 60.0 };
        let mut unit = 1.0;
        while !matches!(self, Self::Number) && unit * factor <= value {
            unit *= factor;
        }
        nice_above(value / unit) * unit
    }
}

/// Draws lines over a range of time, from 0 or their lowest value to their highest.
pub(crate) fn plot(lines: &[Line], timeline: Timeline, unit: Unit) -> Element {
    let Timeline { range, zone, pointer } = timeline;
    let points = lines.iter().flat_map(|line| &line.points);
    let values = points.filter(|(ms, value)| *ms >= range.0 && value.is_finite());
    let (low, high) = values
        .fold((0.0_f64, 0.0_f64), |(low, high), (_, value)| (low.min(*value), high.max(*value)));
    let is_flat = high <= low;
    let level = |size: f64| if size > 0.0 { unit.level_above(size) } else { 0.0 };
    let (low, high) = if is_flat { (0.0, 1.0) } else { (0.0 - level(-low), level(high)) };
    let curves = lines.iter().zip(colors(lines)).map(|(line, color)| {
        element("svg:path").set("class", color).set("d", path(&line.points, range, (low, high)))
    });
    let pointed = pointer.map(|place| pointed_time(lines, range, place));
    let rule = pointed.map(|ms| {
        let x = (ms - range.0) * WIDTH as i64 / (range.1 - range.0).max(1);
        element("svg:path").set("class", "pointer").set("d", format!("M{x} 0v100"))
    });
    let drawing = element("svg:svg")
        .set("viewBox", format!("0 0 {WIDTH} {HEIGHT}"))
        .set("preserveAspectRatio", "none")
        .set("aria-hidden", "true")
        .with(element("svg:path").set("class", "grid").set("d", "M0 0H1000M0 50H1000M0 100H1000"))
        .all(curves)
        .all(rule);
    let middle = (range.0 + range.1) / 2;
    let readout = pointed.map(|ms| {
        let readout = block("div", if ms < middle { "readout right" } else { "readout" });
        legend(readout.with(text("time", zone.exact(ms.unsigned_abs()))), lines, unit, pointed)
    });
    let label =
        if range.1 - range.0 < DATED_FROM_MS { Zone::time_of_day } else { Zone::day_and_minute };
    let mut times = [range.0, middle, range.1].map(|ms| label(zone, ms.unsigned_abs()));
    times[2] += &format!(" {}", zone.name(range.1.unsigned_abs()));
    let times = times.map(|time| text("span", time));
    let levels = [high, (high + low) / 2.0, low].into_iter();
    let levels = levels.map(|value| match is_flat && value > low {
        true => element("span"),
        false => text("span", unit.format(value)),
    });
    block("figure", "plot")
        .with(block("div", "levels").all(levels))
        .with(block("div", "area").with(drawing).all(readout))
        .with(block("div", "times").all(times))
        .with(legend(element("figcaption"), lines, unit, None))
}

/// The time of the point that is nearest to the pointer. If no point is near, it is the time under
/// the pointer itself.
fn pointed_time(lines: &[Line], (from, to): (i64, i64), place: u32) -> i64 {
    let wanted = from + (to - from) * i64::from(place) / 1000;
    let times = lines.iter().flat_map(|line| &line.points).map(|(ms, _)| *ms);
    let reach_ms = ((to - from) as f64 * GAP / 2.0) as i64;
    let near = times.filter(|ms| *ms >= from && (ms - wanted).abs() <= reach_ms);
    near.min_by_key(|ms| (ms - wanted).abs()).unwrap_or(wanted)
}

/// Adds an entry for each line to `list`, with the line's value at the time `at`. Without a time,
/// the line's last value is shown.
fn legend(list: Element, lines: &[Line], unit: Unit, at: Option<i64>) -> Element {
    list.all(lines.iter().zip(colors(lines)).map(|(line, color)| {
        let point = line.points.iter().rfind(|(ms, _)| at.is_none_or(|at| at == *ms));
        let value = unit.format(point.map_or(f64::NAN, |(_, value)| *value));
        element("span").with(block("i", color)).with(text("bdi", &line.name)).with(text("b", value))
    }))
}

/// The CSS class that gives each line its color. Only the first good line is green and only the
/// first bad line is red, so that all lines differ.
fn colors(lines: &[Line]) -> impl Iterator<Item = &'static str> {
    const NEUTRAL: [&str; 12] = [
        "line1",
        "line2",
        "line3",
        "line4",
        "line5",
        "line6",
        "line1 dashed",
        "line2 dashed",
        "line3 dashed",
        "line4 dashed",
        "line5 dashed",
        "line6 dashed",
    ];
    let mut good = Some("good");
    let mut bad = Some("bad");
    let is_free =
        |(place, _): &(usize, _)| lines.iter().all(|it| it.meaning != Meaning::Numbered(*place));
    let mut neutral = NEUTRAL.iter().enumerate().filter(is_free).map(|(_, it)| it).cycle();
    lines.iter().filter_map(move |line| {
        let own = match line.meaning {
            Meaning::Good => good.take(),
            Meaning::Bad => bad.take(),
            Meaning::Numbered(place) => NEUTRAL.get(place).copied(),
            Meaning::Neutral => None,
        };
        own.or_else(|| neutral.next().copied())
    })
}

/// A small curve without axes, for a row of a table. The values are evenly spaced.
pub(crate) fn small(values: impl Iterator<Item = f64> + Clone) -> Element {
    let finite = values.clone().filter(|value| value.is_finite());
    let low = finite.clone().fold(f64::INFINITY, f64::min);
    let high = finite.fold(f64::NEG_INFINITY, f64::max);
    // If all values are equal, the line is drawn in the middle.
    let (low, high) = if high > low { (low, high) } else { (low - 1.0, low + 1.0) };
    let points: Vec<(i64, f64)> = (0..).zip(values).collect();
    let last = points.last().map_or(1, |(place, _)| (*place).max(1));
    element("svg:svg")
        .set("class", "small")
        .set("viewBox", format!("0 0 {WIDTH} {HEIGHT}"))
        .set("preserveAspectRatio", "none")
        .set("aria-hidden", "true")
        .with(
            element("svg:path")
                .set("class", "line1")
                .set("d", path(&points, (0, last), (low, high))),
        )
}

fn path(points: &[(i64, f64)], (from, to): (i64, i64), (low, high): (f64, f64)) -> String {
    let span = (to - from).max(1) as f64;
    let mut path = String::new();
    let mut last = None;
    for (place, value) in points.iter().filter(|(place, _)| (from..=to).contains(place)) {
        if !value.is_finite() {
            last = None;
            continue;
        }
        let x = (place - from) as f64 / span;
        let y = (high - value) / (high - low);
        let is_joined = last.is_some_and(|last| x - last <= GAP || points.len() < 30);
        let command = if is_joined { 'L' } else { 'M' };
        if is_joined && path.ends_with(DOT) {
            path.truncate(path.len() - DOT.len());
        }
        let dot = if is_joined { "" } else { DOT };
        path.push_str(&format!("{command}{:.1} {:.1}{dot}", x * WIDTH, y * HEIGHT));
        last = Some(x);
    }
    path
}

/// The smallest number that is at least `value` and is 1, 1.5, 2, 3, 5 or 7 times a power of ten.
fn nice_above(value: f64) -> f64 {
    let mut power = 1.0;
    while power * 10.0 <= value {
        power *= 10.0;
    }
    while power > value && power > f64::MIN_POSITIVE {
        power /= 10.0;
    }
    let steps = [1.0, 1.5, 2.0, 3.0, 5.0, 7.0, 10.0];
    steps.into_iter().map(|step| step * power).find(|level| *level >= value).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_is_open_where_values_are_missing() {
        let mut points: Vec<(i64, f64)> = (0..=100).map(|place| (place, 1.0)).collect();
        points.drain(40..60);
        points[10].1 = f64::NAN;
        let path = path(&points, (0, 100), (0.0, 2.0));
        assert!(path.starts_with("M0.0 50.0L10.0 50.0"), "{path}");
        assert_eq!(path.matches('M').count(), 3, "{path}");
        assert!(!path.contains(DOT) && super::path(&[(1, 1.0)], (0, 2), (0.0, 2.0)).ends_with(DOT));
    }

    #[test]
    fn the_highest_level_is_a_round_number() {
        for (value, level) in [(0.7, 0.7), (312.0, 500.0), (1000.0, 1000.0), (1001.0, 1500.0)] {
            assert!((nice_above(value) - level).abs() < 1e-9, "{value}");
        }
        assert_eq!(Unit::Bytes.format(Unit::Bytes.level_above(4e8)), "500 MiB");
        assert_eq!(Unit::Seconds.format(Unit::Seconds.level_above(250.0)), "5 min");
    }

    #[test]
    fn an_axis_of_negative_values_ends_at_zero_and_a_whole_day_has_dates() {
        let points = vec![(0, -3.0), (86_400_000, -41.0)];
        let lines = [Line { name: String::new(), meaning: Meaning::Neutral, points }];
        let zone = Zone { offset: |_| 60, is_utc: false };
        let timeline = Timeline { range: (0, 86_400_000), zone, pointer: None };
        let shown = format!("{:?}", plot(&lines, timeline, Unit::Number));
        for label in ["0", "−25", "−50", "01-01 01:00", "01-02 01:00 UTC+01:00"] {
            assert!(shown.contains(&format!("Text({label:?})")), "{label}: {shown}");
        }
    }

    #[test]
    fn the_pointer_reads_the_nearest_point_and_nothing_in_a_gap() {
        let points = vec![(10_000, 11.0), (12_000, 22.0), (90_000, 33.0)];
        let lines = [Line { name: String::new(), meaning: Meaning::Neutral, points }];
        for (place, value) in [(109, "11"), (111, "22"), (500, NONE), (880, "33")] {
            let at = pointed_time(&lines, (0, 100_000), place);
            let shown = format!("{:?}", legend(element("p"), &lines, Unit::Number, Some(at)));
            assert!(shown.contains(value), "{place}: {shown}");
        }
    }
}
