//! Generated lists of commands.

/// The peak of the largest command of each workload.
pub(super) const LARGEST_MIB: f64 = 700.0;
/// How fast a command takes memory "at once".
const BURST_MIB_PER_SECOND: f64 = 2000.0;

#[derive(Debug, Clone, Copy)]
pub(super) enum Sizes {
    Steady,
    HeavyTailed,
    TwoGroups,
    Ascending,
    Descending,
}

/// When a command takes its peak.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    AtOnce,
    /// Evenly, during three quarters of its time.
    Slowly,
    /// The command holds a seventh of its peak, and takes the rest when a fifth of its time is
    /// left.
    AtTheEnd,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Program {
    pub(super) input_bytes: u64,
    pub(super) peak_mib: f64,
    pub(super) seconds: f64,
    pub(super) shape: Shape,
}

impl Program {
    pub(super) fn mib_after(&self, seconds: f64) -> f64 {
        let mib = match self.shape {
            Shape::AtOnce => seconds * BURST_MIB_PER_SECOND,
            Shape::Slowly => self.peak_mib * seconds / (0.75 * self.seconds),
            Shape::AtTheEnd => {
                let base_mib = (seconds * BURST_MIB_PER_SECOND).min(self.peak_mib / 7.0);
                base_mib + (seconds - 0.8 * self.seconds).max(0.0) * BURST_MIB_PER_SECOND
            }
        };
        mib.min(self.peak_mib)
    }
}

/// Generates `count` commands of 10 to 30 seconds each. With `follows_input`, their input sizes are
/// roughly proportional to their peaks; otherwise the sizes are random.
pub(super) fn generate(
    count: usize,
    sizes: Sizes,
    follows_input: bool,
    shape: Shape,
    seed: u64,
) -> Vec<Program> {
    let mut random = fastrand::Rng::with_seed(seed);
    let size = |index: usize| match sizes {
        Sizes::Steady => 0.9 + 0.1 * random.f64(),
        Sizes::HeavyTailed => (1.0 - random.f64()).recip().min(50.0),
        Sizes::TwoGroups => {
            (0.9 + 0.1 * random.f64()) * if random.f64() < 0.2 { 10.0 } else { 1.0 }
        }
        Sizes::Ascending => 0.05 + index as f64 / count as f64,
        Sizes::Descending => 1.05 - index as f64 / count as f64,
    };
    let drawn: Vec<f64> = (0..count).map(size).collect();
    let scale = LARGEST_MIB / drawn.iter().copied().fold(0.0, f64::max);
    let program = |size: f64| {
        let input =
            if follows_input { size * (0.9 + 0.2 * random.f64()) } else { 1.0 + random.f64() };
        Program {
            input_bytes: (input * 1e6) as u64,
            peak_mib: size * scale,
            seconds: 10.0 + 20.0 * random.f64(),
            shape,
        }
    };
    drawn.into_iter().map(program).collect()
}

/// How long `xargs -P jobs` takes.
pub(super) fn seconds_with_fixed_jobs(programs: &[Program], jobs: usize) -> f64 {
    let mut ends = vec![0.0_f64; jobs];
    for program in programs {
        *ends.iter_mut().min_by(|a, b| a.total_cmp(b)).unwrap() += program.seconds;
    }
    ends.into_iter().fold(0.0, f64::max)
}
