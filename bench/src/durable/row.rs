//! The rows of the comparison, their contenders, and Tripod's targets.

use std::fmt;
use std::time::Duration;

use crate::error::BenchError;
use crate::report::{self, note};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

/// An operation on jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Row {
    Enqueue,
    WholeLife,
    Bulk,
}

impl Row {
    pub(crate) const ALL: [Self; 3] = [Self::Enqueue, Self::WholeLife, Self::Bulk];

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Enqueue => "enqueue",
            Self::WholeLife => "whole life",
            Self::Bulk => "whole life in bulk",
        }
    }

    fn explanation(self) -> &'static str {
        match self {
            Self::Enqueue => "64 callers put in one job a call, each durable",
            Self::WholeLife => "50 callers put in one job a call, 50 workers take and finish one",
            Self::Bulk => "8 callers put in 500 jobs a call, 8 workers take and finish 100",
        }
    }

    /// Lets `contenders` alternate; returns a table and the targets.
    ///
    /// # Errors
    /// The first error of a contender.
    pub(crate) fn measure(
        self,
        contenders: &[&Contender],
        rounds: u32,
        turn: Duration,
    ) -> Result<(String, Vec<Target>), BenchError> {
        let measure = |index: usize| {
            let contender = contenders[index];
            note(&format!("{}: {}", self.title(), contender.name));
            (contender.run)(turn)
        };
        let figures = |taken: &[Vec<Sample>]| {
            Vec::from_iter(contenders.iter().zip(taken).map(|(one, own)| Figures::new(one, own)))
        };
        let (taken, targets) = until_decided(contenders.len(), rounds, measure, |taken| {
            targets(self, &figures(taken))
        })?;
        let figures = figures(&taken);
        let rounds = rounds_of(&taken);
        let text = format!(
            "{}: {}, median of {rounds}\n{}\n",
            self.title(),
            self.explanation(),
            table(&figures)
        );
        Ok((text, targets))
    }
}

/// Whose results are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Whose {
    /// Tripod's queue in the process of its callers.
    Tripod,
    /// Tripod's queue over HTTP.
    TripodHttp,
    PostgreSql,
    Redis,
    /// With these two, all callers share one client, which lets their jobs travel together.
    TripodShared,
    RedisShared,
    /// The limit set by HTTP and the disk.
    BareHttp,
}

impl fmt::Display for Whose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tripod => "tripod",
            Self::TripodHttp => "tripod over HTTP",
            Self::PostgreSql => "PostgreSQL",
            Self::Redis => "Redis",
            Self::TripodShared => "tripod's own client",
            Self::RedisShared => "Redis on one connection",
            Self::BareHttp => "(a bare HTTP server)",
        })
    }
}

/// A way to perform the operation of a row.
pub(crate) struct Contender {
    pub(crate) name: String,
    pub(crate) row: Row,
    pub(crate) whose: Whose,
    run: Box<dyn Fn(Duration) -> Result<Sample, BenchError>>,
}

impl Contender {
    /// `run` adds jobs for the given time, and returns when it is done with them.
    pub(crate) fn new(
        name: impl Into<String>,
        row: Row,
        whose: Whose,
        run: impl Fn(Duration) -> Result<Sample, BenchError> + 'static,
    ) -> Self {
        Self { name: name.into(), row, whose, run: Box::new(run) }
    }
}

impl fmt::Debug for Contender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, row, whose, .. } = self;
        let mut shown = f.debug_struct("Contender");
        shown.field("name", name).field("row", row).field("whose", whose).finish_non_exhaustive()
    }
}

/// The result of a turn.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sample {
    pub(crate) jobs: u64,
    /// The wall time from the first call to the end of the last job.
    pub(crate) wall: Duration,
    /// The CPU time of the callers and of the server, if any.
    pub(crate) cpu: Duration,
}

/// The results of all turns of a contender.
#[derive(Debug)]
struct Figures {
    name: String,
    whose: Whose,
    jobs_per_s: Series,
    cpu_us: Series,
}

impl Figures {
    fn new(contender: &Contender, samples: &[Sample]) -> Self {
        let jobs_per_s = samples.iter().map(|one| one.jobs as f64 / one.wall.as_secs_f64());
        let cpu_us = samples.iter().map(|one| one.cpu.as_secs_f64() * 1e6 / one.jobs as f64);
        Self {
            name: contender.name.clone(),
            whose: contender.whose,
            jobs_per_s: Series::new(jobs_per_s),
            cpu_us: Series::new(cpu_us),
        }
    }
}

fn table(figures: &[Figures]) -> String {
    let header = ["", "jobs/s", "min", "max", "spread", "CPU us/job"].map(str::to_owned);
    let rows = figures.iter().map(|one| {
        let speed = [one.jobs_per_s.median(), one.jobs_per_s.min(), one.jobs_per_s.max()];
        let mut cells = vec![one.name.clone()];
        cells.extend(speed.map(|figure| report::thousands(figure.round() as u64)));
        cells.push(format!("{:.0}%", one.jobs_per_s.spread() * 100.0));
        cells.push(format!("{:.1}", one.cpu_us.median()));
        cells
    });
    report::table(&std::iter::once(header.to_vec()).chain(rows).collect::<Vec<_>>())
}

/// The required speed relative to a competitor, or to the floor.
#[derive(Debug)]
struct Promise {
    row: Row,
    whose: Whose,
    than: Whose,
    times_min: f64,
}

const PROMISES: [Promise; 6] = [
    promise(Row::Enqueue, Whose::TripodHttp, Whose::PostgreSql, 1.0),
    promise(Row::Enqueue, Whose::TripodHttp, Whose::Redis, 1.2),
    promise(Row::Enqueue, Whose::TripodShared, Whose::RedisShared, 1.2),
    promise(Row::WholeLife, Whose::TripodHttp, Whose::PostgreSql, 1.0),
    promise(Row::WholeLife, Whose::TripodHttp, Whose::Redis, 1.0),
    promise(Row::Bulk, Whose::Tripod, Whose::PostgreSql, 1.0),
];

const fn promise(row: Row, whose: Whose, than: Whose, times_min: f64) -> Promise {
    Promise { row, whose, than, times_min }
}

/// The targets of a row, as far as both sides were measured.
fn targets(row: Row, figures: &[Figures]) -> Vec<Target> {
    let best = |whose: Whose| {
        let own = figures.iter().filter(|one| one.whose == whose);
        own.map(|one| &one.jobs_per_s).max_by(|one, other| one.median().total_cmp(&other.median()))
    };
    let promises = PROMISES.iter().filter(|promise| promise.row == row);
    promises
        .filter_map(|Promise { whose, than, times_min, .. }| {
            let what = format!("{}: jobs/s, {whose} / {than}", row.title());
            Some(Target::at_least(what, best(*whose)?.over(best(*than)?), *times_min))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contender(name: &str, whose: Whose, jobs: u64) -> Contender {
        let sample =
            Sample { jobs, wall: Duration::from_millis(500), cpu: Duration::from_millis(100) };
        Contender::new(name, Row::Enqueue, whose, move |_| Ok(sample))
    }

    #[test]
    fn tripod_is_held_to_the_best_way_of_each_competitor() {
        let contenders = [
            contender("tripod", Whose::TripodHttp, 90_000),
            contender("PostgreSQL, 8 connections", Whose::PostgreSql, 9_000),
            contender("PostgreSQL, 64 connections", Whose::PostgreSql, 10_000),
            contender("Redis", Whose::Redis, 30_000),
        ];
        let contenders: Vec<&Contender> = contenders.iter().collect();
        let (text, targets) =
            Row::Enqueue.measure(&contenders, 3, Duration::ZERO).expect("no contender fails");
        let expected = "\
enqueue: 64 callers put in one job a call, each durable, median of 3
                               jobs/s      min      max  spread  CPU us/job
  tripod                      180,000  180,000  180,000      0%         1.1
  PostgreSQL, 8 connections    18,000   18,000   18,000      0%        11.1
  PostgreSQL, 64 connections   20,000   20,000   20,000      0%        10.0
  Redis                        60,000   60,000   60,000      0%         3.3

";
        assert_eq!(text, expected);
        let expected = [
            Target::at_least(
                "enqueue: jobs/s, tripod over HTTP / PostgreSQL",
                Series::new([9.0]),
                1.0,
            ),
            Target::at_least("enqueue: jobs/s, tripod over HTTP / Redis", Series::new([3.0]), 1.2),
        ];
        assert_eq!(targets, expected);
    }

    #[test]
    fn competitors_alone_have_no_targets() {
        let postgres = contender("PostgreSQL", Whose::PostgreSql, 1);
        let (_, targets) = Row::Enqueue.measure(&[&postgres], 1, Duration::ZERO).expect("it works");
        assert_eq!(targets, []);
    }

    #[test]
    fn a_failure_ends_the_row() {
        let lossy = Contender::new("lossy", Row::Bulk, Whose::Redis, |_| {
            Err(BenchError::Differs { command: "lossy".to_owned(), how: "it lost one".to_owned() })
        });
        let error = Row::Bulk.measure(&[&lossy], 3, Duration::ZERO).expect_err("it failed");
        assert_eq!(error.to_string(), "`lossy` did not do the work of the others: it lost one");
    }
}
