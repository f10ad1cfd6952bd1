//! Whether a process waits for the clock or only for input, judged by the system calls in which its
//! threads sleep (proc_pid_syscall(5)). Outside Linux, and where the kernel hides the calls,
//! nothing is known.

use std::fs;
use std::time::Duration;

use super::table::Process;
use crate::kernel_file;

/// A timer that is further away than this stands for "never", as the default limit of ctest does.
const FAR: Duration = Duration::from_secs(600);
/// An event loop that sleeps at least this long waits for input, and has a timer only for its
/// upkeep.
const UPKEEP_FROM: Duration = Duration::from_secs(1);

/// What a sleeping thread waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux tells"))]
enum Sleep {
    /// Input, a lock or a child, without a timeout.
    Endless,
    /// Input, for at most this time. It is zero if the kernel does not show it.
    Polling(Duration),
    /// A time, or a lock with a timeout.
    Timed,
}

/// Whether `process` may give up on itself or on a child if that is paused; `None` if that cannot
/// be told at this moment.
///
/// It may if it has a handler for alarms, if a further thread is a timer, or if it waits for its
/// children with a timeout.
pub fn has_deadline(process: &Process) -> Option<bool> {
    let pid = process.pid;
    let status = kernel_file::read(format!("/proc/{pid}/status")).ok()?;
    let caught = u128::from_str_radix(kernel_file::Rows::of(&status).value("SigCgt:")?, 16).ok()?;
    let is_caught = |signal: i32| caught & (1 << (signal - 1)) != 0;
    // A program that cleans up after any fatal signal, as bash does, catches the alarm only as one
    // of them.
    if is_caught(libc::SIGALRM) && !is_caught(libc::SIGVTALRM) {
        return Some(true);
    }
    let mut answer = Some(false);
    for thread in fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten() {
        let is_first = thread.file_name() == *pid.to_string();
        let has_children = || {
            let of_thread = || kernel_file::read(thread.path().join("children"));
            !process.children.is_empty() && (is_first || of_thread().is_ok_and(|it| !it.is_empty()))
        };
        let call = kernel_file::read(thread.path().join("syscall")).ok()?;
        match parse(&call) {
            Some(Sleep::Timed) if !is_first || has_children() => return Some(true),
            Some(Sleep::Polling(time)) if time < FAR && has_children() => return Some(true),
            None if has_children() => answer = None,
            _ => {}
        }
    }
    answer
}

/// Whether the first thread of `pid` is known to sleep until something else wakes it.
pub fn waits_for_input(pid: i32) -> bool {
    match kernel_file::read(format!("/proc/{pid}/syscall")).ok().as_deref().and_then(parse) {
        Some(Sleep::Endless) => true,
        Some(Sleep::Polling(time)) => time >= UPKEEP_FROM,
        Some(Sleep::Timed) | None => false,
    }
}

/// `None` for a thread that is in no system call.
#[cfg(target_os = "linux")]
fn parse(call: &str) -> Option<Sleep> {
    let mut words = call.split(' ');
    let number: libc::c_long = words.next()?.parse().ok().filter(|number| *number >= 0)?;
    let mut argument = |at| u64::from_str_radix(words.nth(at)?.strip_prefix("0x")?, 16).ok();
    let in_ms = |time: u64| {
        u64::try_from(time as i32)
            .map_or(Sleep::Endless, |ms| Sleep::Polling(Duration::from_millis(ms)))
    };
    let by_address = |address: u64, sleep| if address == 0 { Sleep::Endless } else { sleep };
    let polling = Sleep::Polling(Duration::ZERO);
    Some(match number {
        // The kernel restarts only calls with a timeout in this way, and `poll`.
        libc::SYS_nanosleep | libc::SYS_clock_nanosleep | libc::SYS_restart_syscall => Sleep::Timed,
        libc::SYS_futex => by_address(argument(3)?, Sleep::Timed),
        libc::SYS_rt_sigtimedwait => by_address(argument(2)?, Sleep::Timed),
        libc::SYS_epoll_pwait => in_ms(argument(3)?),
        libc::SYS_epoll_pwait2 => by_address(argument(3)?, polling),
        libc::SYS_ppoll => by_address(argument(2)?, polling),
        libc::SYS_pselect6 => by_address(argument(4)?, polling),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_epoll_wait => in_ms(argument(3)?),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_poll => in_ms(argument(2)?),
        #[cfg(target_arch = "x86_64")]
        libc::SYS_select => by_address(argument(4)?, polling),
        _ => Sleep::Endless,
    })
}

#[cfg(not(target_os = "linux"))]
fn parse(_: &str) -> Option<Sleep> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use tripod_testing::{is_installed, skip, wait_until};

    use super::*;
    use crate::process::table::Processes;

    #[test]
    fn the_ways_in_which_python_waits_for_a_child_are_told_apart() {
        if crate::portable::is_selected() || !crate::process::kill_at_exit::is_possible() {
            return skip("kernel support for /proc/PID/syscall");
        }
        for (wait, expected, is_for_input) in [
            ("child.wait()", false, true),
            ("select.epoll().poll(10000)", false, true),
            ("select.epoll().poll(100)", true, true),
            ("time.sleep(100)", true, false),
            ("signal.signal(signal.SIGALRM, print); child.wait()", true, true),
            ("threading.Timer(100, print).start(); child.wait()", true, true),
        ] {
            if !is_installed("python3") {
                return;
            }
            let script = format!(
                "import select, signal, subprocess, threading, time\n\
                 child = subprocess.Popen('cat'); print(flush=True); {wait}"
            );
            let mut python = Command::new("python3");
            python.args(["-c", &script]).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut python = python.spawn().unwrap();
            python.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            let pid = python.id().cast_signed();
            wait_until(|| {
                let mut processes = Processes::default();
                processes.add_tree(pid).unwrap();
                let process = &processes.all[0];
                !process.is_busy()
                    && (has_deadline(process), waits_for_input(pid))
                        == (Some(expected), is_for_input)
            });
            python.kill().unwrap();
            python.wait().unwrap();
        }
    }
}
