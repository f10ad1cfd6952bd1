//! Chooses the run that `--resume` continues. Among the runs with the same [work](Identity), it
//! takes the run that has most of the present arguments. In a tie, it takes the latest run.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tripod_machine::allocation::{ARRAY_TASK, array_task};

use crate::input::ArgumentSource;
use crate::log::event::{LogEvent, RunBegan};
use crate::log::identity::{Difference, Identity};
use crate::log::lines::EventLines;
use crate::log::location::{EVENTS, latest_begun, numbers, of_number};

/// The number of the run to resume. If several runs have the same work, this function reads ahead
/// in `source`.
pub(super) fn choose(identity: &Identity, source: &mut ArgumentSource) -> Option<u64> {
    let mut runs = runs_of(&identity.command);
    runs.retain(|(_, run)| run.changes_to(identity).for_all.is_none());
    if runs.len() < 2 {
        return runs.pop().map(|(number, _)| number);
    }
    let overlaps = |sample: &HashSet<OsString>| {
        let mut overlaps = Vec::new();
        for (number, run) in runs.iter().rev() {
            let overlap = Overlap::of(*number, run, sample);
            overlaps.push(overlap);
            // Stop searching: this run has the whole sample, and was more than a trial with the
            // first few arguments.
            if overlap.shared == sample.len() && overlap.total > sample.len() {
                break;
            }
        }
        overlaps
    };
    let mut wanted = 1;
    loop {
        let sample = source.read_ahead(wanted);
        let count = sample.len();
        let overlaps = overlaps(&sample.into_iter().collect());
        let best = overlaps.iter().max_by_key(|it| (it.shared, it.number))?;
        // If the input is slow, the sample may so far contain only the arguments of a short trial
        // run. A longer run may then match better once more is read.
        let may_be_overtaken = best.has_read_all
            && count <= 2 * best.total
            && overlaps.iter().any(|other| other.total > best.total);
        if count < wanted || !may_be_overtaken {
            return Some(best.number);
        }
        wanted = 2 * best.total + 1;
    }
}

/// How the arguments of an earlier run compare with a sample of the present ones.
#[derive(Debug, Clone, Copy)]
struct Overlap {
    number: u64,
    total: usize,
    /// How many arguments of the sample the run has, or would have had without its interruption.
    shared: usize,
    has_read_all: bool,
}

impl Overlap {
    fn of(number: u64, run: &RunBegan, sample: &HashSet<OsString>) -> Self {
        let mut total = 0;
        let mut shared = HashSet::new();
        let mut has_others = false;
        // A log without a context does not record the end of its input either.
        let mut has_read_all = run.context.is_none();
        if let Some(mut lines) = lines_in(&of_number(number)) {
            while let Ok(Some((_, line))) = lines.next_with(&["\"queued\"", "\"input_ended\""]) {
                has_read_all |= matches!(line.event, LogEvent::InputEnded);
                if let LogEvent::Queued(queued) = line.event {
                    let known = queued.argument().and_then(|argument| sample.get(&argument));
                    total += 1;
                    has_others |= known.is_none();
                    shared.extend(known);
                }
            }
        }
        let is_beginning = total > 0 && !has_others && !has_read_all;
        let shared = if is_beginning { sample.len() } else { shared.len() };
        Self { number, total, shared, has_read_all }
    }
}

/// Why [`choose`] has found no run, if there is a run that the user may have meant.
pub(super) fn explain_no_match(identity: &Identity) -> Option<String> {
    let other_work = runs_of(&identity.command).pop().and_then(|(number, run)| {
        Some(format!("run {number} had {}", run.changes_to(identity).for_all?))
    });
    let damage = |path: &Path| {
        let mut lines = lines_in(path)?;
        lines.next().ok()?;
        lines.damage(&path.join(EVENTS))
    };
    let other_command = || {
        let number = latest_begun()?;
        let is_other = first_run(&of_number(number))?.words()? != identity.command;
        is_other.then(|| format!("run {number} had another command"))
    };
    other_work
        .or_else(|| numbers().into_iter().rev().find_map(|it| damage(&of_number(it))))
        .or_else(other_command)
}

/// Finds a run that has the same template but other variables, and was active after the run in
/// `folder`. Such a run may have replaced files.
pub(super) fn later_variant(identity: &Identity, folder: &Path) -> Option<u64> {
    let mut runs = runs_of(&identity.command);
    runs.retain(|(number, run)| {
        matches!(run.changes_to(identity).for_all, Some(Difference::Variable(_)))
            && modified(&of_number(*number)) > modified(folder)
    });
    runs.pop().map(|(number, _)| number)
}

/// The starts in other runs of the template that may have replaced the files of a saved result. For
/// each task or argument, the map has the time of the latest start and the number of its run.
pub(super) type OtherStarts = HashMap<OsString, (SystemTime, u64)>;

/// Collects the starts in other runs of the template since the run `own` began. A task may have
/// changed between two runs, so each of its starts counts. A command of `map` is the same in all
/// runs. Its start counts only if the command has not succeeded, because it may then have left half
/// a file.
pub(super) fn other_starts(identity: &Identity, own: &RunBegan) -> OtherStarts {
    let began = UNIX_EPOCH + Duration::from_millis(own.started_unix_ms);
    let mut starts = OtherStarts::new();
    for (number, run) in runs_of(&identity.command) {
        let is_other = run.started_unix_ms != own.started_unix_ms;
        let is_over = modified(&of_number(number)).is_some_and(|time| time < began);
        if is_other && !is_over && run.array_task == own.array_task {
            add_starts(&mut starts, number, &run);
        }
    }
    starts
}

fn add_starts(starts: &mut OtherStarts, number: u64, run: &RunBegan) {
    let Some(mut lines) = lines_in(&of_number(number)) else { return };
    let mut names = HashMap::new();
    while let Ok(Some((_, line))) = lines.next_with(&["\"queued\"", "\"started\"", "\"ended\""]) {
        let time = UNIX_EPOCH + Duration::from_millis(run.started_unix_ms + line.at_ms);
        match line.event {
            // Services and tasks with `always` start in every run, so their starts say nothing
            // about their dependents.
            LogEvent::Queued(queued) if queued.flags.service || queued.flags.always => {}
            LogEvent::Queued(queued) => {
                names.extend(queued.argument().map(|name| (queued.number, name)));
            }
            LogEvent::Started(started) if let Some(name) = names.get(&started.number) => {
                let latest = starts.entry(name.clone()).or_insert((time, number));
                *latest = (time, number).max(*latest);
            }
            LogEvent::Ended(ended) if !run.has_names && ended.outcome == "succeeded" => {
                if let Some(name) = names.remove(&ended.number)
                    && starts.get(&name).is_some_and(|(_, latest_run)| *latest_run == number)
                {
                    starts.remove(&name);
                }
            }
            _ => {}
        }
    }
}

/// When the log in `folder` was last written.
fn modified(folder: &Path) -> Option<SystemTime> {
    folder.join(EVENTS).metadata().and_then(|events| events.modified()).ok()
}

/// The runs of this template, the oldest first.
pub(super) fn runs_of(command: &[OsString]) -> Vec<(u64, RunBegan)> {
    let begun = numbers().into_iter().filter_map(|it| Some((it, first_run(&of_number(it))?)));
    let mut runs = Vec::from_iter(begun.filter(|(_, run)| run.words().as_deref() == Some(command)));
    // Filter by the index in Slurm's job array only if the template names that index. Otherwise the
    // array tasks may be a chain that continues one run.
    let names_index = command.iter().any(|word| word.to_string_lossy().contains(ARRAY_TASK));
    if let Some(task) = array_task().filter(|_| names_index) {
        // Old logs lack the index.
        let wanted = runs.iter().any(|(_, run)| run.array_task == Some(task)).then_some(task);
        runs.retain(|(_, run)| run.array_task == wanted);
    }
    runs
}

/// The first intact `run` event of the log in `folder`.
pub(super) fn first_run(folder: &Path) -> Option<RunBegan> {
    let mut lines = lines_in(folder)?;
    loop {
        if let LogEvent::Run(run) = lines.next_with(&["\"run\""]).ok()??.1.event {
            return Some(run);
        }
    }
}

fn lines_in(folder: &Path) -> Option<EventLines> {
    File::open(folder.join(EVENTS)).ok().map(EventLines::new)
}
