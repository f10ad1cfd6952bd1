//! Mappings by the calls of Windows. The module `unix` documents the functions.

use std::alloc::{Layout, handle_alloc_error};
use std::ptr::{self, NonNull};

use windows_sys::Win32::System::Memory::{
    MEM_COMMIT, MEM_DECOMMIT, MEM_RELEASE, MEM_RESERVE, MEMORY_BASIC_INFORMATION, PAGE_NOACCESS,
    PAGE_READWRITE, VirtualAlloc, VirtualFree, VirtualQuery,
};
use windows_sys::Win32::System::ProcessStatus::{
    K32QueryWorkingSetEx, PSAPI_WORKING_SET_EX_INFORMATION,
};
use windows_sys::Win32::System::Threading::GetCurrentProcess;

use super::geometry::{PAGE_BYTES_MIN, guard_before, guarded_len, is_mappable};

/// Returns the page size, which on Windows is the same for x86 and ARM.
pub(super) fn system_page_bytes() -> usize {
    PAGE_BYTES_MIN
}

/// Maps `len` zeroed bytes. The addresses around the mapping stay reserved and inaccessible, at
/// least a page on each side.
pub fn map(len: usize) -> Option<NonNull<u8>> {
    if !is_mappable(len, PAGE_BYTES_MIN) {
        return None;
    }
    let base = reserve(len)?;
    if commit(base, len) {
        return Some(base);
    }
    // SAFETY: nothing refers to the reservation.
    unsafe { unmap(base, len) };
    None
}

/// Reserves address space, and returns an aligned address within it that is never the start of the
/// reservation.
fn reserve(len: usize) -> Option<NonNull<u8>> {
    // SAFETY: the system chooses addresses that nothing uses.
    let start = unsafe { VirtualAlloc(ptr::null(), guarded_len(len), MEM_RESERVE, PAGE_NOACCESS) };
    let start = NonNull::new(start.cast::<u8>())?;
    // SAFETY: the offset is within the reservation (proof `guarded_region_is_inside`).
    Some(unsafe { start.add(guard_before(start.addr().get())) })
}

fn region_at(address: NonNull<u8>) -> MEMORY_BASIC_INFORMATION {
    let mut region = MEMORY_BASIC_INFORMATION::default();
    // SAFETY: the call writes at most that many bytes to `region`.
    unsafe { VirtualQuery(address.as_ptr().cast(), &raw mut region, size_of_val(&region)) };
    region
}

fn commit(base: NonNull<u8>, len: usize) -> bool {
    // SAFETY: the call changes no contents, and fails for addresses that are not reserved.
    !unsafe { VirtualAlloc(base.as_ptr().cast(), len, MEM_COMMIT, PAGE_READWRITE) }.is_null()
}

/// # Safety
/// `base` is a mapping from [`map`], and nothing refers to it any more.
pub unsafe fn unmap(base: NonNull<u8>, _len: usize) {
    let region = region_at(base);
    // SAFETY: that is where the reservation of `map` begins, and the caller ensures the rest.
    let released = unsafe { VirtualFree(region.AllocationBase, 0, MEM_RELEASE) };
    debug_assert_ne!(released, 0, "a reservation can be released");
}

/// # Safety
/// The range is whole pages within a mapping from [`map`], and nothing else accesses it during the
/// call.
pub unsafe fn discard(base: NonNull<u8>, len: usize) -> bool {
    // SAFETY: the caller ensures it.
    if unsafe { VirtualFree(base.as_ptr().cast(), len, MEM_DECOMMIT) } == 0 {
        // SAFETY: the range is still writable, and only the caller accesses it.
        unsafe { base.write_bytes(0, len) };
        return false;
    }
    if !commit(base, len) {
        // The last of the system's memory was taken between the two calls, and the next access
        // would crash.
        handle_alloc_error(Layout::array::<u8>(len).expect("it was mapped"));
    }
    true
}

pub fn resident_bytes(base: NonNull<u8>, len: usize) -> Option<u64> {
    const PAGES_AT_ONCE: usize = 512;
    let mut pages = [PSAPI_WORKING_SET_EX_INFORMATION::default(); PAGES_AT_ONCE];
    let mut resident = 0;
    let count = len.div_ceil(PAGE_BYTES_MIN);
    for first in (0..count).step_by(PAGES_AT_ONCE) {
        let pages = &mut pages[..PAGES_AT_ONCE.min(count - first)];
        for (number, page) in (first..).zip(&mut *pages) {
            page.VirtualAddress = base.as_ptr().wrapping_add(number * PAGE_BYTES_MIN).cast();
        }
        let bytes = size_of_val(pages) as u32;
        // SAFETY: the call accesses only the list, which has that many bytes.
        if unsafe { K32QueryWorkingSetEx(GetCurrentProcess(), pages.as_mut_ptr().cast(), bytes) }
            == 0
        {
            return None;
        }
        // SAFETY: all fields of the union are integers. Its lowest bit is `Valid`.
        resident +=
            pages.iter().filter(|page| unsafe { page.VirtualAttributes.Flags } & 1 == 1).count();
    }
    Some((resident * PAGE_BYTES_MIN) as u64)
}
