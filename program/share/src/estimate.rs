//! Estimates the memory and time that a command needs, from the earlier [runs] of the most similar
//! commands.
//!
//! From most to least similar, these are: the same words in the same directory; the same words in
//! the corresponding directory of another worktree of the repository; the same program and verb,
//! such as `cargo test`, in either directory. [`CommandIdentity::likeness`] numbers these levels 3,
//! 2 and 1.

use std::ffi::OsString;
use std::io;
use std::time::{Duration, SystemTime};

use tripod_machine::rules::processors;
use tripod_machine::tuning;
use tripod_os::process::reaper::ExitStatus;
use tripod_text::units::unix_ms;

use identity::CommandIdentity;
use runs::{LearnedRun, RunEnding, RunFile};

mod identity;
mod job_peaks;
mod runs;

pub(super) use identity::is_query;
pub(super) use job_peaks::JobPeaks;

/// A run below both this duration and this peak in bytes is trivial. If the command's own earlier
/// runs were trivial too, the run is not worth a write to the disk and is not saved.
const TRIVIAL: (Duration, u64) = (Duration::from_millis(500), 64 << 20);
/// The estimate uses this many of the latest complete runs in the command's own directory. For runs
/// in other worktrees there is no such limit, because a new worktree has to build everything.
const RECENT_RUNS: usize = 8;
/// A run no longer counts if it ended this long before the latest complete run.
const FADES_AFTER: Duration = Duration::from_hours(30 * 24);

/// Where the size that a command asks for comes from.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum SizeSource {
    Given,
    Learned,
    /// The size was learned from a run that a signal has ended.
    CutShort,
    /// The size comes from a command with other arguments, or is 0.
    #[default]
    Guessed,
}

/// The time and memory that a run has used.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunUsage {
    /// How long the command ran, without its pauses.
    pub(super) ran: Duration,
    pub(super) peak_bytes: u64,
    /// The peak memory of the command, not counting the jobs that can be paused.
    pub(super) base_bytes: u64,
    /// Whether the run was killed for memory, or would have been without pauses of its jobs.
    pub(super) jobs_exceed_memory: bool,
    /// The processor time of the run; zero if it was not measured.
    pub(super) processor_time: Duration,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Expectation {
    peak_bytes: Option<u64>,
    /// The peak memory of the command, not counting the jobs that can be paused.
    base_bytes: u64,
    duration: Option<Duration>,
    /// The total processor time and the total duration of the runs whose processor time was
    /// measured.
    work: (Duration, Duration),
    /// How reliable the expected peak is: it comes from a complete run, from a killed run, or from
    /// a run with other arguments.
    need: SizeSource,
    /// Whether a complete run had the same words and directory.
    is_own: bool,
}

#[derive(Debug)]
pub(super) struct Estimate {
    identity: CommandIdentity,
    /// The file of earlier runs; `None` with `--no-learn`, or if the user has no data directory.
    file: Option<RunFile>,
    expected: Expectation,
    /// Whether nothing has run in the project, and nothing was forgotten there.
    is_new_project: bool,
    /// Whether the last run of the same command has shown that its jobs do not fit together.
    pub(super) jobs_exceed_memory: bool,
}

impl Estimate {
    pub(super) fn of(words: &[OsString], learns: bool) -> Self {
        let identity = CommandIdentity::of(words);
        let file = learns.then(|| RunFile::of(&identity)).flatten();
        let runs = file.as_ref().map(RunFile::read).unwrap_or_default();
        let jobs_exceed_memory = runs
            .iter()
            .rfind(|run| run.identity == identity)
            .is_some_and(|run| run.jobs_exceed_memory);
        Self {
            expected: Expectation::of(&identity, &runs),
            is_new_project: runs.iter().all(|run| run.identity.project != identity.project),
            jobs_exceed_memory,
            identity,
            file,
        }
    }

    /// The memory to reserve, including a margin; `None` if no similar command has run.
    pub(super) fn memory_bytes(&self, may_be_killed: bool) -> Option<u64> {
        Some(tuning::with_margin(self.expected.peak_bytes?, may_be_killed))
    }

    /// The smaller reservation with which a build can start: its peak without the jobs that can be
    /// paused until memory is free, plus a margin. `None` if earlier runs had no such jobs.
    pub(super) fn base_bytes(&self) -> Option<u64> {
        let bytes = self.expected.base_bytes;
        (bytes < self.expected.peak_bytes?).then(|| tuning::with_margin(bytes, false))
    }

    pub(super) fn job_peaks(&self) -> JobPeaks {
        JobPeaks::new(self.file.clone(), self.identity.project, self.is_new_project)
    }

    pub(super) fn need(&self) -> SizeSource {
        self.expected.need
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        self.expected.duration
    }

    /// How many processors the command keeps busy; 0 if that is unknown.
    pub(super) fn load(&self) -> u8 {
        self.expected.load()
    }

    /// Saves the time and memory of a run for later estimates, unless both this run and the earlier
    /// ones were trivial. `was_signalled` says that the command was asked to end, so that the run
    /// does not count as complete.
    pub(super) fn learn(&self, status: ExitStatus, was_signalled: bool, used: RunUsage) {
        let RunUsage { ran, peak_bytes, base_bytes, jobs_exceed_memory, processor_time } = used;
        // `timeout` exits with 124 when the time is up, and a shell exits with 128 + N when signal
        // N has killed its program. Neither run is complete.
        let is_complete = !was_signalled
            && matches!(status, ExitStatus::Code(code) if !matches!(code, 124 | 129..=192));
        let Expectation { peak_bytes: expected_bytes, duration, is_own, .. } = self.expected;
        let is_trivial = ran.max(duration.unwrap_or_default()) < TRIVIAL.0
            && peak_bytes.max(expected_bytes.unwrap_or(0)) < TRIVIAL.1;
        let Some(file) = self.file.as_ref().filter(|_| !(is_own && is_trivial)) else { return };
        let outcome = if is_complete { RunEnding::Complete } else { RunEnding::Killed };
        let run = LearnedRun {
            ran,
            peak_bytes,
            base_bytes,
            jobs_exceed_memory,
            processor_time,
            ..new_run(self.identity, outcome)
        };
        if let Err(error) = file.update(|runs| runs.push(run)) {
            tracing::warn!(%error, "cannot save the estimates");
        }
    }
}

impl Expectation {
    /// How many processors the command keeps busy; 0 if it is short or unknown. Whether it is short
    /// is judged by its processor time, because a short command that once ran on a busy machine has
    /// a long duration.
    fn load(&self) -> u8 {
        let (processor_time, ran) = self.work;
        let is_short = |usual: Duration| {
            usual.as_secs_f64() * processor_time.div_duration_f64(ran)
                < tuning::TAKES_TURNS_FROM.as_secs_f64()
        };
        if ran.is_zero() || self.duration.is_some_and(is_short) {
            0
        } else {
            processors::load_of(processor_time, ran)
        }
    }

    /// Computes the expectation from `runs`, which are ordered from oldest to newest.
    fn of(identity: &CommandIdentity, runs: &[LearnedRun]) -> Self {
        let mut expected = Self::default();
        for likeness in [3, 2, 1] {
            let is_own = likeness == 3;
            let similar =
                runs.iter().rev().filter(|run| run.identity.likeness(identity) == likeness);
            let mut complete: Vec<&LearnedRun> = Vec::new();
            for run in similar.filter(|run| run.outcome != RunEnding::Forgotten) {
                let has_faded =
                    complete.first().is_some_and(|latest| run.ended + FADES_AFTER < latest.ended);
                if has_faded || (is_own && complete.len() == RECENT_RUNS) {
                    break;
                }
                // Ignore a killed run if a complete run came after it: a runaway that was fixed
                // since must not keep reserving the whole machine.
                let is_outdated =
                    run.outcome == RunEnding::Killed && likeness > 1 && !complete.is_empty();
                if !is_outdated {
                    expected.base_bytes = expected.base_bytes.max(run.base_bytes);
                }
                // Zero stands for a peak that was not measured.
                if run.peak_bytes > expected.peak_bytes.unwrap_or(0) && !is_outdated {
                    expected.peak_bytes = Some(run.peak_bytes);
                    expected.need = match run.outcome {
                        _ if likeness == 1 => SizeSource::Guessed,
                        RunEnding::Complete => SizeSource::Learned,
                        _ => SizeSource::CutShort,
                    };
                }
                complete.extend((run.outcome == RunEnding::Complete).then_some(run));
            }
            if let Ok(count @ 1..) = u32::try_from(complete.len()) {
                let total: Duration = complete.iter().map(|run| run.ran).sum();
                // Runs with other arguments say little about the duration.
                let duration = (likeness > 1).then(|| total / count);
                let measured = || complete.iter().filter(|run| !run.processor_time.is_zero());
                let work = (
                    measured().map(|run| run.processor_time).sum(),
                    measured().map(|run| run.ran).sum(),
                );
                return Self { duration, work, is_own, ..expected };
            }
        }
        expected
    }
}

/// Forgets the runs in this repository or directory that have the program and verb of `words`, or
/// all runs there if `words` is empty. In either case, the memory peaks of all jobs there are
/// forgotten too. Returns how many runs were removed.
pub(super) fn forget(words: &[OsString]) -> io::Result<usize> {
    let mark = new_run(CommandIdentity::of(words), RunEnding::Forgotten);
    let Some(file) = RunFile::of(&mark.identity) else { return Ok(0) };
    let mut count = 0;
    file.update(|runs| {
        count = runs
            .extract_if(.., |run| mark.forgets(&run.identity))
            .filter(|run| run.outcome != RunEnding::Forgotten)
            .count();
        runs.push(mark);
    })?;
    JobPeaks::new(Some(file), mark.identity.project, false).forget()?;
    Ok(count)
}

pub(super) fn forget_all() -> io::Result<()> {
    match runs::folder().map(std::fs::remove_dir_all) {
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn new_run(identity: CommandIdentity, outcome: RunEnding) -> LearnedRun {
    let ended = Duration::from_millis(unix_ms(SystemTime::now()));
    LearnedRun {
        identity,
        outcome,
        ended,
        ran: Duration::ZERO,
        peak_bytes: 0,
        base_bytes: 0,
        jobs_exceed_memory: false,
        processor_time: Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: CommandIdentity = CommandIdentity { project: 1, verb: 1, words: 1, directory: 1 };

    fn run(identity: CommandIdentity, outcome: RunEnding, day: u64, peak_bytes: u64) -> LearnedRun {
        LearnedRun {
            identity,
            outcome,
            ended: Duration::from_hours(24 * day),
            ran: Duration::from_secs(1),
            processor_time: Duration::from_secs(2),
            peak_bytes,
            base_bytes: peak_bytes,
            jobs_exceed_memory: false,
        }
    }

    #[test]
    fn a_peak_fades_after_eight_complete_runs_or_a_month() {
        let mut runs = vec![run(OWN, RunEnding::Complete, 0, 900)];
        runs.extend([run(OWN, RunEnding::Killed, 0, 5); 20]);
        runs.extend([run(OWN, RunEnding::Complete, 1, 100); 7]);
        assert_eq!(Expectation::of(&OWN, &runs).peak_bytes, Some(900));
        runs.push(run(OWN, RunEnding::Complete, 1, 50));
        assert_eq!(Expectation::of(&OWN, &runs).peak_bytes, Some(100));
        let worktree = CommandIdentity { directory: 2, ..OWN };
        assert_eq!(Expectation::of(&worktree, &runs).peak_bytes, Some(900));
        runs.push(run(OWN, RunEnding::Complete, 32, 20));
        assert_eq!(Expectation::of(&worktree, &runs).peak_bytes, Some(20));
    }

    #[test]
    fn a_short_command_that_was_starved_once_does_not_wait_for_processors() {
        let load = |processor_ms| {
            let processor_time = Duration::from_millis(processor_ms);
            let ended = LearnedRun {
                ran: Duration::from_secs(7),
                processor_time,
                ..run(OWN, RunEnding::Complete, 0, 1)
            };
            Expectation::of(&OWN, &[ended]).load()
        };
        assert_eq!([800, 5000].map(load), [0, 1]);
    }

    #[test]
    fn a_runaway_stops_counting_once_the_command_has_ended_by_itself() {
        let runs = [run(OWN, RunEnding::Killed, 0, 9000), run(OWN, RunEnding::Complete, 0, 100)];
        assert_eq!(Expectation::of(&OWN, &runs).peak_bytes, Some(100));
    }

    #[test]
    fn a_killed_run_only_raises_what_the_most_similar_runs_say() {
        let other = CommandIdentity { words: 2, ..OWN };
        for (killed_bytes, expected_bytes) in [(10, 300), (500, 500)] {
            let runs = [
                run(other, RunEnding::Complete, 0, 300),
                run(OWN, RunEnding::Killed, 0, killed_bytes),
            ];
            let expected = Expectation::of(&OWN, &runs);
            assert_eq!((expected.peak_bytes, expected.duration), (Some(expected_bytes), None));
            assert_eq!(expected.work, (Duration::from_secs(2), Duration::from_secs(1)));
            assert_eq!(expected.need == SizeSource::Guessed, killed_bytes < 300);
        }
    }
}
