//! Lets a process run to its end, and then kills it in place of its exit.
//!
//! A shell that has lost a program for memory should still clean up, by `trap` or `||`. But make
//! removes a half-written target only if a signal has ended the shell. So this process traces the
//! system calls of the shell (ptrace(2)), and sends SIGKILL when the shell is about to exit. If
//! this process dies, the shell just goes on.

/// Begins to trace all threads of `pid`, which need not be a child. Pass each stop of a process or
/// thread to [`follow`], from the same thread. Does nothing outside Linux, or if the system
/// refuses.
pub fn begin(pid: i32) {
    on_linux!(return linux::begin(pid));
    let _ = pid;
}

/// Traces `pid` only to learn how it ends: its end is then reported like that of a child. Pass its
/// stops to [`pass_on`].
pub fn await_end(pid: i32) {
    on_linux!(return linux::await_end(pid));
    let _ = pid;
}

/// Continues a process whose [end is awaited](await_end), after `signal` has stopped it.
pub fn pass_on(pid: i32, signal: i32) {
    on_linux!(return linux::resume(pid, signal, libc::PTRACE_CONT));
    let _ = (pid, signal);
}

/// Whether the system lets this process trace its descendants, and tells their system calls.
pub fn is_possible() -> bool {
    on_linux!(return linux::is_possible());
    false
}

/// Continues a traced thread that `signal` has stopped, or kills its process if that is about to
/// exit.
pub fn follow(pid: i32, signal: i32) {
    on_linux!(return linux::follow(pid, signal));
    let _ = (pid, signal);
}

#[cfg(all(target_os = "linux", not(miri)))]
mod linux {
    #![allow(unsafe_code, reason = "ptrace is not offered by a safe crate")]

    use libc::{SIGKILL, SIGTRAP, c_long};

    use crate::kernel_file;

    /// The signal of a stop at a system call, with `PTRACE_O_TRACESYSGOOD`.
    const AT_SYSTEM_CALL: i32 = SIGTRAP | 0x80;

    pub(super) fn begin(pid: i32) {
        let options = libc::PTRACE_O_TRACESYSGOOD | libc::PTRACE_O_TRACECLONE;
        // A thread that is not traced yet may start another meanwhile, so repeat until none is new.
        let mut is_any_new = is_possible();
        while std::mem::take(&mut is_any_new) {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
            for thread in threads.filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok()) {
                if request(libc::PTRACE_SEIZE, thread, options) {
                    request(libc::PTRACE_INTERRUPT, thread, 0);
                    is_any_new = true;
                }
            }
        }
    }

    pub(super) fn await_end(pid: i32) {
        if is_possible() {
            request(libc::PTRACE_SEIZE, pid, 0);
        }
    }

    pub(super) fn is_possible() -> bool {
        // Yama forbids it from the level 2 on. No process has the ID 0, so only a filter gives
        // another error for that.
        let level = kernel_file::read("/proc/sys/kernel/yama/ptrace_scope").unwrap_or_default();
        let passes_filter = !request(libc::PTRACE_INTERRUPT, 0, 0)
            && std::io::Error::last_os_error().raw_os_error() == Some(libc::ESRCH);
        passes_filter && level.trim() < "2" && kernel_file::read("/proc/self/syscall").is_ok()
    }

    pub(super) fn follow(pid: i32, signal: i32) {
        if signal == AT_SYSTEM_CALL && is_exiting(pid) {
            return crate::signal::send(pid, SIGKILL);
        }
        resume(pid, signal, libc::PTRACE_SYSCALL);
    }

    /// Continues a stopped thread by the request `kind`.
    pub(super) fn resume(pid: i32, signal: i32, kind: impl Into<i64>) {
        match signal {
            AT_SYSTEM_CALL => request(kind, pid, 0),
            // The process was about to get this signal.
            _ if !is_event_stop(pid) => request(kind, pid, signal),
            SIGTRAP => request(kind, pid, 0),
            // The process stays stopped until it gets SIGCONT.
            _ => request(libc::PTRACE_LISTEN, pid, 0),
        };
    }

    fn is_exiting(pid: i32) -> bool {
        let call = kernel_file::read(format!("/proc/{pid}/syscall")).unwrap_or_default();
        match call.split(' ').next().and_then(|number| number.parse().ok()) {
            Some(libc::SYS_exit) => crate::process::table::has_one_thread(pid),
            number => number == Some(libc::SYS_exit_group),
        }
    }

    /// Whether the stop comes from `PTRACE_INTERRUPT`, a new thread, or a signal that stops the
    /// whole process.
    fn is_event_stop(pid: i32) -> bool {
        // SAFETY: all zeroes is a valid value of this plain C struct.
        let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
        // SAFETY: the request writes one `siginfo_t`, and `info` is valid for that during the call.
        let failed = unsafe { libc::ptrace(libc::PTRACE_GETSIGINFO, pid, 0_usize, &raw mut info) };
        failed != 0 || info.si_code >> 8 > 0
    }

    /// Makes a request whose only argument is the number `data`. The C libraries differ in the type
    /// of a request.
    fn request(kind: impl Into<i64>, pid: i32, data: i32) -> bool {
        let [kind, pid, address, data] =
            [kind.into(), pid.into(), 0, data.into()].map(|number| number as c_long);
        // SAFETY: the requests of this module take and return only numbers.
        unsafe { libc::syscall(libc::SYS_ptrace, kind, pid, address, data) == 0 }
    }
}
