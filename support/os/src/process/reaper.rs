//! Reaps children, and reports their end with the resources they used.
//!
//! One thread waits for all children at once (`waitid(P_ALL)`), because a child subreaper also has
//! to reap the orphans it adopts, and because only `wait4(2)` reports what a child has used.
//! Nothing else in this process may wait for children.
#![allow(unsafe_code, reason = "wait4, for the resource usage, is not offered by a safe crate")]

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use rustix::process::{
    Pid, Signal, WaitOptions, getppid, kill_process, kill_process_group, test_kill_process_group,
    wait, waitpid,
};

/// How many units of `ru_maxrss` make a KiB: macOS counts in bytes, other systems in KiB
/// (getrusage(2)).
const PEAK_UNITS_PER_KIB: libc::c_long = if cfg!(target_os = "macos") { 1024 } else { 1 };

/// How a child ended, and the resources that it and its reaped descendants used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exit {
    pub status: ExitStatus,
    pub user_time: Duration,
    pub system_time: Duration,
    /// The largest resident set of a single process in the tree, in bytes. `None` unless it is
    /// larger than the peak of this process: the kernel includes the time before exec, when the
    /// child was a copy of this process.
    pub process_peak_bytes: Option<u64>,
    /// Whether processes were left in its group when it was reaped.
    pub leaves_group: bool,
    /// Whether it was killed because it tried to use the terminal.
    pub wanted_terminal: bool,
}

/// An exit code, or the signal that ended the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitStatus {
    Code(u8),
    Signal(i32),
}

/// What happens to the rest of a child's process group when the child ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leftovers {
    Killed,
    /// The processes stay alive, and the caller decides what to do with them.
    Spared,
}

/// A start that was announced with [`Reaper::begin`].
#[derive(Debug)]
pub struct PendingStart {
    registry: Arc<Registry>,
    number: u64,
}

/// A handle to the thread that reaps all children. The caller starts a child itself, between
/// [`Reaper::begin`] and [`PendingStart::finish`].
#[derive(Debug, Clone)]
pub struct Reaper {
    registry: Arc<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    children: Mutex<Children>,
    /// Notified when a child is registered, or a start has failed.
    settled: Condvar,
    /// Whether this process is suspended when a child is, like a shell's job.
    stops_with_children: AtomicBool,
}

/// The known children, and the state of unfinished starts.
#[derive(Debug, Default)]
struct Children {
    /// Children that were started and not yet reaped.
    known: HashMap<i32, KnownChild>,
    /// The numbers of the unfinished starts, whose children may end before they are registered.
    starting: BTreeSet<u64>,
    starts: u64,
}

/// A child that was started and not yet reaped.
struct KnownChild {
    on_exit: Box<dyn FnOnce(Exit) + Send>,
    leftovers: Leftovers,
    wanted_terminal: bool,
}

impl fmt::Debug for KnownChild {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KnownChild").field("leftovers", &self.leftovers).finish_non_exhaustive()
    }
}

impl Reaper {
    /// Starts the thread that waits for children.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start() -> io::Result<Self> {
        let registry = Arc::new(Registry::default());
        let reaper = Self { registry: Arc::clone(&registry) };
        std::thread::Builder::new().name("reaper".to_owned()).spawn(move || registry.reap_all())?;
        Ok(reaper)
    }

    /// Announces a start, so that a child which ends before it is registered is not taken for an
    /// orphan.
    pub fn begin(&self) -> PendingStart {
        let mut children = self.registry.lock();
        children.starts += 1;
        let number = children.starts;
        children.starting.insert(number);
        PendingStart { registry: Arc::clone(&self.registry), number }
    }

    /// Suspends the whole run when the user suspends a child, which has the terminal.
    pub fn stop_with_children(&self) {
        self.registry.stops_with_children.store(true, Ordering::Relaxed);
    }
}

impl PendingStart {
    /// Registers the child that was spawned, and returns its process ID. The reaper's thread calls
    /// `on_exit` when the child has ended.
    pub fn finish(
        self,
        spawned: io::Result<i32>,
        leftovers: Leftovers,
        on_exit: impl FnOnce(Exit) + Send + 'static,
    ) -> io::Result<i32> {
        let mut children = self.registry.lock();
        children.starting.remove(&self.number);
        self.registry.settled.notify_one();
        let pid = spawned?;
        super::table::marks::note(pid);
        let known = KnownChild { on_exit: Box::new(on_exit), leftovers, wanted_terminal: false };
        children.known.insert(pid, known);
        Ok(pid)
    }
}

impl Registry {
    fn lock(&self) -> MutexGuard<'_, Children> {
        self.children.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_while(&self, condition: impl FnMut(&mut Children) -> bool) -> MutexGuard<'_, Children> {
        let waited = self.settled.wait_while(self.lock(), condition);
        waited.unwrap_or_else(PoisonError::into_inner)
    }

    fn reap_all(&self) {
        loop {
            match wait_for_any_change() {
                Ok(Change::Ended(pid)) => self.reap(pid),
                Ok(Change::Stopped(pid, signal)) => self.on_stop(pid, signal),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // There is no known child, but one may be starting.
                Err(_) => drop(self.wait_while(|children| children.known.is_empty())),
            }
        }
    }

    /// Locks the table of children, after waiting until it is clear whether `pid` is a known child
    /// or an adopted orphan.
    fn lock_when_classified(&self, pid: i32) -> MutexGuard<'_, Children> {
        let newest_start = self.lock().starts;
        // `pid` may come from an unfinished start, but not from a start that began after this call.
        let is_unclear = |children: &mut Children| {
            let may_become_known = children.starting.first().is_some_and(|s| *s <= newest_start);
            !children.known.contains_key(&pid) && may_become_known
        };
        self.wait_while(is_unclear)
    }

    /// Handles a child that `signal` has suspended. With `stops_with_children`, a signal of the
    /// terminal suspends the whole run. Otherwise a child that has tried to use the terminal is
    /// killed: it is not in the foreground, so it would wait for ever.
    fn on_stop(&self, pid: i32, signal: i32) {
        if self.stops_with_children.load(Ordering::Relaxed) {
            if matches!(signal, libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU) {
                // Signal the supervisor, which then suspends this process and itself.
                let _ = getppid().map(|supervisor| kill_process(supervisor, Signal::TSTP));
            }
            return;
        }
        if !matches!(signal, libc::SIGTTIN | libc::SIGTTOU) {
            return;
        }
        let mut children = self.lock_when_classified(pid);
        if let (Some(known), Some(group)) = (children.known.get_mut(&pid), Pid::from_raw(pid)) {
            // A child without a process group of its own is not killed: it was stopped together
            // with this process, and continues with it.
            known.wanted_terminal = kill_process_group(group, Signal::KILL).is_ok();
        }
    }

    fn reap(&self, pid: i32) {
        let known = self.lock_when_classified(pid).known.remove(&pid);
        let Some(known) = known else {
            wait4(pid);
            return;
        };
        let group = Pid::from_raw(pid).expect("waitid returns a positive id");
        if known.leftovers == Leftovers::Killed {
            // Background processes of the command end with it.
            let _ = kill_process_group(group, Signal::KILL);
        }
        if let Some(mut exit) = wait4(pid) {
            exit.leaves_group = test_kill_process_group(group).is_ok();
            exit.wanted_terminal = known.wanted_terminal;
            (known.on_exit)(exit);
        }
    }
}

/// A change in the state of a child.
#[derive(Debug, Clone, Copy)]
pub enum ChildEvent {
    Ended(ExitStatus),
    Stopped { signal: i32 },
    Continued,
}

/// The next change of any child, without waiting, for a process that has no [`Reaper`]. An ended
/// child is reaped.
pub fn next_event() -> Option<(i32, ChildEvent)> {
    let changes = WaitOptions::NOHANG | WaitOptions::UNTRACED | WaitOptions::CONTINUED;
    let (pid, status) = wait(changes).ok()??;
    let event = match status.stopping_signal() {
        Some(signal) => ChildEvent::Stopped { signal },
        None if status.continued() => ChildEvent::Continued,
        None => ChildEvent::Ended(ExitStatus::from_raw(status.as_raw())),
    };
    Some((pid.as_raw_pid(), event))
}

/// Waits until the child `pid` has ended, and reaps it.
pub fn wait_for(pid: i32) {
    let _ = waitpid(Pid::from_raw(pid), WaitOptions::empty());
}

/// A change of a child that the reaper's thread has seen, with the child's process ID.
#[derive(Debug)]
enum Change {
    Ended(i32),
    /// The child was stopped by the signal in the second field. It may be continued later.
    Stopped(i32, i32),
}

/// Blocks until a child has ended or was stopped. An ended child stays a zombie for now, so that
/// its process group ID cannot be reused.
fn wait_for_any_change() -> io::Result<Change> {
    let info = wait_id(libc::P_ALL, 0, libc::WEXITED | libc::WSTOPPED | libc::WNOWAIT)?;
    // SAFETY: a successful `waitid` has filled in the fields of a SIGCHLD.
    let (pid, status) = unsafe { (info.si_pid(), info.si_status()) };
    let status = match (info.si_code, status) {
        (libc::CLD_STOPPED, signal) => signal,
        // Older releases of gVisor report each stop as a death by this signal, which does not
        // exist.
        (libc::CLD_KILLED, 0x7f) => libc::SIGSTOP,
        _ => return Ok(Change::Ended(pid)),
    };
    // Consume the stop, or it would be reported again. The child may have been continued or killed
    // in the meantime.
    let id = pid as libc::id_t;
    let _ = wait_id(libc::P_PID, id, libc::WSTOPPED | libc::WNOHANG);
    Ok(Change::Stopped(pid, status))
}

fn wait_id(
    kind: libc::idtype_t,
    id: libc::id_t,
    options: libc::c_int,
) -> io::Result<libc::siginfo_t> {
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    // SAFETY: `info` is valid for writing for the length of the call.
    let failed = unsafe { libc::waitid(kind, id, &raw mut info, options) };
    if failed != 0 { Err(io::Error::last_os_error()) } else { Ok(info) }
}

fn wait4(pid: i32) -> Option<Exit> {
    let mut status = 0;
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are valid for writing for the length of the call.
    let reaped = unsafe { libc::wait4(pid, &raw mut status, libc::WNOHANG, &raw mut usage) };
    (reaped == pid).then(|| Exit {
        status: ExitStatus::from_raw(status),
        user_time: duration(usage.ru_utime),
        system_time: duration(usage.ru_stime),
        process_peak_bytes: program_peak_bytes(
            usage.ru_maxrss / PEAK_UNITS_PER_KIB,
            peak_kibibytes(libc::RUSAGE_SELF),
        ),
        leaves_group: false,
        wanted_terminal: false,
    })
}

/// The peak memory of a child; `None` if the figure may be the peak of this process, from before
/// the child's exec. The comparison has a margin, because the kernel counts pages in batches for
/// each processor, so two figures for the same memory differ a little.
fn program_peak_bytes(child_kibibytes: libc::c_long, own_kibibytes: libc::c_long) -> Option<u64> {
    const ERROR_KIBIBYTES: libc::c_long = 4 << 10;
    (child_kibibytes > own_kibibytes + ERROR_KIBIBYTES)
        .then(|| u64::try_from(child_kibibytes).unwrap_or(0) * 1024)
}

/// The largest resident set of a single process among the reaped descendants of this one.
pub fn largest_child_bytes() -> u64 {
    u64::try_from(peak_kibibytes(libc::RUSAGE_CHILDREN)).unwrap_or(0) * 1024
}

fn peak_kibibytes(whose: libc::c_int) -> libc::c_long {
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid for writing for the length of the call.
    unsafe { libc::getrusage(whose, &raw mut usage) };
    usage.ru_maxrss / PEAK_UNITS_PER_KIB
}

impl ExitStatus {
    pub fn from_raw(status: libc::c_int) -> Self {
        if libc::WIFSIGNALED(status) {
            Self::Signal(libc::WTERMSIG(status))
        } else {
            Self::Code(u8::try_from(libc::WEXITSTATUS(status)).unwrap_or(u8::MAX))
        }
    }
}

fn duration(time: libc::timeval) -> Duration {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::from_secs(seconds) + Duration::from_micros(u64::try_from(time.tv_usec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peak_of_the_copy_before_exec_is_not_that_of_the_program() {
        let peaks = [13_000, 13_520, 20_000].map(|child| program_peak_bytes(child, 13_400));
        assert_eq!(peaks, [None, None, Some(20_000 << 10)]);
    }
}
