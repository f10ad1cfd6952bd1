//! Child processes: how they are supervised, started, reaped, measured, paused and killed.
//!
//! A run such as `tripod map`, a server and a worker each consist of two processes. The user starts
//! the **supervisor**, which forks the **runner process**, which does all the work. Both are child
//! subreapers, so a process that loses its parent becomes a child of the runner process, or of the
//! supervisor once the runner process is gone, but never of init. If one of the two dies, even by
//! `kill -9`, the other one kills every process below it. `PR_SET_PDEATHSIG` alone would reach only
//! the shell of a command, not the programs that the shell runs. Other systems have no child
//! subreapers, so the [`table`] follows orphans there.

use std::os::unix::fs::MetadataExt;
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, io};

use rustix::fs::{Mode, OFlags};

pub mod busy;
mod ceiling;
pub mod cgroup;
pub mod daemons;
pub mod delegation;
pub mod descriptor_table;
pub mod ending;
#[cfg(target_os = "freebsd")]
pub(crate) mod freebsd;
pub mod groups;
pub mod inherited;
pub mod job_terminal;
pub mod kill_at_exit;
pub mod kill_detector;
pub mod launch;
pub mod leaks;
pub mod lifeline;
pub mod locks;
#[cfg(target_os = "macos")]
mod macos;
pub mod oom;
pub mod open_files;
pub mod pause_guard;
#[cfg(not(target_os = "linux"))]
mod pipe_end;
pub mod pipes;
pub mod reaper;
pub mod rerun_input;
pub mod runtime;
pub mod signal_queue;
pub mod starting;
pub mod supervisor;
pub mod table;
pub mod template;
pub mod terminal;
pub mod thread_priority;
pub mod timers;
pub mod tree;
pub mod trial;

/// When a signal is sent to both a command and this program, this program may receive it up to this
/// much later.
pub const SIGNAL_PATIENCE: Duration = Duration::from_millis(500);

/// The warning for the user if commands cannot be measured without a control group; `None` if they
/// can.
pub fn measuring_problem() -> Option<&'static str> {
    (!table::is_own_namespace()).then_some(if crate::portable::is_selected() {
 "cannot measure memory, because the system hides its processes; commands count with their reservations only" } else {
        "cannot measure memory, because /proc does not show the processes of this PID namespace; commands count with \
         their reservations only" })
}

/// The ID of this process.
pub fn own_id() -> i32 {
    rustix::process::getpid().as_raw_pid()
}

/// The effective user of this process.
pub fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Identifies the namespace in which the process IDs of this process are valid; 0 if it is unknown.
pub fn own_namespace() -> u64 {
    if crate::portable::is_selected() {
        return 0;
    }
    static NAMESPACE: OnceLock<u64> = OnceLock::new();
    *NAMESPACE.get_or_init(|| fs::metadata("/proc/self/ns/pid").map_or(0, |link| link.ino()))
}

/// Identifies where the process IDs of this process are valid, as `BOOT/NAMESPACE`.
pub fn id_space() -> String {
    let boot =
        crate::host::boot_id().map_or_else(|_| crate::host::name(), |id| id.trim().to_owned());
    format!("{boot}/{}", own_namespace())
}

/// Whether the first argument of this program is `word`. It allocates nothing, so an allocator can
/// ask before `main`. It is always false outside Linux.
#[cold]
pub fn first_argument_is(word: &str) -> bool {
    if crate::portable::is_selected() {
        return false;
    }
    let mut line = [0; 1024];
    let file =
        rustix::fs::open(c"/proc/self/cmdline", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    let len = file.and_then(|file| rustix::io::read(file, &mut line)).unwrap_or(0);
    line[..len].split(|byte| *byte == 0).nth(1) == Some(word.as_bytes())
}

/// Whether a command has ended by a signal with which a whole job is terminated, as by systemd or
/// Slurm.
pub fn is_stop_request(signal: Option<i32>, exit_code: Option<u8>) -> bool {
    const SIGNALS: [i32; 5] =
        [libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT, libc::SIGKILL];
    // A shell reports the signal of its program as an exit code.
    let by_shell = exit_code.map(|code| i32::from(code) - 128);
    signal.or(by_shell).is_some_and(|signal| SIGNALS.contains(&signal))
}

/// How long to hold back the success of a command that has run for `wall_time`. Slurm and systemd
/// send SIGTERM to all processes of a job, in any order, and many programs then exit with 0
/// although their work is not done.
pub fn patience_for_success(wall_time: Duration) -> Duration {
    static IS_UNDER_SLURM: OnceLock<bool> = OnceLock::new();
    if supervisor::has_reached_both(libc::SIGTERM) {
        SIGNAL_PATIENCE
    } else if *IS_UNDER_SLURM.get_or_init(|| std::env::var_os("SLURM_JOB_ID").is_some()) {
        // Wait a fiftieth of the command's run time, in whole milliseconds, and at most 100 ms.
        Duration::from_millis((wall_time.as_millis() / 50).min(100) as u64)
    } else {
        Duration::ZERO
    }
}

/// Whether the system lacks a resource that may become available again.
pub fn is_shortage(error: &io::Error) -> bool {
    let shortages = [libc::EAGAIN, libc::EMFILE, libc::ENFILE, libc::ENOMEM];
    error.raw_os_error().is_some_and(|number| shortages.contains(&number))
}

static FOLLOWS_GNU: OnceLock<()> = OnceLock::new();

/// Says that this program stands in for GNU parallel or xargs. This applies to the whole program,
/// so call it before the supervisor forks.
pub fn follow_gnu() {
    FOLLOWS_GNU.get_or_init(|| ());
}

pub fn follows_gnu() -> bool {
    FOLLOWS_GNU.get().is_some()
}
