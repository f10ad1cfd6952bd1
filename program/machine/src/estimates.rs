//! Estimates of memory and run time, learned from the commands of this run and earlier ones.
//!
//! Commands of the same template are treated as similar; the size of the file that the argument
//! names explains their differences. The estimates are stored in the user's data directory. Runs
//! that end at the same time update the file one after the other.
//!
//! The memory of a command is estimated in two steps. [`Peaks`] gives a [`Prior`] from the commands
//! that have ended. While commands run, their [usage histories](UsageHistory) turn that into an
//! [`Estimate`].

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tripod_model::{Forecast, Learner, Opened, Slope, TaskProfile};
use tripod_os::private::{self, FILE_MODE};
use tripod_os::user_dirs;
use tripod_text::units::{Elapsed, Size};

pub use load::{Load, Loads};
pub(crate) use need::{Budgets, RunningPeers};
pub use need::{Estimate, Prior};
pub use peaks::{Features, Peak, Peaks, hash};
pub use usage_history::{EndOutlook, Observation, UsageHistory};

mod load;
mod need;
mod peaks;
pub mod peaks_file;
#[cfg(test)]
mod tests;
mod usage_history;

const NAME: &str = "learned";
const PEAKS_NAME: &str = "learned-peaks";
/// The maximum number of measurements that one run adds to the file of estimates. Later ones are
/// not saved, since they would hardly improve the estimates.
const MEASUREMENTS_MAX: usize = 10_000;
/// `tripod why` shows the estimates once at least this many commands have been measured.
const SHOWN_FROM_RUNS: u32 = 4;

/// If commands are shorter than this on average, renewing the forecasts of all waiting commands
/// costs more than a better order gains.
const SHORT: Duration = Duration::from_millis(3);

/// No decision depends on how far below this time a kind of command stays. So if such a kind is
/// known, further brief commands teach nothing that is worth syncing a file, which takes about as
/// long as they do.
const BRIEF: Duration = Duration::from_millis(50);

/// A command that has ended.
#[derive(Debug)]
pub struct Measurement {
    pub kind: Arc<str>,
    pub size_bytes: Option<u64>,
    pub ran: Duration,
    pub peak_bytes: Option<u64>,
}

#[derive(Debug)]
pub struct Learning {
    learner: Learner,
    /// The file that is shared with other runs.
    file: Option<PathBuf>,
    measurements: Vec<Measurement>,
    /// Whether any of `measurements` is more than another [brief](BRIEF) command of a brief kind.
    has_news: bool,
    count: u32,
    /// The total run time of all measured commands.
    ran: Duration,
}

/// Results that are not yet saved.
#[derive(Debug)]
#[must_use = "it is lost unless it is saved"]
pub struct UnsavedEstimates {
    peaks: Vec<Peak>,
    /// `None` if there is nothing to save, or no place for it.
    file: Option<PathBuf>,
    measurements: Vec<Measurement>,
}

/// A kind of command: commands that share their estimates, such as those with the same template.
#[derive(Debug, Clone)]
pub struct CommandKind {
    /// Identifies similar commands: the words of their template.
    pub text: Arc<str>,
    program: String,
}

impl CommandKind {
    pub fn of(words: &[OsString]) -> Self {
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        // For `LC_ALL=C /usr/bin/sort -u {} | ...`, the program is `sort`.
        let mut names = words.iter().flat_map(|word| word.split_whitespace());
        let program = names.find(|word| !word.contains('=')).unwrap_or_default();
        let program = program.rsplit('/').next().unwrap_or_default().to_owned();
        Self { text: words.join("\0").into(), program }
    }

    /// The kind of a command line without a template: all lines that run the same program count as
    /// similar.
    pub fn of_line(line: &OsStr) -> Arc<str> {
        Self::of(&[line.to_owned()]).program.into()
    }
}

impl Learning {
    /// Loads the estimates of earlier runs, if `learns`; otherwise only this run counts. Calls
    /// `tell` with a message if they cannot be read.
    pub fn start(learns: bool, tell: impl FnOnce(String)) -> Self {
        Self::of_file(user_dirs::data().filter(|_| learns).map(|folder| folder.join(NAME)), tell)
    }

    /// Like [`start`](Self::start), with another file.
    pub fn of_file(file: Option<PathBuf>, tell: impl FnOnce(String)) -> Self {
        let opened = file.as_ref().map(Learner::open);
        let learner = match opened {
            Some(Ok((learner, opened))) => {
                if let Opened::SetAside(path, damage) = opened {
                    let path = path.display();
                    tell(format!(
                        "cannot read the estimates learned from earlier runs ({damage}); moved \
                         them to {path}, and learning starts again"
                    ));
                }
                learner
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot read the estimates learned from earlier runs");
                Learner::new()
            }
            None => Learner::new(),
        };
        Self {
            learner,
            file,
            measurements: Vec::new(),
            has_news: false,
            count: 0,
            ran: Duration::ZERO,
        }
    }

    /// The forecast for a command, based only on commands of the same kind.
    pub fn forecast(&self, kind: &Arc<str>, size_bytes: Option<u64>) -> Option<Forecast> {
        let profile = profile(kind, size_bytes);
        self.learner.knows(kind).then(|| self.learner.forecast(&profile)).flatten()
    }

    /// Learns from a command that has ended by itself. Returns whether forecasts may have changed
    /// much.
    pub fn add(&mut self, measurement: Measurement) -> bool {
        self.has_news = self.has_news || !self.is_as_brief_as_known(&measurement);
        measurement.teach(&self.learner);
        self.ran = self.ran.saturating_add(measurement.ran);
        if self.file.is_some() && self.measurements.len() < MEASUREMENTS_MAX {
            self.measurements.push(measurement);
        }
        self.count += 1;
        self.count == 1 || (self.count.is_power_of_two() && self.ran / self.count >= SHORT)
    }

    fn is_as_brief_as_known(
        &self,
        Measurement { kind, size_bytes, ran, .. }: &Measurement,
    ) -> bool {
        let is_brief = |known: Forecast| known.runs >= SHOWN_FROM_RUNS && known.p95 < BRIEF;
        *ran < BRIEF && self.forecast(kind, *size_bytes).is_some_and(is_brief)
    }

    /// Reads the peaks of earlier runs.
    pub fn stored_peaks(&self) -> Peaks {
        let folder = self.file.as_ref().and_then(|file| file.parent());
        Peaks::of(
            folder.map(|folder| peaks_file::read(&folder.join(PEAKS_NAME))).unwrap_or_default(),
        )
    }

    /// Takes the results that other runs should learn from, together with these `peaks`.
    pub fn take_unsaved(&mut self, peaks: Vec<Peak>) -> UnsavedEstimates {
        let has_news = std::mem::take(&mut self.has_news) || !peaks.is_empty();
        UnsavedEstimates {
            peaks,
            file: self.file.clone().filter(|_| has_news),
            measurements: std::mem::take(&mut self.measurements),
        }
    }

    /// Describes the estimates for `kind`, if there are enough results. For example:
    /// `xz: 0.1 s + 1.3 s/MiB, 48 MiB + 11.0 MiB/MiB, and up to 5 MiB more`.
    pub fn describe(&self, kind: &CommandKind) -> Option<String> {
        let growth = self.learner.growth(&kind.text);
        let forecast =
            self.forecast(&kind.text, None).filter(|known| known.runs >= SHOWN_FROM_RUNS)?;
        let duration = match growth.seconds {
            Some(Slope { at_zero, per_mib }) => format!("{}{per_mib:.2} s/MiB", base(at_zero, "s")),
            None => format!("{}, 95 % in {}", Elapsed(forecast.duration), Elapsed(forecast.p95)),
        };
        // As for a command that starts, the highest peak counts only for a kind whose single peaks
        // are not stored.
        let highest = forecast.memory_peak_bytes.map(|bytes| format!("up to {}", Size(bytes)));
        let memory = self.stored_peaks().describe(hash(kind.text.as_bytes())).or(highest);
        let memory = memory.map(|text| format!(", {text}")).unwrap_or_default();
        Some(format!("{}: {duration}{memory}", kind.program))
    }
}

impl UnsavedEstimates {
    /// Merges the results into the file, which other runs may have changed meanwhile. May block.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn save(self) -> io::Result<()> {
        let Some(file) = self.file else { return Ok(()) };
        let folder = file.parent().unwrap_or(&file);
        private::create_folders(folder)?;
        // The file shows which commands this user runs.
        private::close_to_others(&File::open(folder)?)?;
        let mut options = File::options();
        let lock = file.with_extension("lock");
        let lock = options.write(true).create(true).truncate(false).mode(FILE_MODE).open(lock)?;
        tripod_os::files::lock_if_possible(&lock)?;
        if !self.peaks.is_empty() {
            peaks_file::update(&folder.join(PEAKS_NAME), |peaks| peaks.extend(&self.peaks))?;
        }
        let (learner, _) = Learner::open(&file)?;
        self.measurements.iter().for_each(|measurement| measurement.teach(&learner));
        learner.save(&file)
    }
}

impl Measurement {
    fn teach(&self, learner: &Learner) {
        let profile = profile(&self.kind, self.size_bytes);
        learner.note_duration(&profile, self.ran);
        if let Some(peak_bytes) = self.peak_bytes {
            learner.note_memory(&profile, peak_bytes);
        }
    }
}

fn profile(kind: &Arc<str>, size_bytes: Option<u64>) -> TaskProfile {
    let profile = TaskProfile::new(Arc::clone(kind));
    match size_bytes {
        Some(size_bytes) => profile.size_bytes(size_bytes),
        None => profile,
    }
}

/// Formats the forecast for an empty input, such as `0.1 s + `. Returns an empty string if the
/// value is negligible.
fn base(at_zero: f64, unit: &str) -> String {
    match at_zero {
        small if small < 0.05 => String::new(),
        some if some < 10.0 => format!("{some:.1} {unit} + "),
        much => format!("{much:.0} {unit} + "),
    }
}
