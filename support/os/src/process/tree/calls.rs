//! Which system calls a stop signal would cut short (proc_pid_syscall(5)).
//!
//! Linux restarts an interrupted call only if it has transferred nothing yet. Otherwise the call
//! returns a short count, and programs such as `dd` and unbuffered Python drop the rest.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux shows calls"))]

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};

use crate::kernel_file::{self, Rows};

/// `PIPE_BUF`, and the smallest page. The kernel transfers this much in one piece.
pub(super) const ATOMIC_BYTES_MAX: u64 = 4096;
/// `UIO_MAXIOV`: the most buffers of one call.
const BUFFERS_MAX: u64 = 1024;

/// What a thread is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// It runs or waits for a processor, so the kernel does not show its call.
    Running,
    Harmless,
    Cuttable {
        transfer: Transfer,
        bytes: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transfer {
    Read,
    Write,
    /// A call that only sockets have. The kernel does not count those.
    Message,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Thread {
    pub(super) pid: i32,
    pub(super) id: i32,
}

impl Thread {
    pub(super) fn all_of(pid: i32) -> io::Result<Vec<Self>> {
        let entries = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Ok(ids.map(|id| Self { pid, id }).collect())
    }

    pub(super) fn read(self, file: &str) -> io::Result<String> {
        kernel_file::read(self.path(file))
    }

    fn path(self, file: &str) -> String {
        format!("/proc/{}/task/{}/{file}", self.pid, self.id)
    }

    /// The call in which the thread sleeps, or at whose end it has stopped.
    ///
    /// # Errors
    /// If the thread has ended, or the kernel hides its calls.
    pub(super) fn call(self) -> io::Result<Call> {
        let line = self.read("syscall")?;
        if line.starts_with("running") {
            return Ok(Call::Running);
        }
        Ok(self.cuttable(&line).unwrap_or(Call::Harmless))
    }

    #[cfg(target_os = "linux")]
    fn cuttable(self, line: &str) -> Option<Call> {
        let mut words = line.split(' ');
        let number = words.next()?.parse().ok()?;
        let mut argument = || u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok();
        let [descriptor, address, third, fourth] =
            [argument()?, argument()?, argument()?, argument()?];
        let has = |flags: u64, flag: i32| flags & flag as u64 != 0;
        let (transfer, bytes) = match number {
            libc::SYS_read | libc::SYS_pread64 => (Transfer::Read, third),
            libc::SYS_readv => (Transfer::Read, self.vector_bytes(address, third)),
            libc::SYS_write => (Transfer::Write, third),
            libc::SYS_writev => (Transfer::Write, self.vector_bytes(address, third)),
            libc::SYS_sendto if !has(fourth, libc::MSG_DONTWAIT) => (Transfer::Message, third),
            libc::SYS_recvfrom if has(fourth, libc::MSG_WAITALL) => (Transfer::Message, third),
            libc::SYS_sendmsg if !has(third, libc::MSG_DONTWAIT) => {
                (Transfer::Message, self.message_bytes(address))
            }
            libc::SYS_recvmsg if has(third, libc::MSG_WAITALL) => {
                (Transfer::Message, self.message_bytes(address))
            }
            _ => return None,
        };
        let is_cuttable = bytes > ATOMIC_BYTES_MAX && self.can_cut(transfer, descriptor as u32)?;
        is_cuttable.then_some(Call::Cuttable { transfer, bytes })
    }

    #[cfg(not(target_os = "linux"))]
    fn cuttable(self, _: &str) -> Option<Call> {
        None
    }

    /// Whether a signal shortens a transfer on `descriptor` that would otherwise be complete.
    fn can_cut(self, transfer: Transfer, descriptor: u32) -> Option<bool> {
        let file = fs::metadata(self.path(&format!("fd/{descriptor}"))).ok()?;
        if transfer == Transfer::Read {
            return Some(is_endless_device(&file));
        }
        let kind = file.file_type();
        let is_terminal = kind.is_char_device() && file.rdev() >> 8 != MEMORY_DEVICES;
        let info = self.read(&format!("fdinfo/{descriptor}")).ok()?;
        let flags = i32::from_str_radix(Rows::of(&info).value("flags:")?, 8).ok()?;
        Some((kind.is_fifo() || kind.is_socket() || is_terminal) && flags & libc::O_NONBLOCK == 0)
    }

    /// The size of the `count` buffers that are listed at `address`; `u64::MAX` if it is unknown.
    fn vector_bytes(self, address: u64, count: u64) -> u64 {
        let Some(words) = self.words(address, 2 * count.min(BUFFERS_MAX)) else { return u64::MAX };
        words.into_iter().skip(1).step_by(2).fold(0, u64::saturating_add)
    }

    /// The size of the buffers of the `msghdr` at `address`; `u64::MAX` if it is unknown.
    fn message_bytes(self, address: u64) -> u64 {
        self.words(address, 4).map_or(u64::MAX, |header| self.vector_bytes(header[2], header[3]))
    }

    fn words(self, address: u64, count: u64) -> Option<Vec<u64>> {
        let mut bytes = vec![0; count as usize * size_of::<usize>()];
        File::open(self.path("mem")).ok()?.read_exact_at(&mut bytes, address).ok()?;
        Some(bytes.as_chunks().0.iter().map(|word| usize::from_ne_bytes(*word) as u64).collect())
    }
}

/// The major number of /dev/null, /dev/zero and the like.
const MEMORY_DEVICES: u64 = 1;

/// Whether `file` is /dev/zero, /dev/full, /dev/random or /dev/urandom. A read of those never
/// sleeps, so the kernel does not show it.
fn is_endless_device(file: &fs::Metadata) -> bool {
    file.file_type().is_char_device()
        && matches!((file.rdev() >> 8, file.rdev() & 0xff), (MEMORY_DEVICES, 5 | 7..=9))
}

pub(super) fn has_endless_device_open(pid: i32) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.flat_map(|link| fs::metadata(link.path())).any(|file| is_endless_device(&file))
}
