//! Removes the logs of old runs, and nothing else.
//!
//! A directory is removed only if it contains nothing but run log files: users may create a
//! directory with a number there, or keep notes beside the events.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use tripod_os::private;

use super::choice::first_run;
use crate::log::event::LogEvent;
use crate::log::lines::EventLines;
use crate::log::location::{EVENTS, JOBLOG, LOCK, OUTPUT, REPORT, is_output, numbers_in};
use crate::log::lock::RunLock;

/// The maximum number of runs to keep for a directory.
const RUNS_MAX: usize = 50;
/// How many working directories keep all their logs, however old those are.
const DIRECTORIES_MAX: usize = 100;
/// How long a run of any other directory can still be resumed.
const RESUMABLE_FOR: Duration = Duration::from_hours(30 * 24);
/// How many of the latest runs stay whatever their size, because the user may be about to ask about
/// the previous run.
const LATEST: usize = 2;
/// A log is small if it takes less than one part in this many of the limit for all logs.
const SMALL_PARTS: u64 = 1000;

/// Which logs are measured. To measure all takes a tenth of the time of a run of one short command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sizes {
    All,
    /// If the logs that have been written since the earlier runs checked the limit are small, no
    /// log goes for its size.
    UnlessLatestAreSmall,
}

/// Removes the runs in `runs` that are older than the latest [`RUNS_MAX`], or that take too much
/// space.
///
/// A run that has succeeded is removed if it needs more than `bytes_max` together with all later
/// runs. Any other run may still be resumed, and its log may stand for hours of work. So neither
/// its own size nor a later success counts against it: it stays until the later runs that may be
/// resumed need more than `bytes_max`.
///
/// Active runs stay, and so do the [`LATEST`].
pub(super) fn remove(runs: &File, bytes_max: u64, measured: Sizes) {
    let runs = private::path_of(runs);
    let mut numbers: Vec<u64> = numbers_in(&runs).collect();
    numbers.sort_unstable_by(|one, other| other.cmp(one));
    let size_of = |number: &u64| bytes_of(&runs.join(number.to_string())).unwrap_or(0);
    let is_small = |number| size_of(number) < bytes_max / SMALL_PARTS;
    let skips_sizes = measured == Sizes::UnlessLatestAreSmall
        && numbers.iter().skip(1).take(LATEST).all(is_small);
    let sizes = Vec::from_iter(numbers.iter().map(|it| if skips_sizes { 0 } else { size_of(it) }));
    // If all logs fit, there is no need to read how each run has ended.
    let is_short_of_space = sizes.iter().sum::<u64>() > bytes_max;
    let mut total_bytes = 0;
    let mut resumable_bytes = 0;
    for (age, (number, bytes)) in numbers.iter().zip(sizes).enumerate().skip(1) {
        let path = runs.join(number.to_string());
        let is_resumable = is_short_of_space && !has_succeeded(&path).unwrap_or(false);
        total_bytes += bytes;
        let counted_bytes = if is_resumable { resumable_bytes } else { total_bytes };
        if age >= RUNS_MAX || (age >= LATEST && counted_bytes > bytes_max) {
            // A failure does no harm; the next run tries again.
            let _ = remove_run(&path);
        }
        if is_resumable {
            resumable_bytes += bytes;
        }
    }
}

/// Removes the logs of the working directories in `all` that are not among the [`DIRECTORIES_MAX`]
/// with the latest runs. A log with saved output is kept for [`RESUMABLE_FOR`].
pub(super) fn remove_of_other_directories(all: &Path, now: SystemTime) {
    let modified = |path: &Path| path.symlink_metadata().and_then(|it| it.modified()).ok();
    let paths = fs::read_dir(all).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut directories = Vec::from_iter(paths.map(|path| (modified(&path), path)));
    directories.sort_unstable_by(|one, other| other.cmp(one));
    for (_, runs) in directories.iter().skip(DIRECTORIES_MAX) {
        for path in numbers_in(runs).map(|number| runs.join(number.to_string())) {
            let age = modified(&path.join(EVENTS)).and_then(|time| now.duration_since(time).ok());
            if !path.join(OUTPUT).exists() || age > Some(RESUMABLE_FOR) {
                let _ = remove_run(&path);
            }
        }
        // This fails if a log has stayed.
        let _ = fs::remove_dir(runs);
    }
}

fn has_succeeded(path: &Path) -> io::Result<bool> {
    const SUMMARY_BYTES_MAX: u64 = 4096;
    let mut events = File::open(path.join(EVENTS))?;
    events.seek(SeekFrom::Start(events.metadata()?.len().saturating_sub(SUMMARY_BYTES_MAX)))?;
    let mut lines = EventLines::new(events);
    let mut has_succeeded = false;
    while let Some((_, line)) = lines.next()? {
        has_succeeded = matches!(line.event, LogEvent::Summary(summary) if summary.exit_code == 0);
    }
    Ok(has_succeeded)
}

/// The disk space that the files of a run take.
fn bytes_of(path: &Path) -> io::Result<u64> {
    const BLOCK_BYTES: u64 = 512;
    let mut bytes = 0;
    for entry in fs::read_dir(path)?.chain(fs::read_dir(path.join(OUTPUT)).into_iter().flatten()) {
        bytes += entry?.metadata()?.blocks() * BLOCK_BYTES;
    }
    Ok(bytes)
}

fn remove_run(path: &Path) -> io::Result<()> {
    let folder = private::open_folder(path)?;
    let files = private::path_of(&folder);
    if !private::is_own(&folder.metadata()?) || !is_run_log(&files)? {
        return Ok(());
    }
    let lock = files.join(LOCK).exists().then(|| RunLock::open(&files)).transpose()?;
    // Keep a run that is active. A run without a lock file is left over from an interrupted
    // removal.
    if lock.as_ref().is_some_and(|lock| !lock.try_take(&files).unwrap_or(false)) {
        return Ok(());
    }
    let is_there = |name: &&str| files.join(name).exists();
    if is_there(&OUTPUT) {
        fs::remove_dir_all(files.join(OUTPUT))?;
    }
    // Remove the events last, because they identify the directory as a log.
    for name in [JOBLOG, REPORT, LOCK, EVENTS].iter().filter(|name| is_there(name)) {
        fs::remove_file(files.join(name))?;
    }
    fs::remove_dir(path)
}

/// Whether `folder` contains only files of a run log; a run that was killed early has written few.
fn is_run_log(folder: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let kind = entry.file_type()?;
        let is_ours = match name.to_str() {
            Some(OUTPUT) => kind.is_dir() && has_outputs_only(&entry.path())?,
            Some(EVENTS | JOBLOG | LOCK | REPORT) => kind.is_file(),
            _ => false,
        };
        if !is_ours {
            return Ok(false);
        }
    }
    let events = fs::metadata(folder.join(EVENTS)).map_or(0, |events| events.len());
    Ok(events == 0 || first_run(folder).is_some())
}

fn has_outputs_only(folder: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if !(name.to_str().is_some_and(is_output) && entry.file_type()?.is_file()) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const BEGAN: &str = r#"{"type":"run","v":1,"started_unix_ms":1000,"command":["f"],"jobs":1,"memory_budget_bytes":1,"resumed":false,"reruns_failed":false,"at_ms":0}"#;
    const SUCCEEDED: &str = r#"{"type":"summary","v":1,"exit_code":0,"at_ms":1}"#;

    /// A directory with `count` runs, to each of which `change` is applied.
    fn runs(count: u64, change: impl Fn(&Path)) -> tempfile::TempDir {
        let runs = tempfile::tempdir().unwrap();
        for number in 1..=count {
            let run = runs.path().join(number.to_string());
            fs::create_dir_all(run.join(OUTPUT)).unwrap();
            fs::write(run.join(EVENTS), format!("{BEGAN}\n")).unwrap();
            fs::write(run.join(OUTPUT).join("12.stdout"), "").unwrap();
            fs::write(run.join(OUTPUT).join("stderr"), "").unwrap();
            change(&run);
        }
        runs
    }

    /// Checks how many of 55 runs are `left` after a removal.
    #[track_caller]
    fn check(change: impl Fn(&Path), left: usize) {
        let runs = runs(55, change);
        remove(&File::open(runs.path()).unwrap(), u64::MAX, Sizes::UnlessLatestAreSmall);
        assert_eq!(fs::read_dir(runs.path()).unwrap().count(), left);
    }

    #[test]
    fn only_what_runs_have_written_is_removed() {
        check(|_| {}, RUNS_MAX);
        check(|run| fs::write(run.join(REPORT), "").unwrap(), RUNS_MAX);
        check(|run| fs::remove_dir_all(run.join(OUTPUT)).unwrap(), RUNS_MAX);
        check(|run| fs::write(run.join("notes.txt"), "").unwrap(), 55);
        check(|run| fs::write(run.join(OUTPUT).join("12.txt"), "").unwrap(), 55);
        check(|run| fs::write(run.join(EVENTS), "{\"type\":\"photo\"}\n").unwrap(), 55);
        check(|run| symlink("/etc/passwd", run.join(JOBLOG)).unwrap(), 55);
    }

    /// Which of five runs with 1 MiB of output are left within `bytes_max`. All but the
    /// `interrupted` have succeeded.
    fn left(interrupted: &[u64], bytes_max: u64) -> Vec<u64> {
        let runs = runs(5, |run| fs::write(run.join("output/stdout"), vec![1; 1 << 20]).unwrap());
        for number in (1..=5).filter(|number| !interrupted.contains(number)) {
            let events = runs.path().join(number.to_string()).join(EVENTS);
            fs::write(events, format!("{BEGAN}\n{SUCCEEDED}\n")).unwrap();
        }
        remove(&File::open(runs.path()).unwrap(), bytes_max, Sizes::UnlessLatestAreSmall);
        let mut left: Vec<u64> = numbers_in(runs.path()).collect();
        left.sort_unstable();
        left
    }

    #[test]
    fn the_latest_runs_stay_that_fit_and_always_the_one_before() {
        assert_eq!(left(&[], 4 << 20), [2, 3, 4, 5]);
        assert_eq!(left(&[], 5 << 19), [3, 4, 5]);
        assert_eq!(left(&[], 1), [4, 5]);
    }

    #[test]
    fn an_interrupted_run_gives_way_only_to_later_interrupted_runs() {
        assert_eq!(left(&[1], 1), [1, 4, 5]);
        assert_eq!(left(&[1, 2, 3], 3 << 19), [2, 3, 4, 5]);
    }

    #[test]
    fn small_logs_leave_a_large_old_one_to_the_next_long_run() {
        const BYTES_MAX: u64 = 32 << 20;
        let is_left = |large: u64, measured| {
            let runs = runs(5, |_| {});
            let run = runs.path().join(large.to_string());
            fs::write(run.join(EVENTS), format!("{BEGAN}\n{SUCCEEDED}\n")).unwrap();
            // Bytes that a file system cannot compress.
            let mut noise =
                io::Read::take(File::open("/dev/urandom").unwrap(), BYTES_MAX + (1 << 20));
            let mut output = File::create(run.join("output/stdout")).unwrap();
            io::copy(&mut noise, &mut output).unwrap();
            remove(&File::open(runs.path()).unwrap(), BYTES_MAX, measured);
            run.exists()
        };
        assert!(!is_left(3, Sizes::UnlessLatestAreSmall), "it is no longer among the latest");
        assert!(is_left(1, Sizes::UnlessLatestAreSmall));
        assert!(!is_left(1, Sizes::All));
    }

    #[test]
    fn directories_that_were_used_long_ago_keep_only_recent_runs_with_output() {
        let all = tempfile::tempdir().unwrap();
        let run = |directory: usize| all.path().join(format!("{directory}/1"));
        for directory in 0..DIRECTORIES_MAX + 2 {
            fs::create_dir_all(run(directory)).unwrap();
            fs::write(run(directory).join(EVENTS), format!("{BEGAN}\n")).unwrap();
            let used = SystemTime::UNIX_EPOCH + Duration::from_secs(directory as u64);
            File::open(run(directory).join("..")).unwrap().set_modified(used).unwrap();
        }
        fs::create_dir(run(1).join(OUTPUT)).unwrap();
        let left = |now| {
            remove_of_other_directories(all.path(), now);
            [0, 1, 2].map(|directory| all.path().join(directory.to_string()).exists())
        };
        assert_eq!(left(SystemTime::now()), [false, true, true]);
        assert_eq!(left(SystemTime::now() + 2 * RESUMABLE_FOR), [false, false, true]);
    }

    #[test]
    fn a_link_to_a_log_is_left_alone_and_so_is_the_log() {
        let place = tempfile::tempdir().unwrap();
        let log = place.path().join("log");
        fs::create_dir(&log).unwrap();
        fs::write(log.join(EVENTS), format!("{BEGAN}\n")).unwrap();
        let replace = |run: &Path| {
            fs::remove_dir_all(run).unwrap();
            symlink(&log, run).unwrap();
        };
        check(replace, 55);
        assert!(log.join(EVENTS).exists());
    }
}
