//! Keeps the pipes and sockets of this process from leaking into its children.
//!
//! macOS takes two calls to create a pipe or socket and to mark it close-on-exec. A child that
//! another thread starts between the calls would keep it open, and its reader would never see the
//! end. So each child marks all descriptors as close-on-exec, except for those that this process
//! inherited from its caller.
#![allow(unsafe_code, reason = "code between fork and exec")]

use std::ops::Range;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::OnceLock;

use super::inherited::flags_of;

/// The descriptors above standard error that were open at the start. It is set only on systems
/// where other descriptors can leak.
static INHERITED_DESCRIPTORS: OnceLock<Vec<RawFd>> = OnceLock::new();

/// Records the descriptors that this process has inherited. Must be called before this program
/// opens a file.
pub(super) fn note_descriptors_of_caller() {
    if crate::portable::is_selected() && !cfg!(target_os = "freebsd") {
        INHERITED_DESCRIPTORS
            .get_or_init(|| numbers().filter(|number| flags_of(*number) == 0).collect());
    }
}

/// Makes sure that `command` inherits no descriptor by accident, although other threads run while
/// it starts.
pub fn prevent(command: &mut Command) {
    if let Some(kept) = INHERITED_DESCRIPTORS.get() {
        pass_only(kept.clone(), command);
    }
}

fn pass_only(kept: Vec<RawFd>, command: &mut Command) {
    let mark_others = move || {
        for number in numbers().filter(|number| !kept.contains(number)) {
            // SAFETY: the call touches no memory, and fails if the number is not open.
            unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
        Ok(())
    };
    // SAFETY: the closure only makes system calls.
    unsafe { command.pre_exec(mark_others) };
}

/// The descriptor numbers above standard error that may be open. Outside macOS, only tests call
/// this.
fn numbers() -> Range<RawFd> {
    cfg_select! {
        target_os = "macos" => 3..super::macos::own_descriptor_slots(),
        _ => 3..1024,
    }
}

#[cfg(test)]
#[cfg(not(target_os = "freebsd"))]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn a_child_gets_only_the_descriptors_of_the_caller() {
        let (reader, _writer) = std::io::pipe().unwrap();
        let unmarked = [(); 2].map(|()| rustix::io::dup(&reader).unwrap());
        let [passed, leaked] = unmarked.each_ref().map(AsRawFd::as_raw_fd);
        let is_open = |number: RawFd| {
            let mut command = Command::new("test");
            pass_only(vec![passed], command.args(["-e", &format!("/dev/fd/{number}")]));
            command.output().unwrap().status.success()
        };
        assert_eq!([passed, leaked].map(is_open), [true, false]);
    }
}
