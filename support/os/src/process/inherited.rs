//! The signal actions and descriptors that this process inherited from its caller. They are
//! restored for a command, so that it starts as it would without Tripod.
//!
//! Before `main`, the Rust runtime ignores SIGPIPE and opens `/dev/null` for closed standard
//! streams. So the state is read earlier, by a function that the C library calls.
#![allow(
    unsafe_code,
    reason = "no safe crate runs code before `main`, or acts on descriptors by number"
)]

use std::fs::File;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::OnceLock;

use rustix::fs::{FileType, fstat};

use super::supervisor::is_ignored;

/// The signals whose action this program changes.
const SIGNALS: [i32; 3] = [libc::SIGPIPE, libc::SIGCHLD, libc::SIGXFSZ];
const STREAMS: [RawFd; 3] = [0, 1, 2];
/// The other descriptors that shells give to programs.
const OTHERS: std::ops::Range<RawFd> = 3..256;

struct AtStart {
    is_ignored: [bool; SIGNALS.len()],
    is_closed: [bool; STREAMS.len()],
}

static AT_START: OnceLock<AtStart> = OnceLock::new();

#[used]
#[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(any(miri, target_os = "macos")), unsafe(link_section = ".init_array"))]
static RECORD: extern "C" fn() = record;

extern "C" fn record() {
    super::leaks::note_descriptors_of_caller();
    AT_START.get_or_init(|| AtStart {
        is_ignored: SIGNALS.map(is_ignored),
        is_closed: STREAMS.map(|stream| flags_of(stream) < 0),
    });
}

/// Makes a write beyond `ulimit -f` fail, instead of ending this process. Unlike an ignored signal,
/// a handler does not pass to the programs that this process starts.
pub fn survive_file_size_limit() {
    extern "C" fn do_nothing(_: i32, _: *mut libc::siginfo_t, _: *mut libc::c_void) {}
    if !is_ignored(libc::SIGXFSZ) {
        // SAFETY: a function that does nothing is safe at any moment.
        unsafe { crate::signal::SignalAction::calling(do_nothing) }.install(libc::SIGXFSZ);
    }
}

/// Restores the state of the start, just before a program is executed. It only makes system calls.
pub(super) fn restore() {
    let Some(start) = AT_START.get() else { return };
    for (signal, is_ignored) in SIGNALS.into_iter().zip(start.is_ignored) {
        // SAFETY: neither action involves a handler.
        unsafe { libc::signal(signal, if is_ignored { libc::SIG_IGN } else { libc::SIG_DFL }) };
    }
    for (stream, _) in STREAMS.into_iter().zip(start.is_closed).filter(|(_, is_closed)| *is_closed)
    {
        // SAFETY: the call touches no memory, and the descriptor stays open in this program.
        unsafe { libc::fcntl(stream, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

/// Closes this process's copies of the descriptors above standard error that a child has inherited.
/// Then the other end of a pipe, or a process that waits for an `flock`, notices when the child
/// closes them.
pub fn release_descriptors() {
    let mut all: Vec<_> = OTHERS.map(|fd| libc::pollfd { fd, events: 0, revents: 0 }).collect();
    // SAFETY: the list is valid for its length. One call finds the closed descriptors, faster than
    // `/proc` does.
    unsafe { libc::poll(all.as_mut_ptr(), all.len() as libc::nfds_t, 0) };
    let open = all.iter().filter(|it| it.revents & libc::POLLNVAL == 0).map(|it| it.fd);
    let inherited: Vec<RawFd> = open.filter(|number| flags_of(*number) == 0).collect();
    for number in inherited {
        // SAFETY: the descriptor is open, and this program does not close those that children
        // inherit meanwhile.
        if let Ok(file) = fstat(unsafe { BorrowedFd::borrow_raw(number) })
            && (!may_have_record_lock(number)
                || matches!(
                    FileType::from_raw_mode(file.st_mode),
                    FileType::Fifo | FileType::Socket
                ))
            && let Ok(null) = File::open("/dev/null")
        {
            // SAFETY: the number stays valid for whoever owns it. This program uses no descriptor
            // that children inherit.
            unsafe {
                libc::dup2(null.as_raw_fd(), number);
                libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC);
            }
        }
    }
}

/// Whether the file may have a POSIX record lock. Such a file must stay open: this process keeps
/// the caller's record locks, and loses one when it closes any descriptor of the locked file.
#[cfg(not(target_os = "freebsd"))]
fn may_have_record_lock(descriptor: RawFd) -> bool {
    // SAFETY: all zeroes is a valid value of this plain C struct, and means the whole file.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    lock.l_type = libc::F_WRLCK as _;
    // SAFETY: `lock` is valid during the call. This form of it also finds the locks of this
    // process.
    unsafe { libc::fcntl(descriptor, libc::F_OFD_GETLK, &raw mut lock) };
    lock.l_type != libc::F_UNLCK as libc::c_short
}

/// Always true, because FreeBSD does not report a process's own locks to it.
#[cfg(target_os = "freebsd")]
fn may_have_record_lock(_: RawFd) -> bool {
    true
}

/// The flags of `descriptor`; negative if it is closed.
pub(super) fn flags_of(descriptor: RawFd) -> i32 {
    // SAFETY: the call touches no memory.
    unsafe { libc::fcntl(descriptor, libc::F_GETFD) }
}
