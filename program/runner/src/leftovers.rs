//! The processes that a command leaves behind: which may finish their work, and when they are
//! ended.
//!
//! A shell does not wait for `>(xz > file)`, so a tree of processes that reads from a pipe gets
//! time. A daemon that has only inherited a pipe looks the same but is idle, so the wait ends when
//! all trees are idle. The wait ends sooner for trees that write to such a pipe, because they may
//! never stop: `tail -f log | grep x &`.
//!
//! Any other process gets some time while it works, as git's upkeep does. A server goes to the
//! monitor, since other commands may use it.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tripod_machine::rules::EntryState;
use tripod_os::process::pipes::Ends;
use tripod_os::process::table::{self, Processes};
use tripod_os::process::{busy, groups, own_id, supervisor};

use super::CommandError;
use super::monitor::{MonitorHandle, OrphanTermination};
pub(crate) use messages::Messages;

mod messages;

const POLL_EVERY_MIN: Duration = Duration::from_millis(1);
const POLL_EVERY_MAX: Duration = Duration::from_millis(50);
/// How long a busy server or [endless program](EndlessPrograms) may take to open its pipe, or to
/// end by itself.
const SETTLE_TIME: Duration = Duration::from_millis(250);
/// A leftover process that reads from a pipe is killed after being idle for this long. A feeder,
/// which is a leftover that writes to such a pipe, is killed after this time even if it is busy,
/// and so is a leftover without a pipe.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Feeders (leftover processes that write to the pipe of another leftover) are killed once all
/// leftovers have been idle this long and their pipes are empty.
const FEEDER_IDLE_MAX: Duration = Duration::from_secs(1);
/// Each second of processor time that the leftover processes use is subtracted this many times from
/// their idle time.
const WORK_WEIGHT: u32 = 10;

/// The names of the programs that have worked for all of [`WAIT_MAX`] as a leftover, such as a
/// generator of load. Later commands of the run do not wait for them.
#[derive(Debug, Default)]
pub struct EndlessPrograms(Mutex<BTreeSet<String>>);

impl EndlessPrograms {
    /// Whether `tree` has had its time after working for `waited`.
    fn is_overdue(&self, tree: &Leftover, waited: Duration) -> bool {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        names.extend((waited >= WAIT_MAX).then(|| tree.name()));
        waited >= SETTLE_TIME && !names.is_empty() && names.contains(&tree.name())
    }
}

/// A tree of processes that has lost its parent.
struct Leftover {
    root: i32,
    usage: Processes,
    is_asleep: bool,
    /// The pipes that the tree has open. A read end is left out if the tree itself writes to that
    /// pipe, or has inherited the end from the runner process.
    ends: Ends,
}

impl Leftover {
    fn of(root: i32, inherited: &Ends) -> Self {
        let mut usage = Processes::default();
        // After a shortage of descriptors, the tree counts as ending until the next check can read
        // it.
        if usage.add_child_tree(root).is_err() {
            usage = Processes::default();
        }
        let Ends { mut read, written } = Ends::of(&usage.pids);
        read.retain(|pipe, _| !written.contains(pipe) && !inherited.read.contains_key(pipe));
        let is_asleep = busy::is_tree_asleep(root, &usage);
        Self { root, usage, is_asleep, ends: Ends { read, written } }
    }

    fn is_ending(&self) -> bool {
        self.usage.used_bytes == 0
    }

    fn feeds_one_of(&self, all: &[Self]) -> bool {
        all.iter().any(|other| self.ends.written.iter().any(|it| other.ends.read.contains_key(it)))
    }

    fn is_daemon(&self) -> bool {
        groups::has_left_session(self.root)
    }

    fn name(&self) -> String {
        // The root is often a shell that waits for the program.
        self.usage.pids.iter().rev().find_map(|pid| table::name(*pid)).unwrap_or_default()
    }
}

/// The state that the repeated checks of the leftovers have gathered so far.
#[derive(Debug, Default)]
struct Observations {
    /// The roots that have read their input from a pipe. They may close it before their work is
    /// done.
    readers: BTreeSet<i32>,
    terminations: Vec<OrphanTermination>,
    /// The processes that have not obeyed SIGKILL.
    unstoppable: Vec<OrphanTermination>,
    waited: Duration,
    /// How long the leftovers have been idle. Processor time that they use reduces it.
    idle: Duration,
    processor_time: Duration,
    unread_bytes: u64,
    /// The name of a reader that was killed although the command relies on it.
    abandoned: Option<String>,
    /// Whether a process was killed that may have had work to do.
    has_cut_work: bool,
}

impl Observations {
    fn is_reader(&self, leftover: &Leftover) -> bool {
        self.readers.contains(&leftover.root) || !leftover.ends.read.is_empty()
    }

    /// Records the state of the leftovers in `all`. `interval` is the time since the previous
    /// check.
    fn observe(&mut self, all: &[Leftover], interval: Duration) {
        let has_input = |tree: &&Leftover| tree.ends.read.values().any(|end| end.is_input);
        self.readers.extend(all.iter().filter(has_input).map(|tree| tree.root));
        let ends = all.iter().flat_map(|tree| tree.ends.read.values());
        let unread_bytes = ends.map(|end| end.unread_bytes()).sum();
        let processor_time: Duration = all.iter().map(|tree| tree.usage.processor_time()).sum();
        let work = processor_time.saturating_sub(self.processor_time) * WORK_WEIGHT;
        if unread_bytes != self.unread_bytes {
            self.idle = Duration::ZERO;
        } else if all.iter().all(|tree| tree.is_asleep) {
            self.idle += interval;
        }
        self.idle = self.idle.saturating_sub(work);
        self.waited += interval;
        (self.unread_bytes, self.processor_time) = (unread_bytes, processor_time);
    }

    /// The leftover process trees that have had their time, and have to be ended now.
    fn due<'a>(&self, all: &'a [Leftover], endless: &EndlessPrograms) -> Vec<&'a Leftover> {
        let is_quiet = self.idle >= FEEDER_IDLE_MAX && self.unread_bytes == 0;
        let are_feeders_due = is_quiet || self.waited >= WAIT_MAX;
        let is_feeder = |tree: &Leftover| !self.is_reader(tree) && tree.feeds_one_of(all);
        let is_fed = |reader: &Leftover| {
            let mut written =
                all.iter().filter(|tree| is_feeder(tree)).flat_map(|tree| &tree.ends.written);
            written.any(|pipe| reader.ends.read.contains_key(pipe))
        };
        let is_due = |tree: &&Leftover| match self.is_reader(tree) {
            _ if tree.is_ending() => self.idle >= WAIT_MAX,
            // Kill a background pipeline as a whole, or its reader would mistake partial input for
            // all of it.
            true if are_feeders_due
                && (tree.is_daemon()
                    || is_fed(tree) && supervisor::is_in_background(tree.root) == Some(true)) =>
            {
                true
            }
            true => self.idle >= WAIT_MAX,
            false if is_feeder(tree) => are_feeders_due,
            false => {
                // A process that has worked for a while may be between two steps.
                let has_rested = self.idle >= (self.waited / 2).max(2 * POLL_EVERY_MIN);
                (has_rested && tree.is_asleep) || endless.is_overdue(tree, self.waited)
            }
        };
        all.iter().filter(is_due).collect()
    }

    /// Whether the command needs nothing more of `tree`, one of `all` leftovers, and nothing that
    /// it feeds.
    fn is_apart(&self, tree: &Leftover, all: &[Leftover]) -> bool {
        (tree.is_daemon() || !self.is_reader(tree)) && !tree.feeds_one_of(all)
    }

    fn is_being_terminated(&self, root: i32) -> bool {
        self.terminations.iter().chain(&self.unstoppable).any(|it| it.includes(root))
    }

    /// Begins to end the `due` leftovers together.
    fn terminate(&mut self, due: &[&Leftover], messages: &Messages) {
        for leftover in due {
            let name = leftover.name();
            match (leftover.is_daemon(), self.is_reader(leftover)) {
                (false, true) if supervisor::is_in_background(leftover.root) == Some(false) => {
                    self.abandoned = Some(name)
                }
                _ if leftover.is_ending() => {}
                (true, _) => messages.stopped_daemon(&name),
                (false, _) => self.note_cut(&name, messages),
            }
        }
        let roots = Vec::from_iter(due.iter().map(|leftover| leftover.root));
        self.terminations.extend((!roots.is_empty()).then(|| OrphanTermination::begin(&roots)));
    }

    fn note_cut(&mut self, name: &str, messages: &Messages) {
        messages.stopped(name);
        self.has_cut_work = true;
    }

    fn advance_terminations(&mut self) {
        let now = Instant::now();
        self.unstoppable.extend(self.terminations.extract_if(.., |it| !it.advance(now)));
    }

    /// Leaves the servers among `all` to the monitor, and returns the other leftovers.
    fn hand_over_servers(&mut self, all: Vec<Leftover>, monitor: &MonitorHandle) -> Vec<Leftover> {
        let are_apart = Vec::from_iter(all.iter().map(|tree| self.is_apart(tree, &all)));
        let mut rest = Vec::new();
        for (tree, is_apart) in all.into_iter().zip(are_apart) {
            // A server that its command has just told to stop ends by itself.
            let has_settled =
                self.waited >= if tree.is_asleep { 2 * POLL_EVERY_MIN } else { SETTLE_TIME };
            let is_daemon = tree.is_daemon();
            if is_apart && has_settled && monitor.hand_over(tree.root) {
                self.has_cut_work |= !is_daemon && monitor.has_leaving_server();
            } else {
                rest.push(tree);
            }
        }
        rest
    }
}

/// Waits until the processes that the first process of a command has left behind have ended, or
/// stay for other commands. Cancel-safe. Returns whether a process other than a daemon was ended.
///
/// # Errors
/// If the result of the command may be incomplete.
pub(super) async fn finish(
    monitor: &MonitorHandle,
    messages: &Messages,
    endless: &EndlessPrograms,
) -> Result<bool, CommandError> {
    let mut seen = Observations::default();
    let mut interval = Duration::ZERO;
    let mut inherited = None;
    let mut working = None;
    while monitor.state() != EntryState::Evicted {
        seen.advance_terminations();
        let is_ending_any = !seen.terminations.is_empty() || monitor.has_leaving_server();
        let mut roots = monitor.leftovers();
        if roots.is_empty() {
            // Scan again: a scan misses the children of a process that ends meanwhile.
            roots = monitor.leftovers();
        }
        roots.retain(|root| !seen.is_being_terminated(*root));
        if roots.is_empty() && !is_ending_any {
            break;
        }
        let inherited = inherited.get_or_insert_with(|| Ends::of(&[own_id()]));
        let all: Vec<_> = roots.into_iter().map(|root| Leftover::of(root, inherited)).collect();
        let is_paused = monitor.state() == EntryState::Paused;
        seen.observe(&all, if is_paused { Duration::ZERO } else { interval });
        let all = seen.hand_over_servers(all, monitor);
        monitor.set_done(!all.iter().any(|tree| seen.is_reader(tree)));
        working =
            all.iter().find(|tree| !tree.is_daemon() && !seen.is_reader(tree)).map(Leftover::name);
        let due = seen.due(&all, endless);
        // A daemon that reads a named pipe is offered only now. Until then it may have been
        // finishing the work of its own command.
        if due.iter().any(|tree| tree.is_daemon()) && monitor.hand_over_used() {
            continue;
        }
        seen.terminate(&due, messages);
        if let Some(tree) = all.first().filter(|_| seen.waited >= WAIT_MAX / 2) {
            match all.iter().find(|tree| seen.is_reader(tree)) {
                Some(reader) => messages.waiting(&reader.name(), "reads from a pipe of"),
                None => messages.waiting(&tree.name(), "works for"),
            }
        }
        interval = (2 * interval).clamp(POLL_EVERY_MIN, POLL_EVERY_MAX);
        tokio::time::sleep(interval).await;
    }
    if let Some(name) = working.filter(|_| monitor.state() == EntryState::Evicted) {
        seen.note_cut(&name, messages);
    }
    seen.abandoned.map_or(Ok(seen.has_cut_work), |name| {
        Err(CommandError::AbandonedReader { name, seconds: WAIT_MAX.as_secs() })
    })
}
