//! No-op tasks, submitted continuously until all are done: the overhead of a scheduler.

use super::Amounts;
use super::alone::Task;
use super::sample::{self, Sample, remark};
use super::way::Way;
use crate::allocator::Malloc;
use crate::error::BenchError;
use crate::report::{self, note, thousands};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

/// The contenders of a comparison. The first is Tripod.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) title: &'static str,
    ways: &'static [Way],
    /// The targets are relative to the best of these.
    competitors: &'static [Way],
    /// The minimum throughput of Tripod relative to the best competitor.
    speed_min: f64,
    /// The maximum CPU time per task, relative to the lowest of the competitors.
    cpu_max: Option<f64>,
}

/// All comparisons with no-op tasks.
pub(crate) const ROWS: [Row; 4] = [
    Row {
        title: "detached",
        ways: &[
            Way::Tripod,
            Way::JoinSet,
            Way::PermitFirst,
            Way::PermitWithin,
            Way::AsyncExecutor,
            Way::AsyncRuntime,
            Way::Apalis,
            Way::Heap,
            Way::Rayon,
            Way::TripodAtOnce,
            Way::TripodUncounted,
        ],
        competitors: &[
            Way::JoinSet,
            Way::PermitFirst,
            Way::PermitWithin,
            Way::AsyncExecutor,
            Way::AsyncRuntime,
            Way::Apalis,
        ],
        speed_min: 1.0,
        cpu_max: Some(1.0),
    },
    Row {
        title: "awaited",
        ways: &[Way::TripodResults, Way::Results, Way::TripodResultsUncounted],
        competitors: &[Way::Results],
        speed_min: 1.1,
        cpu_max: None,
    },
    Row {
        title: "from outside",
        ways: &[
            Way::TripodOutside,
            Way::Outside,
            Way::TripodOutsideWaiting,
            Way::TripodOutsidePlain,
            Way::TripodOutsideUncounted,
        ],
        competitors: &[Way::Outside],
        speed_min: 1.0,
        cpu_max: None,
    },
    Row {
        title: "from outside, both with a limit",
        ways: &[Way::TripodOutside, Way::OutsidePermit],
        competitors: &[Way::OutsidePermit],
        speed_min: 1.0,
        cpu_max: None,
    },
];

impl Row {
    /// Measures all contenders, alternating; returns a table for each allocator and the targets.
    ///
    /// # Errors
    /// If a contender did not run all tasks.
    pub(crate) fn measure(&self, amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
        let cases: Vec<(Malloc, Way)> = Malloc::ALL
            .into_iter()
            .flat_map(|malloc| self.ways.iter().map(move |way| (malloc, *way)))
            .collect();
        note(&format!("{}, {} rounds", self.title, amounts.rounds));
        let measure = |index: usize| {
            let (malloc, way) = cases[index];
            let task = Task::Noop { way, tasks: amounts.tasks };
            Sample::take(task, malloc.counted_if(way.is_counted()), amounts)
        };
        let judge = |taken: &[_]| {
            self.figures(taken).flat_map(|(malloc, own)| self.targets(malloc, &own)).collect()
        };
        let (taken, targets) = until_decided(cases.len(), amounts.rounds, measure, judge)?;
        let tasks = thousands(amounts.tasks);
        let rounds = rounds_of(&taken);
        let mut text = format!("{}: {tasks} no-op tasks, median of {rounds}\n", self.title);
        text.extend(self.figures(&taken).map(|(malloc, own)| own.table(malloc)));
        text.push_str(&remark(&taken));
        Ok((text + "\n", targets))
    }

    fn figures(&self, taken: &[Vec<Sample>]) -> impl Iterator<Item = (Malloc, Figures)> {
        Malloc::ALL
            .into_iter()
            .zip(taken.chunks(self.ways.len()).map(|own| Figures::new(self.ways, own)))
    }

    fn targets(&self, malloc: Malloc, figures: &Figures) -> Vec<Target> {
        let what = format!("{}, {}", self.title, malloc.name());
        let best = figures.lowest(self.competitors, |figure| -figure.speed.median());
        let name = best.way.name();
        let speed = figures.0[0].speed.over(&best.speed);
        let mut targets = vec![Target::at_least(
            format!("{what}: tasks/s, tripod / {name}"),
            speed,
            self.speed_min,
        )];
        if let Some(cpu_max) = self.cpu_max {
            let best = figures.lowest(self.competitors, |figure| figure.cpu.median());
            let name = best.way.name();
            let cpu = figures.0[0].cpu.over(&best.cpu);
            targets.push(Target::at_most(format!("{what}: CPU, tripod / {name}"), cpu, cpu_max));
        }
        targets
    }
}

/// The results of one contender.
struct Figure {
    way: Way,
    /// Throughput in million tasks per second.
    speed: Series,
    /// CPU time per task in nanoseconds.
    cpu: Series,
}

/// The results of a row with one allocator; Tripod's first.
struct Figures(Vec<Figure>);

impl Figures {
    fn new(ways: &[Way], taken: &[Vec<Sample>]) -> Self {
        let figure = |(way, samples): (&Way, &Vec<Sample>)| Figure {
            way: *way,
            speed: Series::new(samples.iter().map(|sample| 1e3 / sample.wall_ns)),
            cpu: Series::new(samples.iter().map(|sample| sample.cpu_ns)),
        };
        Self(ways.iter().zip(taken).map(figure).collect())
    }

    fn table(&self, malloc: Malloc) -> String {
        let header = [malloc.name(), "M tasks/s", "min", "max", "spread"];
        let header = header.into_iter().chain(["CPU ns/task", "min", "max", "spread"]);
        let mut rows = vec![header.map(str::to_owned).collect()];
        for Figure { way, speed, cpu } in &self.0 {
            let mut cells = vec![way.name().to_owned()];
            cells.extend(report::cells(speed, 2));
            cells.extend(report::cells(cpu, 0));
            rows.push(cells);
        }
        report::table(&rows)
    }

    /// The competitor with the lowest `figure`.
    fn lowest(&self, competitors: &[Way], figure: impl Fn(&Figure) -> f64) -> &Figure {
        let competitors = self.0.iter().filter(|one| competitors.contains(&one.way));
        let best = competitors.min_by(|one, other| figure(one).total_cmp(&figure(other)));
        best.expect("each row has a competitor")
    }
}

/// Returns the figures of a [`Sample`].
///
/// # Errors
/// If not every task ran, or one ran twice.
pub(crate) fn run(way: Way, tasks: u64) -> Result<[f64; 3], BenchError> {
    sample::measure(&way.start()?, tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(wall_ns: f64, cpu_ns: f64) -> Vec<Sample> {
        vec![Sample { wall_ns, cpu_ns, others: 0.0 }]
    }

    #[test]
    fn the_best_competitor_counts_and_is_another_for_speed_than_for_processor_time() {
        let taken = [
            sample(200.0, 300.0),
            sample(500.0, 400.0),
            sample(400.0, 600.0),
            sample(600.0, 600.0),
            sample(700.0, 700.0),
            sample(800.0, 800.0),
            sample(900.0, 900.0),
            // A row in brackets is no competitor.
            sample(9.0, 9.0),
        ];
        let figures = Figures::new(ROWS[0].ways, &taken);
        let targets = ROWS[0].targets(Malloc::System, &figures);
        let expected = [
            Target::at_least(
                "detached, malloc: tasks/s, tripod / tokio::spawn after a permit",
                Series::new([2.0]),
                1.0,
            ),
            Target::at_most(
                "detached, malloc: CPU, tripod / tokio JoinSet",
                Series::new([0.75]),
                1.0,
            ),
        ];
        assert_eq!(targets, expected);
    }
}
