//! Files as parts of mappings.
//!
//! A view of a file cannot replace a part of an ordinary reservation, and its address and offset
//! are multiples of 64 KiB. So the mapping moves: its first page becomes a reservation of its own,
//! and the view follows that.

use std::fs::File;
use std::io;
use std::os::windows::io::{AsRawHandle, HandleOrNull, OwnedHandle};
use std::ptr::{self, NonNull};

use windows_sys::Win32::Foundation::ERROR_INVALID_ADDRESS;
use windows_sys::Win32::System::Memory::{
    CreateFileMappingW, FILE_MAP_COPY, FILE_MAP_WRITE, FlushViewOfFile, MEM_COMMIT, MEM_MAPPED,
    MEM_RELEASE, MEM_RESERVE, MEMORY_MAPPED_VIEW_ADDRESS, MapViewOfFileEx, PAGE_READWRITE,
    PAGE_WRITECOPY, UnmapViewOfFile, VirtualAlloc, VirtualFree,
};

use super::{PAGE_BYTES_MIN, region_at, reserve, unmap};

const VIEW_ALIGN: usize = 64 << 10;
/// How many times to try to map a view before failing with `OutOfMemory`. An attempt fails if
/// another thread takes the addresses that were just found to be free.
const TRIES_MAX: usize = 1000;

/// # Safety
/// As on Unix. Besides, `start` is the second page of its mapping, and nothing refers to the first.
pub unsafe fn map_file(
    start: NonNull<u8>,
    file: &File,
    offset: u64,
    len: usize,
    shared: bool,
) -> io::Result<NonNull<u8>> {
    let (protection, access) =
        if shared { (PAGE_READWRITE, FILE_MAP_WRITE) } else { (PAGE_WRITECOPY, FILE_MAP_COPY) };
    // SAFETY: the file is open, and nothing else owns the new handle.
    let section = unsafe {
        HandleOrNull::from_raw_handle(CreateFileMappingW(
            file.as_raw_handle(),
            ptr::null(),
            protection,
            0,
            0,
            ptr::null(),
        ))
    };
    let section = OwnedHandle::try_from(section).map_err(|_| io::Error::last_os_error())?;
    let skipped = offset as usize % VIEW_ALIGN;
    // A view must end within the file, and gets the rest of its last page anyway.
    let view_bytes =
        skipped + file.metadata()?.len().saturating_sub(offset).min(len as u64) as usize;
    let is_race = |error: &io::Error| error.raw_os_error() == Some(ERROR_INVALID_ADDRESS as i32);
    let mut tries =
        (0..TRIES_MAX).map(|_| place(&section, access, offset - skipped as u64, view_bytes));
    let base = tries
        .find(|placed| !placed.as_ref().is_err_and(is_race))
        .ok_or(io::ErrorKind::OutOfMemory)??;
    // SAFETY: the caller gives up the old mapping, and the result is within the view.
    unsafe {
        unmap(start.sub(PAGE_BYTES_MIN), PAGE_BYTES_MIN + len);
        Ok(base.add(VIEW_ALIGN + skipped))
    }
}

/// Maps an aligned page with a view behind it.
fn place(
    section: &OwnedHandle,
    access: u32,
    offset: u64,
    view_bytes: usize,
) -> io::Result<NonNull<u8>> {
    let base = reserve(VIEW_ALIGN + view_bytes).ok_or_else(io::Error::last_os_error)?;
    let page = base.as_ptr().cast();
    let view = base.as_ptr().wrapping_add(VIEW_ALIGN).cast();
    let high = (offset >> 32) as u32;
    let low = offset as u32;
    // SAFETY: nothing refers to the reservation or the page. Both calls that map fail if their
    // addresses are in use.
    unsafe {
        unmap(base, 0);
        if VirtualAlloc(page, PAGE_BYTES_MIN, MEM_RESERVE | MEM_COMMIT, PAGE_READWRITE).is_null() {
            return Err(io::Error::last_os_error());
        }
        if MapViewOfFileEx(section.as_raw_handle(), access, high, low, view_bytes, view)
            .Value
            .is_null()
        {
            let error = io::Error::last_os_error();
            VirtualFree(page, 0, MEM_RELEASE);
            return Err(error);
        }
    }
    Ok(base)
}

/// # Safety
/// `base` is from [`place`], and nothing refers to its view any more.
pub(super) unsafe fn unmap_view(base: NonNull<u8>) {
    let view = MEMORY_MAPPED_VIEW_ADDRESS { Value: base.as_ptr().wrapping_add(VIEW_ALIGN).cast() };
    // SAFETY: the caller ensures it.
    let unmapped = unsafe { UnmapViewOfFile(view) };
    debug_assert_ne!(unmapped, 0, "a view can be unmapped");
}

/// # Safety
/// As on Unix.
pub unsafe fn sync_file(start: NonNull<u8>, len: usize) -> io::Result<()> {
    if region_at(start).Type != MEM_MAPPED {
        return Ok(());
    }
    // SAFETY: the caller ensures it; the contents do not change.
    let is_flushed = unsafe { FlushViewOfFile(start.as_ptr().cast(), len) } != 0;
    if is_flushed { Ok(()) } else { Err(io::Error::last_os_error()) }
}
