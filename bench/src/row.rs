//! A row of the comparison: an operation, its contenders, and its targets.

use std::fmt::Write as _;
use std::time::Duration;

use crate::burst::Burst;
use crate::contender::{Contender, Sample, Side};
use crate::error::BenchError;
use crate::report::{self, note};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

/// The maximum number of operations per burst, so that very cheap ones also end.
const OPERATIONS_MAX: u64 = 60_000_000;

/// The amount of measurements per contender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) rounds: u32,
    /// The CPU time of each thread in a burst.
    pub(crate) burst: Duration,
}

/// An operation and its contenders.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) title: &'static str,
    /// The numbers of concurrent threads, ascending.
    pub(crate) threads: &'static [usize],
    pub(crate) contenders: Vec<Contender>,
    pub(crate) unit: Unit,
    /// The most time that Tripod may take with each number of threads, relative to the best
    /// competitor.
    pub(crate) of_best_max: f64,
}

/// The unit of the results, and the size of a burst.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Unit {
    pub(crate) name: &'static str,
    /// The nanoseconds per unit.
    pub(crate) ns: f64,
    /// The minimum number of operations per burst; that many are also used to estimate how many
    /// fill a burst.
    pub(crate) operations_min: u64,
    /// The number of operations before the measurement.
    pub(crate) warm_up: u64,
}

impl Unit {
    /// Nanoseconds of CPU time, for short operations.
    pub(crate) const CPU_NANOS: Self =
        Self { name: "ns of CPU time", ns: 1.0, operations_min: 4_000, warm_up: 1_000 };

    fn burst(&self, threads: usize, operations: u64) -> Burst {
        Burst { threads, operations, warm_up: self.warm_up }
    }
}

/// The samples of one contender for one number of threads.
type Taken = Vec<Vec<Sample>>;

impl Row {
    /// Removes measurements with more threads than this.
    pub(crate) fn threads_max(&mut self, most: usize) {
        let end = self.threads.partition_point(|threads| *threads <= most);
        self.threads = &self.threads[..end];
    }

    /// Measures all contenders, alternating; returns a table and the targets.
    ///
    /// # Errors
    /// If a contender did not record every operation.
    pub(crate) fn measure(&self, amount: Amount) -> Result<(String, Vec<Target>), BenchError> {
        let mut columns = Vec::new();
        for threads in self.threads {
            note(&format!("{}, {threads} thread(s)", self.title));
            columns.push(Column::new(*threads, self.take(*threads, amount)?, self.unit));
        }
        let rounds =
            Vec::from_iter(columns.iter().map(|column| rounds_of(&column.taken))).join(" and ");
        let heading = format!("{}: {}, median of {rounds}", self.title, self.unit.name);
        let text = format!("{heading}\n{}{}\n", self.table(&columns), self.remarks(&columns));
        let targets = columns.iter().map(|column| self.target(column)).collect();
        Ok((text, targets))
    }

    fn take(&self, threads: usize, amount: Amount) -> Result<Taken, BenchError> {
        let mut bursts = Vec::new();
        for contender in &self.contenders {
            contender.check()?;
            let trial = contender.measure(self.unit.burst(threads, self.unit.operations_min))?;
            let operations = operations(trial.ns, amount.burst, self.unit.operations_min);
            bursts.push(self.unit.burst(threads, operations));
        }
        let measure = |index: usize| self.contenders[index].measure(bursts[index]);
        let judge =
            |taken: &[_]| vec![self.target(&Column::new(threads, taken.to_vec(), self.unit))];
        until_decided(self.contenders.len(), amount.rounds, measure, judge).map(|(taken, _)| taken)
    }

    fn table(&self, columns: &[Column]) -> String {
        let mut header = vec![String::new()];
        for column in columns {
            header.push(report::counted(column.threads, "thread"));
            header.extend(["min", "max", "spread", "/best"].map(str::to_owned));
        }
        let mut rows = vec![header];
        for (index, contender) in self.contenders.iter().enumerate() {
            let mut cells = vec![contender.name.to_owned()];
            for column in columns {
                let series = &column.series[index];
                cells.extend(report::cells(series, 2));
                let best = self
                    .of_side(Side::Competitor, column)
                    .map(|(_, own)| own.median())
                    .fold(f64::INFINITY, f64::min);
                cells.push(format!("{:.2}", series.median() / best));
            }
            rows.push(cells);
        }
        report::table(&rows)
    }

    fn remarks(&self, columns: &[Column]) -> String {
        let mut text = String::new();
        let mut say = |line: String| writeln!(text, "   {line}").expect("a string takes all");
        for (index, contender) in self.contenders.iter().enumerate() {
            for Column { threads, taken, .. } in columns {
                let drains: Vec<f64> = taken[index].iter().filter_map(|one| one.drain_ns).collect();
                if !drains.is_empty() {
                    let name = contender.name;
                    let drain = Series::new(drains).median();
                    let threads = report::counted(*threads, "thread");
                    say(format!("{name}, {threads}: {drain:.1} ns more for each when it is read"));
                }
            }
        }
        let all = columns.iter().flat_map(|column| column.taken.iter().flatten());
        let disturbed = all.filter(|sample| sample.is_disturbed).count();
        if disturbed > 0 {
            say(format!("in {disturbed} bursts a thread had to wait for its processor"));
        }
        text
    }

    fn of_side<'a>(
        &self,
        side: Side,
        column: &'a Column,
    ) -> impl Iterator<Item = (&'static str, &'a Series)> {
        let all = self.contenders.iter().zip(&column.series);
        all.filter(move |(contender, _)| contender.side == side)
            .map(|(contender, series)| (contender.name, series))
    }

    fn target(&self, column: &Column) -> Target {
        let (_, tripod) = self.of_side(Side::Tripod, column).next().expect("Tripod is in each row");
        let what = format!("{}, {}", self.title, report::counted(column.threads, "thread"));
        let ratios =
            self.of_side(Side::Competitor, column).map(|(name, own)| (name, tripod.over(own)));
        let worst = ratios.max_by(|(_, one), (_, other)| one.median().total_cmp(&other.median()));
        let (name, ratio) = worst.expect("the row has a competitor");
        Target::at_most(format!("{what}: tripod / {name}"), ratio, self.of_best_max)
    }
}

/// The results for one number of threads, in the order of the contenders.
struct Column {
    threads: usize,
    taken: Taken,
    series: Vec<Series>,
}

impl Column {
    fn new(threads: usize, taken: Taken, unit: Unit) -> Self {
        let figures = |one: &Vec<Sample>| Series::new(one.iter().map(|sample| sample.ns / unit.ns));
        let series = taken.iter().map(figures);
        Self { threads, series: series.collect(), taken }
    }
}

fn operations(ns_each: f64, burst: Duration, least: u64) -> u64 {
    let wanted = burst.as_secs_f64() * 1e9 / ns_each.max(0.01);
    (wanted as u64).clamp(least, OPERATIONS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> Row {
        let sides = [
            ("tripod", Side::Tripod),
            ("slow", Side::Competitor),
            ("fast", Side::Competitor),
            ("floor", Side::Beside),
        ];
        let contenders = sides.map(|(name, side)| Contender::new(name, side, || |_| {})).into();
        Row { title: "inc", threads: &[1, 2], contenders, unit: Unit::CPU_NANOS, of_best_max: 1.0 }
    }

    #[test]
    fn each_round_is_compared_with_that_of_the_best_competitor() {
        let samples = |nanos: [f64; 3]| {
            nanos.map(|ns| Sample { ns, drain_ns: None, is_disturbed: false }).to_vec()
        };
        // The machine is five times as slow in the first round, and in the last one for two
        // contenders.
        let taken = [[50.0, 10.0, 50.0], [150.0, 30.0, 30.0], [100.0, 20.0, 100.0], [1.0; 3]];
        let column = Column::new(1, taken.map(samples).into(), Unit::CPU_NANOS);
        let expected = Target::at_most("inc, 1 thread: tripod / fast", Series::new([0.5]), 1.0);
        assert_eq!(row().target(&column), expected);
    }

    #[test]
    fn what_takes_too_many_threads_is_left_out() {
        let mut row = row();
        row.threads_max(2);
        assert_eq!(row.threads, [1, 2]);
        row.threads_max(1);
        assert_eq!(row.threads, [1]);
    }

    #[test]
    fn a_burst_fills_its_time_within_limits() {
        let burst = Duration::from_millis(20);
        assert_eq!(operations(10.0, burst, 4_000), 2_000_000);
        assert_eq!(operations(1e6, burst, 4_000), 4_000);
        assert_eq!(operations(1e6, burst, 4), 20);
        assert_eq!(operations(0.0, burst, 4), OPERATIONS_MAX);
    }
}
