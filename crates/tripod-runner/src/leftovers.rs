//! The processes that a command leaves behind: which may finish their work, and when they are stopped.
//!
//! A shell does not wait for `>(xz > file)`, so a tree of processes that reads from a pipe gets time. A daemon that has
//! only inherited a pipe looks the same, except that it does nothing; so the wait ends when nothing is done. It ends
//! sooner for trees that write to such a pipe, because they may never stop: `tail -f log | grep x &`.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tripod_machine::rules::State;
use tripod_os::process::pipes::{Ends, Pipe};
use tripod_os::process::procfs::{self, Processes};
use tripod_os::process::{groups, own_id, supervisor};
use tripod_os::signal::{SIGINT, Signal};

use super::CommandError;
use super::monitor::MonitorHandle;

const LOOK_EVERY_MIN: Duration = Duration::from_millis(1);
const LOOK_EVERY_MAX: Duration = Duration::from_millis(50);
/// How long a busy process may take to open its pipe, or to end by itself.
const SETTLE: Duration = Duration::from_millis(250);
/// How long readers may be idle, and how long feeders (trees that write to a reader) may run.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long feeders may be idle while their pipes are empty.
const FEEDER_PATIENCE: Duration = Duration::from_secs(1);
/// A second of processor time makes up for this many idle seconds.
const WORK_WEIGHT: u32 = 10;

/// The messages about leftovers: the first of each kind.
#[derive(Debug, Default)]
pub struct Notes(Mutex<(BTreeSet<&'static str>, Vec<String>)>);

impl Notes {
    pub(super) fn stopped(&self, name: &str) {
        self.add("stopped", format!(
            "stopped `{name}`, which a command left in the background; to let it finish, end the command with `wait`"
        ));
    }

    fn waiting(&self, name: &str) {
        self.add(
            "waiting",
            format!("waiting for `{name}`, which still reads from a pipe of an ended command"),
        );
    }

    fn add(&self, kind: &'static str, text: String) {
        let (told, news) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        news.extend(told.insert(kind).then_some(text));
    }

    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner).1)
    }
}

/// A tree of processes that has lost its parent.
struct Leftover {
    root: i32,
    usage: Processes,
    /// Its pipes. Read ends are listed only if another tree of the command writes, or wrote, to them.
    ends: Ends,
}

impl Leftover {
    fn of(root: i32, inherited: &Ends) -> Self {
        let mut usage = Processes::default();
        // After a shortage of descriptors, the tree counts as ending until the next check can read it.
        if usage.add_child_tree(root).is_err() {
            usage = Processes::default();
        }
        let Ends { mut read, written } = Ends::of(&usage.pids);
        read.retain(|pipe, _| !written.contains(pipe) && !inherited.read.contains_key(pipe));
        Self { root, usage, ends: Ends { read, written } }
    }

    fn is_ending(&self) -> bool {
        self.usage.rss_bytes == 0
    }

    fn is_daemon(&self) -> bool {
        groups::has_left_session(self.root)
    }

    /// Whether it was started with `&`; `None` if all processes look like that.
    fn is_detached(&self) -> Option<bool> {
        (!supervisor::is_ignored(SIGINT)).then(|| procfs::ignores_interrupt(self.root))
    }

    fn name(&self) -> String {
        // The root is often a shell that waits for the program.
        self.usage.pids.iter().rev().find_map(|pid| procfs::name(*pid)).unwrap_or_default()
    }
}

/// What the checks of the leftovers have seen so far.
#[derive(Debug, Default)]
struct Observations {
    /// The roots that have read their input from a pipe. They may close it before their work is done.
    readers: BTreeSet<i32>,
    stopped: BTreeSet<i32>,
    waited: Duration,
    /// How long the leftovers have been idle. Processor time that they use reduces it.
    idle: Duration,
    processor_time: Duration,
    unread_bytes: u64,
    /// A reader that was stopped although the command relies on it.
    abandoned: Option<String>,
    /// Whether a process was stopped that may have had work to do.
    has_cut_work: bool,
}

impl Observations {
    fn is_reader(&self, leftover: &Leftover) -> bool {
        self.readers.contains(&leftover.root) || !leftover.ends.read.is_empty()
    }

    /// Records the state of `all` after another `interval`.
    fn observe(&mut self, all: &[Leftover], interval: Duration) {
        let has_input = |it: &&Leftover| it.ends.read.values().any(|end| end.is_input);
        self.readers.extend(all.iter().filter(has_input).map(|it| it.root));
        let ends = all.iter().flat_map(|it| it.ends.read.values());
        let unread_bytes = ends.map(|end| end.unread_bytes()).sum();
        let processor_time: Duration = all.iter().map(|it| it.usage.processor_time()).sum();
        let work = processor_time.saturating_sub(self.processor_time) * WORK_WEIGHT;
        if unread_bytes != self.unread_bytes {
            self.idle = Duration::ZERO;
        } else if !all.iter().any(|it| it.usage.has_busy) {
            self.idle += interval;
        }
        self.idle = self.idle.saturating_sub(work);
        self.waited += interval;
        (self.unread_bytes, self.processor_time) = (unread_bytes, processor_time);
    }

    /// The leftovers that get no more time.
    fn due<'a>(&self, all: &'a [Leftover]) -> Vec<&'a Leftover> {
        let is_quiet = self.idle >= FEEDER_PATIENCE && self.unread_bytes == 0;
        let are_feeders_due = is_quiet || self.waited >= PATIENCE;
        let read: BTreeSet<&Pipe> = all.iter().flat_map(|it| it.ends.read.keys()).collect();
        let is_feeder = |it: &Leftover| {
            !self.is_reader(it) && it.ends.written.iter().any(|pipe| read.contains(pipe))
        };
        let is_fed = |reader: &Leftover| {
            let mut written = all.iter().filter(|it| is_feeder(it)).flat_map(|it| &it.ends.written);
            written.any(|pipe| reader.ends.read.contains_key(pipe))
        };
        let is_due = |it: &&Leftover| match self.is_reader(it) {
            _ if it.is_ending() => self.idle >= PATIENCE,
            // A pipeline in the background ends as a whole, or it would take a part of its input for all.
            true if are_feeders_due
                && (it.is_daemon() || is_fed(it) && it.is_detached() == Some(true)) =>
            {
                true
            }
            true => self.idle >= PATIENCE,
            false if is_feeder(it) => are_feeders_due,
            false => self.waited >= if it.usage.has_busy { SETTLE } else { 2 * LOOK_EVERY_MIN },
        };
        all.iter().filter(is_due).collect()
    }

    fn stop(&mut self, leftover: &Leftover, notes: &Notes) {
        let name = leftover.name();
        if self.is_reader(leftover)
            && !leftover.is_daemon()
            && leftover.is_detached() == Some(false)
        {
            self.abandoned = Some(name);
        } else if !leftover.is_ending() {
            notes.stopped(&name);
            self.has_cut_work |= !leftover.is_daemon();
        }
        // Processes that this misses are found again as orphans.
        let _ = procfs::signal_child_tree(leftover.root, Signal::KILL);
        self.stopped.extend(&leftover.usage.pids);
        self.stopped.insert(leftover.root);
    }
}

/// Waits until the processes that the first process of a command has left behind have ended or were stopped. Cancel-safe.
/// Returns whether one was stopped that is not a daemon.
///
/// # Errors
/// If the result of the command may be incomplete.
pub(super) async fn finish(watching: &MonitorHandle, notes: &Notes) -> Result<bool, CommandError> {
    let (mut watch, mut interval, mut inherited) = (Observations::default(), Duration::ZERO, None);
    while watching.state() != State::Evicted {
        let mut roots = watching.leftovers();
        if roots.is_empty() {
            // A process that ends during a scan hides its children from it.
            roots = watching.leftovers();
        }
        roots.retain(|root| !watch.stopped.contains(root));
        if roots.is_empty() {
            break;
        }
        let inherited = inherited.get_or_insert_with(|| Ends::of(&[own_id()]));
        let all: Vec<_> = roots.into_iter().map(|root| Leftover::of(root, inherited)).collect();
        watch.observe(
            &all,
            if watching.state() == State::Paused { Duration::ZERO } else { interval },
        );
        for leftover in watch.due(&all) {
            watch.stop(leftover, notes);
        }
        if watch.waited >= PATIENCE / 2
            && let Some(reader) = all.iter().find(|it| watch.is_reader(it))
        {
            notes.waiting(&reader.name());
        }
        interval = (2 * interval).clamp(LOOK_EVERY_MIN, LOOK_EVERY_MAX);
        tokio::time::sleep(interval).await;
    }
    watch.abandoned.map_or(Ok(watch.has_cut_work), |name| {
        Err(CommandError::AbandonedReader { name, seconds: PATIENCE.as_secs() })
    })
}

/// Asks the leftovers of a command to end, and waits until they have.
pub(super) async fn terminate(watching: &MonitorHandle) {
    watching.signal(Signal::TERM);
    watching.signal(Signal::CONT);
    while !watching.leftovers().is_empty() {
        tokio::time::sleep(LOOK_EVERY_MAX).await;
    }
}
