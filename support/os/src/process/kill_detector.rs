//! Whether SIGKILL has ended a process that need not be a child of this one.
//!
//! Until its parent reaps it, a killed process shows the signal as pending. After that, only Linux
//! 6.15 and later still know how it has ended, and only through a descriptor that was opened in
//! time (pidfd_open(2)).

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::process::{Resource, getrlimit};

use super::reaper::ExitStatus;
use crate::kernel_file;
use crate::signal::SIGKILL;

/// What has become of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KillStatus {
    /// The process lives, or has ended in another way than by SIGKILL.
    Spared,
    Killed,
    /// The process is gone, and the kernel does not say how it has ended.
    Unknown,
}

/// Follows one process until after its end.
#[derive(Debug)]
pub struct KillDetector {
    pid: i32,
    descriptor: Option<OwnedFd>,
}

impl KillDetector {
    /// How many detectors to keep at a time, so that most descriptors stay free for other uses.
    pub fn count_max() -> usize {
        getrlimit(Resource::Nofile).current.map_or(64, |limit| (limit / 16).clamp(1, 64) as usize)
    }

    pub fn of(pid: i32) -> Self {
        on_linux! {
            use rustix::process::{Pid, PidfdFlags, pidfd_open};
            let open = |pid| pidfd_open(pid, PidfdFlags::empty()).ok();
            return Self { pid, descriptor: Pid::from_raw(pid).and_then(open) }
        }
        Self { pid, descriptor: None }
    }

    /// A descriptor that becomes readable when the process ends; `None` if the system has none.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.descriptor.as_ref().map(AsFd::as_fd)
    }

    pub fn kill_status(&self) -> KillStatus {
        // Ask the descriptor last, since the process may be reaped at any moment.
        let is_pending = has_pending_kill(self.pid);
        let status = self.descriptor.as_ref().and_then(exit_status);
        match status.map(|status| status == ExitStatus::Signal(SIGKILL)).or(is_pending) {
            Some(true) => KillStatus::Killed,
            Some(false) => KillStatus::Spared,
            None => KillStatus::Unknown,
        }
    }
}

/// `None` if the process is gone.
fn has_pending_kill(pid: i32) -> Option<bool> {
    let status = kernel_file::read(format!("/proc/{pid}/status")).ok()?;
    let value = |key| Some(status.lines().find_map(|line| line.strip_prefix(key))?.trim());
    // A process that is being reaped shows neither threads nor signals.
    value("Threads:").filter(|count| *count != "0")?;
    Some(u128::from_str_radix(value("ShdPnd:")?, 16).ok()? & (1 << (SIGKILL - 1)) != 0)
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "PIDFD_GET_INFO is not offered by a safe crate")]
fn exit_status(descriptor: &OwnedFd) -> Option<ExitStatus> {
    use std::os::fd::AsRawFd;

    let wanted = u64::from(libc::PIDFD_INFO_EXIT);
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut info: libc::pidfd_info = unsafe { std::mem::zeroed() };
    info.mask = wanted;
    // SAFETY: the request carries the size of `info`, which is valid for writing for the length of
    // the call.
    let failed =
        unsafe { libc::ioctl(descriptor.as_raw_fd(), libc::PIDFD_GET_INFO, &raw mut info) };
    (failed == 0 && info.mask & wanted != 0).then(|| ExitStatus::from_raw(info.exit_code))
}

#[cfg(not(target_os = "linux"))]
fn exit_status(_: &OwnedFd) -> Option<ExitStatus> {
    None
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_kill_shows_at_once_and_is_never_confused_with_an_exit() {
        if crate::portable::is_selected() {
            return tripod_testing::skip("kernel support for /proc");
        }
        let mut children =
            [(); 2].map(|()| Command::new("cat").stdin(Stdio::piped()).spawn().unwrap());
        let detectors = children.each_ref().map(|child| KillDetector::of(child.id().cast_signed()));
        let statuses = || detectors.each_ref().map(KillDetector::kill_status);
        children[0].kill().unwrap();
        assert_eq!(statuses(), [KillStatus::Killed, KillStatus::Spared]);
        children.iter_mut().for_each(|child| drop(child.wait()));
        assert!(
            [[KillStatus::Killed, KillStatus::Spared], [KillStatus::Unknown; 2]]
                .contains(&statuses())
        );
    }
}
