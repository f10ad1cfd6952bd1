//! Forecasts of duration and memory, learned from tasks that have ended.
//!
//! A learner takes at most half a KiB for each of at most 10,000 groups of similar tasks. The same
//! events lead to the same forecasts.

mod codec;
mod drift;
mod durations;
mod file;
mod peaks;
mod profile;
mod regression;
mod table;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use profile::TaskProfile;

use durations::Durations;
use table::GroupTable;

/// The most groups of similar tasks that are remembered. Beyond this number, a new group replaces
/// the least recently used one.
const KEYS_MAX: usize = 10_000;

/// The forecast for a task.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Forecast {
    /// The mean duration.
    pub duration: Duration,
    /// The median duration: half of the similar tasks ran no longer than this.
    pub p50: Duration,
    /// 95 of 100 similar tasks ran no longer than this.
    pub p95: Duration,
    /// 99 of 100 similar tasks ran no longer than this.
    pub p99: Duration,
    /// How much memory to reserve, if the memory of any task of its kind was measured.
    pub memory_bytes: Option<u64>,
    /// How many tasks the forecast is based on.
    pub runs: u32,
    /// The most memory that a similar task has used, without the margin of `memory_bytes`.
    pub memory_peak_bytes: Option<u64>,
}

/// How duration and memory of a kind grow with the size of the input; `None` where they do not.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Growth {
    /// The duration in seconds.
    pub seconds: Option<Slope>,
    /// The peak memory in MiB.
    pub memory_mib: Option<Slope>,
}

/// A quantity that grows with the size of the input.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slope {
    /// The value for an empty input.
    pub at_zero: f64,
    /// The increase per MiB.
    pub per_mib: f64,
}

/// Learns the duration and memory of tasks.
///
/// Clones share their data.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_model::{Learner, TaskProfile};
///
/// let learner = Learner::new();
/// let task = TaskProfile::new("encode");
/// assert_eq!(learner.forecast(&task), None);
/// for seconds in [10, 12, 14] {
///     learner.note_duration(&task, Duration::from_secs(seconds));
/// }
/// let forecast = learner.forecast(&task).expect("three have ended");
/// assert_eq!((forecast.duration, forecast.runs), (Duration::from_secs(12), 3));
/// ```
#[derive(Clone, Debug)]
pub struct Learner(Arc<Mutex<GroupTable>>);

impl Default for Learner {
    fn default() -> Self {
        Self::new()
    }
}

/// Whether [`Learner::open`] found a file at its path, and whether the file was intact.
#[derive(Debug)]
#[non_exhaustive]
pub enum Opened {
    /// There was no file.
    New,
    /// The file was read.
    Read,
    /// The file was damaged, and was renamed to this path. The learner starts without data.
    SetAside(PathBuf, &'static str),
}

impl Learner {
    /// Creates a learner without data.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(GroupTable::new(KEYS_MAX))))
    }

    /// Loads [saved](Self::save) data, if there is any.
    ///
    /// # Errors
    /// If the file cannot be read, or a damaged one cannot be renamed.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_model::{Learner, Opened, TaskProfile};
    ///
    /// # let path = std::env::temp_dir().join(format!("tripod-learned-{}", std::process::id()));
    /// let (learner, opened) = Learner::open(&path)?;
    /// assert!(matches!(opened, Opened::New));
    /// learner.note_duration(&TaskProfile::new("encode"), Duration::from_secs(12));
    /// learner.save(&path)?;
    /// let (again, _) = Learner::open(&path)?;
    /// assert!(again.forecast(&TaskProfile::new("encode")).is_some());
    /// # std::fs::remove_file(path)?;
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn open(path: impl AsRef<Path>) -> io::Result<(Self, Opened)> {
        let path = path.as_ref();
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((Self::new(), Opened::New));
            }
            Err(error) => return Err(error),
        };
        match file::decode(&bytes, KEYS_MAX) {
            Ok(table) => Ok((Self(Arc::new(Mutex::new(table))), Opened::Read)),
            Err(damage) => Ok((Self::new(), Opened::SetAside(file::set_aside(path)?, damage))),
        }
    }

    /// Saves the data to a file that only its owner can read. An existing file is replaced
    /// atomically.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let bytes = file::encode(&self.table());
        file::write(path.as_ref(), &bytes)
    }

    /// Forecasts duration and memory of a task, from the most specific group of similar tasks;
    /// `None` without data.
    #[must_use]
    pub fn forecast(&self, profile: &TaskProfile) -> Option<Forecast> {
        let table = self.table();
        let known = || profile.keys().into_iter().filter_map(|key| table.get(key));
        let (durations, expected_s) = known().find_map(|stats| {
            let durations = &stats.durations;
            Some((durations, durations.forecast(profile)?.1))
        })?;
        // The memory forecast ignores tasks of other kinds. Otherwise the smallest task would get a
        // reservation as large as the peak of the largest task.
        let of_kind = profile.keys()[..=profile::OF_KIND].to_vec();
        let peaks = || of_kind.iter().filter_map(|key| Some(&table.get(*key)?.peaks));
        let within = |q| Duration::from_nanos(durations.quantile_ns(q));
        Some(Forecast {
            duration: Duration::try_from_secs_f64(expected_s).unwrap_or(Duration::MAX),
            p50: within(0.5),
            p95: within(0.95),
            p99: within(0.99),
            memory_bytes: peaks().find_map(|peaks| peaks.forecast_bytes(profile)),
            runs: durations.count(),
            memory_peak_bytes: peaks().find_map(|peaks| peaks.highest_bytes()),
        })
    }

    /// Returns whether any task of a kind has ended. The forecast for a kind that is not known yet
    /// is based on all tasks.
    ///
    /// # Examples
    /// ```
    /// assert!(!tripod_model::Learner::new().knows("encode"));
    /// ```
    #[must_use]
    pub fn knows(&self, kind: &str) -> bool {
        self.table().get(TaskProfile::new(kind).keys()[profile::OF_KIND]).is_some()
    }

    /// Returns the expected duration of a task, which is cheaper than a whole
    /// [forecast](Self::forecast).
    #[doc(hidden)]
    #[must_use]
    pub fn expected_ns(&self, profile: &TaskProfile) -> Option<u64> {
        self.ask(profile, |durations| Some(durations.forecast(profile)?.1))
    }

    /// Returns the mean duration of similar tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn mean_ns(&self, profile: &TaskProfile) -> Option<u64> {
        self.ask(profile, Durations::mean_s)
    }

    /// Puts `question` to each group of similar tasks, the most specific group first. Returns the
    /// first answer, converted from seconds to nanoseconds.
    fn ask(
        &self,
        profile: &TaskProfile,
        question: impl Fn(&Durations) -> Option<f64>,
    ) -> Option<u64> {
        let table = self.table();
        let known = profile.keys().into_iter().filter_map(|key| table.get(key));
        let mut answers = known.filter_map(|stats| question(&stats.durations));
        answers.next().map(|seconds| (seconds * 1e9) as u64)
    }

    /// Returns how duration and memory of a kind grow with the size of the input.
    #[must_use]
    pub fn growth(&self, kind: &str) -> Growth {
        let table = self.table();
        let kind = TaskProfile::new(kind).keys()[profile::OF_KIND];
        let Some(stats) = table.get(kind) else { return Growth::default() };
        let slope = |regression: &regression::Regression| {
            regression.fit().map(|fit| Slope { at_zero: fit.at_zero, per_mib: fit.slope })
        };
        Growth {
            seconds: slope(stats.durations.by_size()),
            memory_mib: slope(stats.peaks.by_size()),
        }
    }

    /// Adds the duration of a task.
    pub fn note_duration(&self, profile: &TaskProfile, ran: Duration) {
        self.note(profile, |stats| {
            stats.durations.note(profile, ran.as_secs_f64());
        });
    }

    /// Adds the peak memory of a task.
    ///
    /// # Examples
    /// ```
    /// use tripod_model::{Learner, TaskProfile};
    ///
    /// let learner = Learner::new();
    /// for mib in 1..=20 {
    ///     let input = TaskProfile::new("xz").size_bytes(mib << 20);
    ///     learner.note_memory(&input, (48 + 11 * mib) << 20);
    /// }
    /// let growth = learner.growth("xz").memory_mib.expect("memory grows with the input");
    /// assert_eq!((growth.at_zero.round(), growth.per_mib.round()), (48.0, 11.0));
    /// ```
    pub fn note_memory(&self, profile: &TaskProfile, peak_bytes: u64) {
        self.note(profile, |stats| stats.peaks.note(profile, peak_bytes));
    }

    /// Locks the table, and ignores poison: no user code runs under the lock.
    fn table(&self) -> MutexGuard<'_, GroupTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, profile: &TaskProfile, note: impl Fn(&mut table::GroupStats)) {
        let mut table = self.table();
        let keys = profile.keys();
        for (index, key) in keys.into_iter().enumerate() {
            // Two keys are equal if the profile lacks the field that distinguishes their groups.
            // Such a group is updated only once.
            if !keys[..index].contains(&key) {
                note(table.get_mut(key));
            }
        }
    }
}

#[cfg(test)]
mod tests;
