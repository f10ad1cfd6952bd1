//! The memory peaks of ended commands, and the estimate that they give for the next command of the
//! same kind.

use std::collections::{HashMap, VecDeque};

use serde::{Deserialize, Serialize};
use tripod_text::units::Size;

use super::{Estimate, Prior};
use crate::tuning;

/// The facts known about a command before it runs. The texts are [hashed](hash), since they are
/// stored.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Features {
    /// The hash of the command's template.
    pub kind: u64,
    /// The hash of the command's arguments; 0 if they do not distinguish it from other commands.
    pub arguments: u64,
    /// The size of the files that the command names, or of its standard input; 0 if there are none.
    pub input_bytes: u64,
}

/// The memory peak of a command that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Peak {
    pub features: Features,
    pub bytes: u64,
}

/// The latest peaks of all kinds.
#[derive(Debug, Default)]
pub struct Peaks {
    /// The oldest first.
    all: VecDeque<Peak>,
    /// How many peaks at the end of `all` are not stored yet.
    unsaved: usize,
    /// A summary of `all` for each kind that has been looked up.
    kinds: HashMap<u64, KindOfPeaks>,
}

#[derive(Debug, Default)]
struct KindOfPeaks {
    /// The last two peaks of each command, the latest first.
    repeated: HashMap<Features, [u64; 2]>,
    /// The input size and the peak of the latest commands.
    points: VecDeque<(f64, f64)>,
    /// The line fitted through `points`. It is computed on demand.
    line: Option<Line>,
}

/// A least-squares line that gives the peak for an input size. The line is flat if the input sizes
/// explain little of the variation.
#[derive(Debug, Clone, Copy)]
struct Line {
    at_zero: f64,
    slope: f64,
    /// The largest distance of a peak above the line.
    excess: f64,
    largest_input: f64,
}

/// Hashes `bytes` with FNV-1a, which gives the same result in every release.
pub fn hash(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

impl Peaks {
    pub fn of(stored: Vec<Peak>) -> Self {
        Self { all: stored.into(), ..Self::default() }
    }

    pub fn add(&mut self, peak: Peak) {
        if self.all.len() >= 2 * tuning::REMEMBERED_PEAKS {
            self.all.drain(..tuning::REMEMBERED_PEAKS);
            self.kinds.clear();
        }
        self.kind(peak.features.kind).add(peak);
        self.all.push_back(peak);
        self.unsaved = self.all.len().min(self.unsaved + 1);
    }

    /// The prior for a command with these `features`; `None` if no command of its kind has ended.
    pub fn prior(&mut self, features: Features) -> Option<Prior> {
        let kind = self.kind(features.kind);
        if let Some(&[latest, earlier]) = kind.repeated.get(&features) {
            let claim_bytes = tuning::with_room_for_noise(latest.max(earlier));
            return Some(Prior::Repeated(Estimate { expected_bytes: latest, claim_bytes }));
        }
        Some(kind.line()?.prior(features.input_bytes as f64))
    }

    /// The [prior](Self::prior) for a new command of `kind` in words: its expected size, and how
    /// much more it claims.
    pub(super) fn describe(&mut self, kind: u64) -> Option<String> {
        let Line { at_zero, slope, excess, .. } = self.kind(kind).line()?;
        let per_input = if slope > 0.0 { format!(" + {slope:.1} MiB/MiB") } else { String::new() };
        let [at_zero, excess] = [at_zero, excess].map(|bytes| Size(bytes.round() as u64));
        Some(format!("{at_zero}{per_input}, and up to {excess} more"))
    }

    /// Takes the peaks that were added since the last call. Kinds that never use much memory are
    /// left out.
    pub fn take_unsaved(&mut self) -> Vec<Peak> {
        let large = self.all.iter().filter(|peak| peak.bytes >= tuning::NEGLIGIBLE_BYTES);
        let kinds: std::collections::BTreeSet<u64> = large.map(|peak| peak.features.kind).collect();
        let unsaved = self.all.range(self.all.len() - std::mem::take(&mut self.unsaved)..);
        unsaved.filter(|peak| kinds.contains(&peak.features.kind)).copied().collect()
    }

    fn kind(&mut self, kind: u64) -> &mut KindOfPeaks {
        self.kinds.entry(kind).or_insert_with(|| {
            let mut summary = KindOfPeaks::default();
            self.all.iter().filter(|it| it.features.kind == kind).for_each(|it| summary.add(*it));
            summary
        })
    }
}

impl KindOfPeaks {
    fn add(&mut self, Peak { features, bytes }: Peak) {
        if features.arguments != 0 {
            let peaks = self.repeated.entry(features).or_default();
            *peaks = [bytes, peaks[0]];
        }
        if self.points.len() == tuning::COMPARED_PEAKS {
            self.points.pop_front();
        }
        self.points.push_back((features.input_bytes as f64, bytes as f64));
        self.line = None;
    }

    fn line(&mut self) -> Option<Line> {
        self.points.front()?;
        Some(*self.line.get_or_insert_with(|| Line::through(&self.points)))
    }
}

impl Line {
    fn through(points: &VecDeque<(f64, f64)>) -> Self {
        let count = points.len() as f64;
        let mean_input = points.iter().map(|(input, _)| input).sum::<f64>() / count;
        let mean_peak = points.iter().map(|(_, peak)| peak).sum::<f64>() / count;
        // The sums of squares and of products, around the means.
        let mut of_inputs = 0.0;
        let mut of_both = 0.0;
        for (input, peak) in points {
            of_inputs += (input - mean_input) * (input - mean_input);
            of_both += (input - mean_input) * (peak - mean_peak);
        }
        // Inputs of nearly equal size can give any slope. Limit the slope so that an empty input
        // does not get a negative peak.
        let slope =
            if of_both > 0.0 { (of_both / of_inputs).min(mean_peak / mean_input) } else { 0.0 };
        let recent = points.iter().rev().take(tuning::RECENT_PEAKS);
        let recent_count = recent.len() as f64;
        let at_zero =
            (recent.map(|(input, peak)| peak - slope * input).sum::<f64>() / recent_count).max(0.0);
        Self {
            at_zero,
            slope,
            excess: points
                .iter()
                .map(|(input, peak)| peak - at_zero - slope * input)
                .fold(0.0, f64::max),
            largest_input: points.iter().map(|(input, _)| *input).fold(0.0, f64::max),
        }
    }

    fn prior(&self, input: f64) -> Prior {
        if input > self.largest_input * tuning::EXTRAPOLATION_MAX {
            return Prior::Unknown;
        }
        // The line is known only up to the largest input, and through a single peak it is flat. So
        // beyond that input, the part that seems constant is taken to grow with the input too.
        let growth = if input > self.largest_input { input / self.largest_input } else { 1.0 };
        let expected = self.at_zero * growth + self.slope * input;
        let claim = expected + self.excess;
        let [expected_bytes, claim_bytes] = [expected, claim].map(|bytes| bytes.round() as u64);
        Prior::Similar(Estimate { expected_bytes, claim_bytes })
    }
}
