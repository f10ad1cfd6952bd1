//! An area is an ordinary mapping, which has guard pages on Windows. There are no forks.

use std::ptr::NonNull;
use std::sync::Mutex;

use windows_sys::Win32::System::Memory::VirtualLock;
use windows_sys::Win32::System::Threading::{
    GetCurrentProcess, GetProcessWorkingSetSize, SetProcessWorkingSetSize,
};

use super::{Backing, FailedCall};
use crate::memory::{map, unmap};

#[derive(Debug)]
pub struct Area {
    base: NonNull<u8>,
    len: usize,
}

// SAFETY: it is only a range of addresses; code that accesses them ensures that it may.
unsafe impl Send for Area {}
// SAFETY: as above.
unsafe impl Sync for Area {}

impl Area {
    pub fn map(len: usize, backing: Backing) -> Result<Self, FailedCall> {
        if backing == Backing::SecretMemory {
            return Err(FailedCall::missing("memfd_secret"));
        }
        let area = Self { base: map(len).ok_or_else(|| FailedCall::last("VirtualAlloc"))?, len };
        if backing == Backing::Locked {
            area.lock()?;
        }
        Ok(area)
    }

    /// Locks the pages in memory, and enlarges the process's minimum working set if necessary. A
    /// process can lock no more than that set, which is 200 KiB at first.
    fn lock(&self) -> Result<(), FailedCall> {
        static WORKING_SET: Mutex<()> = Mutex::new(());
        let _turn = WORKING_SET.lock();
        // SAFETY: the range is mapped; its contents do not change.
        let lock = || unsafe { VirtualLock(self.base.as_ptr().cast(), self.len) } != 0;
        // Page tables count too.
        let is_locked =
            lock() || (grow_working_set(self.len + self.len / 256 + (64 << 10)) && lock());
        if is_locked { Ok(()) } else { Err(FailedCall::last("VirtualLock")) }
    }

    #[inline]
    pub fn is_here(&self) -> bool {
        true
    }

    #[inline]
    pub fn base(&self) -> NonNull<u8> {
        self.base
    }

    #[inline]
    #[allow(clippy::len_without_is_empty, reason = "an area is never empty")]
    pub fn len(&self) -> usize {
        self.len
    }
}

impl Drop for Area {
    fn drop(&mut self) {
        // SAFETY: the mapping belongs to this area, which ends here.
        unsafe { unmap(self.base, self.len) }
    }
}

fn grow_working_set(bytes: usize) -> bool {
    let mut least = 0;
    let mut most = 0;
    // SAFETY: the calls write only to the two numbers.
    unsafe {
        GetProcessWorkingSetSize(GetCurrentProcess(), &raw mut least, &raw mut most) != 0
            && SetProcessWorkingSetSize(GetCurrentProcess(), least + bytes, most + bytes) != 0
    }
}

/// Returns `None`, since Windows has no fixed limit on the memory that a process may lock.
pub fn lockable_bytes() -> Option<u64> {
    None
}
