//! What release 0.1.0 has made public is still there, as a program of its users and as a
//! [list](lists).

#[macro_use]
#[path = "../../../tripod/tests/it/released/lists.rs"]
pub(crate) mod lists;

use std::error::Error;
use std::fmt::Display;
use std::hash::Hash;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tripod_history::*;

/// The same point for everybody who asks.
struct Constant(f64);

impl Source for Constant {
    fn select(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        _end_ms: i64,
        _step_ms: i64,
    ) -> Result<Vec<SeriesPoints>, SelectError> {
        let labels = Labels::new([(NAME_LABEL, "constant")]);
        let is_wanted = matchers.iter().all(|matcher| matcher.matches(&labels));
        let points = vec![Point { time_ms: start_ms, value: self.0 }];
        Ok(if is_wanted { vec![SeriesPoints { labels, points }] } else { Vec::new() })
    }
}

#[test]
fn a_store_and_a_source_of_ones_own_give_points() {
    let store = Store::in_memory(StoreConfig::default()).unwrap();
    let labels = Labels::new([(NAME_LABEL, "requests_total"), ("method", "GET")]);
    assert_eq!(labels.iter().len(), 2);
    let column = store.column(&labels, ColumnKind::Cumulative);
    store.append(1000, &[(column, 7.0)]).unwrap();
    assert_eq!(
        store.select(&[], 0, 2000, 0).unwrap()[0].points,
        [Point { time_ms: 1000, value: 7.0 }]
    );

    let name = Matcher::new(NAME_LABEL, MatchOp::Regex, "const.*").unwrap();
    assert_eq!(Constant(7.0).series(&[name], 0, 1).unwrap()[0].name(), Some("constant"));
}

#[cfg(feature = "promql")]
#[test]
fn a_query_is_answered_from_a_source_of_ones_own() {
    use tripod_history::promql::{Engine, Limits, QueryValue};

    let found = Engine::new(Limits::default()).instant(&Constant(7.0), "constant * 6", 1000);
    let QueryValue::Vector(samples) = found.unwrap() else { panic!("a vector was asked for") };
    assert_eq!(samples[0].point.value, 42.0);
}

structs! {
    MatcherError { name: String, pattern: String, why: String }
    Point { time_ms: i64, value: f64 }
    SeriesPoints { labels: Labels, points: Vec<Point> }
    Tier { step: Duration, keep: Duration }
    StoreConfig {
        tiers: Vec<Tier>, flush_interval: Duration, merge_rows: usize, disk_bytes_max: u64,
        memory_bytes_max: usize, select_points_max: usize, ..
    }
    Maintained {
        blocks_written: usize, bytes_written: u64, blocks_merged: usize, blocks_expired: usize,
        blocks_dropped: usize, findings: Vec<Finding>, ..
    }
    Finding { path: PathBuf, set_aside: Option<PathBuf>, why: String, .. }
    StoreStats {
        ticks: u64, samples: u64, ticks_dropped: u64, samples_of_retired: u64, clock_jumps: u64,
        columns: usize, blocks: usize, disk_bytes: u64, memory_bytes: usize, blocks_written: u64,
        blocks_expired: u64, blocks_dropped: u64, blocks_damaged: u64, flush_failures: u64,
        remove_failures: u64, ..
    }
}

enums! {
    MatchOp { Equal, NotEqual, Regex, NotRegex }
    SelectError { TooManyPoints { limit: usize }, Read(String), .. }
    ColumnKind { Cumulative, Gauge }
    ConfigError {
        NoTiers,
        Step { tier: usize, step: Duration },
        Keep { tier: usize, keep: Duration, needed: Duration },
        Zero(&'static str),
        ..
    }
    FlushError {
        Io { path: PathBuf, source: io::Error, blocks_waiting: usize },
        InUse { path: PathBuf },
        ..
    }
    OpenError {
        Config(ConfigError),
        InUse { path: PathBuf },
        Newer { path: PathBuf, version: u16 },
        Io { path: PathBuf, source: io::Error },
        ..
    }
    AppendError {
        NotAfter { time_ms: i64, newest_ms: i64 },
        OverMemory { bytes: usize, limit_bytes: usize },
        ..
    }
}

traits! {
    Clone {
        Labels, Matcher, MatcherError, SeriesPoints, SelectError, StoreConfig, ConfigError,
        Maintained, Finding
    }
    Copy { MatchOp, Point, ColumnKind, ColumnId, Tier, AppendError, StoreStats }
    Default { Labels, StoreConfig, Maintained, StoreStats }
    Display { Labels, Finding }
    Eq {
        MatchOp, SelectError, ColumnKind, ColumnId, Tier, StoreConfig, ConfigError, Maintained,
        Finding, AppendError, StoreStats
    }
    Error { MatcherError, SelectError, ConfigError, FlushError, OpenError, AppendError }
    Hash { Labels, ColumnKind, ColumnId }
    Ord { Labels }
    PartialEq { Point, SeriesPoints }
}

functions! {
    Labels {
        get(&'a Self, &str) -> Option<&'a str>;
        name(&Self) -> Option<&str>;
        is_empty(&Self) -> bool;
    }
    Matcher {
        new(&str, MatchOp, &str) -> Result<Self, MatcherError>;
        name(&Self) -> &str;
        equal_value(&Self) -> Option<&str>;
        matches_value(&Self, &str) -> bool;
        matches(&Self, &Labels) -> bool;
    }
    Store {
        in_memory(StoreConfig) -> Result<Self, ConfigError>;
        open(&Path, StoreConfig, i64) -> Result<(Self, Vec<Finding>), OpenError>;
        column(&Self, &Labels, ColumnKind) -> ColumnId;
        append(&Self, i64, &[(ColumnId, f64)]) -> Result<(), AppendError>;
        retire(&Self, ColumnId, i64);
        maintain(&Self, i64) -> Result<Maintained, FlushError>;
        flush(&Self, i64) -> Result<Maintained, FlushError>;
        stats(&Self) -> StoreStats;
    }
}

const _: fn(f64) -> bool = is_stale;
const _: &str = NAME_LABEL;
const _: f64 = STALE_NAN;

mod codec {
    use tripod_history::codec::*;

    use super::*;

    structs! {
        BlockSummary { columns: usize, rows: usize, points: u64, .. }
    }

    enums! {
        CodecError { Short, Malformed(&'static str), .. }
        BlockError {
            Newer { version: u16 },
            NoBlock,
            Checksum(&'static str),
            Malformed(CodecError),
            ..
        }
    }

    traits! {
        Copy { CodecError, BlockError, BlockSummary }
        Eq { CodecError, BlockError, BlockSummary }
        Error { CodecError, BlockError }
    }

    const _: fn(&[u8]) -> Result<BlockSummary, BlockError> = check_block;
    const _: fn(&[f64]) -> Vec<u8> = encode_column;
    const _: fn(&[u8], usize) -> Result<Vec<f64>, CodecError> = decode_column;
}

#[cfg(feature = "http")]
mod http {
    use tripod_history::http::*;
    use tripod_history::promql::Engine;

    use super::*;

    structs! {
        Metadata { name: String, kind: String, help: String, unit: String }
    }

    traits! {
        Clone { Metadata, Api }
        Eq { Metadata }
    }

    functions! {
        Api {
            new(Arc<dyn Source>, fn() -> i64) -> Self;
            with_metadata(Self, fn() -> Vec<Metadata>) -> Self;
            with_engine(Self, Engine) -> Self;
            with_timeout(Self, Duration) -> Self;
            with_queries_max(Self, usize) -> Self;
        }
    }

    const _: fn(Api) -> axum::Router = router;
}

#[cfg(feature = "promql")]
mod promql {
    use tripod_history::promql::*;

    use super::*;

    structs! {
        Limits { lookback_ms: i64, samples_max: usize, steps_max: usize, subquery_step_ms: i64 }
        Sample { labels: Labels, point: Point }
    }

    enums! {
        QueryError {
            Parse { message: String, position: Option<usize> },
            TooComplex { what: &'static str, limit: usize },
            BadRange(String),
            TooManyPoints { limit: usize },
            TooManySamples { limit: usize },
            SameLabels(Labels),
            ManyToMany { group: Labels, side: &'static str, one: Labels, other: Labels },
            ManyToOne,
            NotUnique,
            Argument { function: &'static str, message: String },
            TimedOut,
            Canceled,
            Source(SelectError),
            ..
        }
        ErrorKind { BadQuery, Execution, Timeout, Canceled, Internal, .. }
        QueryValue {
            Scalar(Point),
            String { time_ms: i64, value: String },
            Vector(Vec<Sample>),
            Matrix(Vec<SeriesPoints>),
            ..
        }
    }

    traits! {
        Clone { Engine, QueryError, Limits, Stop, Sample, QueryValue }
        Copy { ErrorKind }
        Default { Engine, Limits, Stop }
        Eq { ErrorKind, Limits }
        Error { QueryError }
        PartialEq { QueryError, Sample, QueryValue }
    }

    functions! {
        Engine {
            new(Limits) -> Self;
            limits(&Self) -> &Limits;
            stopped_by(Self, Stop) -> Self;
            instant(&Self, &dyn Source, &str, i64) -> Result<QueryValue, QueryError>;
            range(&Self, &dyn Source, &str, i64, i64, i64) -> Result<QueryValue, QueryError>;
        }
        QueryError {
            kind(&Self) -> ErrorKind;
        }
        Stop {
            time_out(&Self);
            cancel(&Self);
        }
        QueryValue {
            kind(&Self) -> &'static str;
        }
    }
}
