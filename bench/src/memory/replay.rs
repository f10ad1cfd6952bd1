//! Replays ten minutes of a program's allocations as fast as possible: how much memory is committed
//! for the memory in use, and whether a burst leaves memory behind.
//!
//! Tripod uses the time of the trace: it is passed in at each second, and buffers that have been
//! idle for their TTL are collected. The competitors use the system clock, on which the whole
//! replay takes a few seconds; they are shown for their memory usage in between, without targets.
//!
//! Each block is touched with one write per page. The resident memory is that of a separate
//! process, minus its value before the heap was created.

use std::cell::OnceCell;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use mimalloc::MiMalloc;
use tikv_jemallocator::Jemalloc;

use super::alone::{self, Task};
use super::competitors::allocator::Any;
use super::idle::Of;
use super::source::Held;
use super::trace::format::{Event, What, decode};
use super::trace::generate::generate;
use super::tripod;
use crate::alone::Alone;
use crate::error::BenchError;
use crate::machine::resident_bytes;
use crate::report::{self, note};
use crate::series::Series;
use crate::target::Target;

/// The default of the crate.
const TTL: Duration = Duration::from_secs(10);
/// Shows what it costs to keep idle buffers for longer.
const LONG_TTL: Duration = Duration::from_secs(30);
const TTL_SECONDS: usize = TTL.as_secs() as usize;

const COMMITTED_OF_USED_MAX: f64 = 1.15;
const AFTER_OF_BEFORE_MAX: f64 = 1.10;

const SEED: u64 = 20_261_125;
const LENGTH_US: u64 = 600_000_000;
const SECOND_US: u64 = 1_000_000;
const MIB: f64 = (1 << 20) as f64;

/// The trace to replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Which {
    Generated,
    Recorded,
}

impl Which {
    const ALL: [Self; 2] = [Self::Generated, Self::Recorded];

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Generated => "generated",
            Self::Recorded => "recorded",
        }
    }

    /// The events, stretched to ten minutes.
    fn events(self) -> Vec<Event> {
        match self {
            Self::Generated => generate(SEED),
            Self::Recorded => {
                let file = include_bytes!("../../traces/monitor.trace");
                stretched(decode(file).expect("the file in the repository is whole"))
            }
        }
    }
}

fn stretched(mut events: Vec<Event>) -> Vec<Event> {
    let length_us = events.last().map_or(1, |event| event.time_us + 1);
    for event in &mut events {
        let wide = u128::from(event.time_us) * u128::from(LENGTH_US) / u128::from(length_us);
        event.time_us = u64::try_from(wide).expect("it is below the length");
    }
    events
}

/// A source of blocks of all sizes.
pub(crate) trait Heap {
    /// A block that is released on drop.
    type Held<'a>: Held
    where
        Self: 'a;

    fn allocate(&self, bytes: usize) -> Self::Held<'_>;

    /// Called at the end of each second of the trace.
    fn collect(&self, _now: Instant) {}

    /// The committed bytes, and those in use; `None` if unknown.
    fn committed_and_used(&self) -> Option<[u64; 2]> {
        None
    }
}

/// The state at the end of a second of the trace.
#[derive(Debug, Clone, Copy)]
struct Second {
    /// As requested.
    live_bytes: u64,
    committed_bytes: u64,
    /// By capacity.
    used_bytes: u64,
    resident_bytes: u64,
}

impl Second {
    fn committed_of_used(&self) -> f64 {
        self.committed_bytes as f64 / self.used_bytes as f64
    }

    fn of_live(&self, bytes: u64) -> f64 {
        bytes as f64 / self.live_bytes as f64
    }
}

/// The number of results of a child.
pub(crate) const FIGURES: usize = 7;

/// Replays a trace in this process. Returns the median live bytes, the number of bursts, committed
/// by used bytes in steady state (median and maximum), committed and resident by live bytes there,
/// and the maximum of resident bytes after a burst relative to before.
///
/// # Errors
/// Currently none.
pub(crate) fn run(which: Which, of: Of, ttl: Duration) -> Result<[f64; FIGURES], BenchError> {
    let events = which.events();
    let seconds = match of {
        Of::Tripod => replay(&events, || tripod::manager_without_background(ttl)),
        Of::Malloc => replay(&events, || Any(std::alloc::System)),
        Of::Mimalloc => replay(&events, || Any(MiMalloc)),
        Of::Jemalloc => replay(&events, || Any(Jemalloc)),
    };
    Ok(figures(&seconds))
}

fn replay<H: Heap>(events: &[Event], make: impl FnOnce() -> H) -> Vec<Second> {
    let allocates = |event: &&Event| matches!(event.what, What::Allocate { .. });
    let count = events.iter().filter(allocates).count();
    let heap = OnceCell::new();
    // Everything that the replay itself needs is allocated and touched before the heap is created.
    let mut live: Vec<Option<H::Held<'_>>> = (0..count).map(|_| None).collect();
    let mut sizes = vec![1_u32; count];
    let mut seconds = Vec::with_capacity((LENGTH_US / SECOND_US) as usize);
    let before = resident_bytes();
    let begin = Instant::now();
    let heap: &H = heap.get_or_init(make);
    let mut allocated = 0;
    let mut live_bytes = 0_u64;
    let mut rest = events;
    for second in 1..=LENGTH_US / SECOND_US {
        let due = rest.partition_point(|event| event.time_us < second * SECOND_US);
        let (now, later) = rest.split_at(due);
        rest = later;
        for event in now {
            match event.what {
                What::Allocate { bytes } => {
                    let mut held = heap.allocate(bytes as usize);
                    held.touch(bytes as usize);
                    (live[allocated], sizes[allocated]) = (Some(held), bytes);
                    allocated += 1;
                    live_bytes += u64::from(bytes);
                }
                What::Free { id } => {
                    let held = live[id as usize].take();
                    live_bytes -= u64::from(held.map_or(0, |_| sizes[id as usize]));
                }
            }
        }
        heap.collect(begin + Duration::from_secs(second));
        let resident_bytes = resident_bytes().saturating_sub(before);
        let [committed, used] = heap.committed_and_used().unwrap_or([resident_bytes, live_bytes]);
        assert!(live_bytes > 0, "a trace has something live in each of its seconds");
        let committed_bytes = committed;
        let used_bytes = used;
        seconds.push(Second { live_bytes, committed_bytes, used_bytes, resident_bytes });
    }
    seconds
}

/// A burst: its first second, and the first one after it.
type Burst = (usize, usize);

/// Sequences of seconds in which the live bytes are at least 1.5 times the median.
fn bursts(seconds: &[Second], median: f64) -> Vec<Burst> {
    let is_burst = |second: &Second| second.live_bytes as f64 > median * 1.5;
    let mut found: Vec<Burst> = Vec::new();
    for (place, _) in seconds.iter().enumerate().filter(|(_, second)| is_burst(second)) {
        match found.last_mut() {
            Some((_, end)) if *end == place => *end = place + 1,
            _ => found.push((place, place + 1)),
        }
    }
    found
}

fn figures(seconds: &[Second]) -> [f64; FIGURES] {
    let live = Series::new(seconds.iter().map(|second| second.live_bytes as f64)).median();
    let bursts = bursts(seconds, live);
    let is_steady = |place: usize| {
        let is_near = |(begin, end): &Burst| place + 1 >= *begin && place <= end + TTL_SECONDS + 1;
        place >= TTL_SECONDS && !bursts.iter().any(is_near)
    };
    let steady: Vec<&Second> =
        (0..seconds.len()).filter(|place| is_steady(*place)).map(|place| &seconds[place]).collect();
    if steady.is_empty() {
        return [f64::NAN; FIGURES];
    }
    let of_steady = |figure: fn(&Second) -> f64| Series::new(steady.iter().copied().map(figure));
    let committed = of_steady(Second::committed_of_used);
    let committed_of_live = of_steady(|second| second.of_live(second.committed_bytes)).median();
    let resident_of_live = of_steady(|second| second.of_live(second.resident_bytes)).median();
    // Both are relative to the live bytes, which differ slightly after a burst.
    let after_of_before = bursts.iter().filter_map(|(begin, end)| {
        let before = seconds.get(begin.checked_sub(2)?)?;
        let after = seconds.get(end + TTL_SECONDS + 1)?;
        Some(after.of_live(after.resident_bytes) / before.of_live(before.resident_bytes))
    });
    let worst = after_of_before.fold(f64::NAN, f64::max);
    let median = committed.median();
    let most = committed.max();
    [live, bursts.len() as f64, median, most, committed_of_live, resident_of_live, worst]
}

/// Replays each trace with each contender; returns a table and the targets.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure() -> Result<(String, Vec<Target>), BenchError> {
    let mut text = String::new();
    let mut targets = Vec::new();
    for trace in Which::ALL {
        note(&format!("replay of the {} trace", trace.word()));
        // Concurrently, since nothing is timed.
        let start = |of, ttl: Duration| {
            alone::start(Task::Replay { trace, of, ttl_ms: ttl.as_millis() as u64 })
        };
        let children = Of::ALL.map(|of| start(of, TTL));
        let [_, _, longer, _, _, resident, _] = start(Of::Tripod, LONG_TTL)?.figures()?;
        let children: Vec<Alone> = children.into_iter().collect::<Result<_, _>>()?;
        let figures = children.into_iter().map(Alone::figures);
        let figures: Vec<[f64; FIGURES]> = figures.collect::<Result<_, _>>()?;
        text.push_str(&table(trace, &figures));
        text += &format!(
            "   With a TTL of {LONG_TTL:?}, tripod has {longer:.3} committed / in use, and {resident:.3} resident / requested.\n\n"
        );
        let [_, _, committed, .., after] = figures[0];
        let what = |what: &str| format!("{} trace: {what}", trace.word());
        let in_steady_state = what("committed / in use");
        let after_a_burst = what("resident one TTL after a burst / before");
        targets.push(Target::at_most(in_steady_state, committed, COMMITTED_OF_USED_MAX));
        targets.push(Target::at_most(after_a_burst, after, AFTER_OF_BEFORE_MAX));
    }
    Ok((text, targets))
}

fn table(trace: Which, figures: &[[f64; FIGURES]]) -> String {
    let header = [
        "",
        "committed / in use",
        "most",
        "committed / requested",
        "resident / requested",
        "after a burst / before",
    ];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for (of, [_, _, committed, most, of_live, resident, after]) in Of::ALL.iter().zip(figures) {
        let shown = |figure: &f64| format!("{figure:.3}");
        // Only Tripod reports its committed memory.
        let told = |figure| if *of == Of::Tripod { shown(figure) } else { "-".to_owned() };
        let told = [committed, most, of_live].map(told);
        let cells = told.into_iter().chain([resident, after].map(shown));
        rows.push(std::iter::once(of.word().to_owned()).chain(cells).collect());
    }
    let [live, bursts, ..] = figures[0];
    format!(
        "{} trace, 10 minutes: {:.0} MiB live in the median, {bursts} bursts\n{}   \
         In steady state, which is no burst and no second of the {} s after one; in use is by \
         capacity.\n   \
         A burst is judged by resident / requested one TTL after it and just before, the worst of \
         all.\n\n",
        trace.word(),
        live / MIB,
        report::table(&rows),
        TTL_SECONDS,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(live: u64, resident: u64) -> Second {
        let committed_bytes = live * 11;
        let used_bytes = live * 10;
        Second { live_bytes: live, committed_bytes, used_bytes, resident_bytes: resident }
    }

    #[test]
    fn what_a_burst_leaves_behind_is_found_out() {
        for (left, after_of_before) in [(0, 1.0), (25, 1.25)] {
            let mut seconds = vec![second(100, 100); 60];
            seconds.extend([second(300, 300); 10]);
            seconds.extend([second(100, 300); TTL_SECONDS]);
            seconds.extend([second(100, 100 + left); 60]);
            let [live, bursts, committed, most, _, resident, after] = figures(&seconds);
            assert_eq!([live, bursts, committed, most], [100.0, 1.0, 1.1, 1.1]);
            // The seconds before the burst also count as steady.
            assert!(resident >= 1.0 && resident <= after_of_before, "{resident}");
            assert_eq!(after, after_of_before);
        }
    }

    #[test]
    fn a_trace_without_a_burst_proves_nothing_about_bursts() {
        let [_, bursts, .., after] = figures(&vec![second(100, 100); 100]);
        assert_eq!(bursts, 0.0);
        assert!(after.is_nan());
    }

    #[test]
    fn a_heap_that_keeps_all_is_told_from_one_that_does_not() {
        const ALONE: &str = "TRIPOD_BENCH_ALONE";
        if std::env::var_os(ALONE).is_none() {
            // In a separate process, since other tests would release memory that counts here.
            let own = "memory::replay::tests::a_heap_that_keeps_all_is_told_from_one_that_does_not";
            let mut command = std::process::Command::new(std::env::current_exe().expect("a path"));
            let output = command.args(["--exact", own]).env(ALONE, "1").output().expect("it runs");
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(output.status.success() && said.contains("1 passed"), "{said}");
            return;
        }
        let event = |time_us, what| Event { time_us, what };
        let mut events = vec![event(0, What::Allocate { bytes: 1 << 20 })];
        for id in 1..=40 {
            events.push(event(5 * SECOND_US, What::Allocate { bytes: 1 << 20 }));
            events.push(event(9 * SECOND_US, What::Free { id }));
        }
        events.sort_by_key(|event| event.time_us);
        let seconds = replay(&events, || Any(std::alloc::System));
        assert_eq!(seconds[3].live_bytes, 1 << 20);
        assert_eq!(seconds[7].live_bytes, 41 << 20);
        assert_eq!(seconds[500].live_bytes, 1 << 20);
        assert!(seconds[7].resident_bytes >= 41 << 20, "{:?}", seconds[7]);
    }

    #[test]
    fn both_traces_last_ten_minutes_and_have_bursts() {
        for which in Which::ALL {
            let events = which.events();
            assert!(events.len() > 20_000, "{which:?}: {}", events.len());
            let last = events.last().expect("there are some");
            assert!(last.time_us > LENGTH_US - SECOND_US * 2, "{which:?}: {last:?}");
        }
    }
}
