//! Makes the allocators of the process return their free pages to the system.
//!
//! glibc keeps free pages for ever, mimalloc for a second and jemalloc for ten seconds, and each
//! keeps separate pages for different threads. The program chooses its allocator, so weak
//! references find out which allocators are linked: the linker resolves a weak reference to a
//! missing symbol as null.

/// Gives the free pages of glibc's allocator, mimalloc and jemalloc back to the system. It does
/// nothing outside Linux, where no control group counts them.
pub fn trim_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu", not(miri)))]
    // SAFETY: it takes the allocator's locks, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
    linked::trim();
}

/// Gives the empty pages that mimalloc keeps for the calling thread back to the system.
pub fn trim_own_thread() {
    linked::collect();
}

/// Whether the global allocator takes its memory from mimalloc. It is false where [`trim_heap`]
/// cannot reach mimalloc.
pub fn is_mimalloc_global() -> bool {
    linked::is_of_mimalloc(&Box::new(0))
}

/// Gives the whole pages within a block of the heap back to the system, just before the block is
/// freed. It does nothing outside Linux.
///
/// # Safety
/// The caller owns `len` bytes from `start`, and does not need their contents.
#[cold]
pub unsafe fn discard_block(start: *mut u8, len: usize) {
    #[cfg_attr(any(not(target_os = "linux"), miri), expect(unused_variables, reason = "no call"))]
    let (skipped, whole) = super::geometry::whole_pages(start.addr(), len, super::page_bytes());
    if whole > 0 {
        #[cfg(all(target_os = "linux", not(miri)))]
        // SAFETY: these pages lie within the caller's bytes (proof `whole_pages_are_inside`), and
        // stay mapped.
        unsafe {
            libc::madvise(start.add(skipped).cast(), whole, libc::MADV_DONTNEED);
        }
    }
}

/// Gives the process and its children no further transparent huge pages. One touch makes all 2 MiB
/// of such a page resident, and no trim returns the parts that an allocator has set aside but not
/// used. It does nothing outside Linux.
pub fn avoid_huge_pages() {
    #[cfg(all(target_os = "linux", not(miri)))]
    // SAFETY: it takes no pointer.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1_u64, 0_u64, 0_u64, 0_u64);
    }
}

/// Whether the process may get transparent huge pages, as far as the machine gives any.
#[cfg(target_os = "linux")]
pub fn are_huge_pages_allowed() -> bool {
    // SAFETY: it takes no pointer.
    unsafe { libc::prctl(libc::PR_GET_THP_DISABLE, 0_u64, 0_u64, 0_u64, 0_u64) == 0 }
}

/// Undoes [`avoid_huge_pages`].
#[cfg(target_os = "linux")]
pub fn allow_huge_pages() {
    // SAFETY: it takes no pointer.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 0_u64, 0_u64, 0_u64, 0_u64) };
}

/// Makes all threads that start from now on share glibc's first arena. Otherwise each thread
/// reserves 64 MiB of addresses for an arena of its own, which pays off only if several threads
/// allocate much. It does nothing without glibc.
pub fn share_one_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu", not(miri)))]
    // SAFETY: it takes no pointer.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 1);
    }
}

#[cfg(not(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64"),
    not(miri)
)))]
mod linked {
    pub(super) fn is_of_mimalloc(_: &u8) -> bool {
        false
    }

    pub(super) fn collect() {}

    pub(super) fn trim() {}
}

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"), not(miri)))]
mod linked {
    use std::ffi::{CStr, c_char, c_int, c_long, c_void};
    use std::ptr::null_mut;
    use std::sync::Once;

    type Collect = unsafe extern "C" fn(force: bool);
    type Contains = unsafe extern "C" fn(*const u8) -> bool;
    type SetOption = unsafe extern "C" fn(option: c_int, value: c_long);
    type Control =
        unsafe extern "C" fn(*const c_char, *mut c_void, *mut usize, *mut c_void, usize) -> c_int;

    /// `mi_option_purge_delay`, in all versions of `mimalloc.h`.
    const PURGE_DELAY: c_int = 15;
    /// 4096 stands for all arenas (jemalloc(3), `MALLCTL_ARENAS_ALL`).
    const PURGE: &CStr = c"arena.4096.purge";

    /// The C function of this name and type, if the program has one. Stable Rust has weak
    /// references only in assembly.
    macro_rules! weak {
        ($name:literal as $type:ty) => {{
            let address: *const c_void;
            // SAFETY: this only reads the function's entry in the global offset table.
            unsafe {
                cfg_select! {
                    target_arch = "x86_64" => std::arch::asm!(
                        concat!(".weak ", $name),
                        concat!("mov {}, qword ptr [rip + ", $name, "@GOTPCREL]"),
                        out(reg) address,
                        options(nostack, preserves_flags),
                    ),
                    _ => std::arch::asm!(
                        concat!(".weak ", $name),
                        concat!("adrp {0}, :got:", $name),
                        concat!("ldr {0}, [{0}, :got_lo12:", $name, "]"),
                        out(reg) address,
                        options(nostack, preserves_flags),
                    ),
                }
            };
            // SAFETY: it is null, or the address of the function, whose type is that of its manual.
            unsafe { std::mem::transmute::<*const c_void, Option<$type>>(address) }
        }};
    }

    pub(super) fn is_of_mimalloc(byte: &u8) -> bool {
        // SAFETY: it takes any address, and does not read from it.
        weak!("mi_is_in_heap_region" as Contains).is_some_and(|contains| unsafe { contains(byte) })
    }

    pub(super) fn collect() {
        if let Some(collect) = weak!("mi_collect" as Collect) {
            // SAFETY: any thread may call it, and it touches only free memory.
            unsafe { collect(true) };
        }
    }

    pub(super) fn trim() {
        collect();
        // Make mimalloc purge without delay from now on. Otherwise it gives freed memory to the
        // sparse pages of other threads, from where no later trim gets it back.
        if let Some(set_option) = weak!("mi_option_set" as SetOption) {
            static EAGER: Once = Once::new();
            EAGER.call_once(|| {
                // SAFETY: it stores one word, which mimalloc reads anew for each purge. Either
                // value is valid there.
                unsafe { set_option(PURGE_DELAY, 0) };
            });
        }
        // The crate `tikv-jemallocator` puts a prefix before the name by default.
        for control in
            [weak!("_rjem_mallctl" as Control), weak!("mallctl" as Control)].into_iter().flatten()
        {
            // SAFETY: as above. This command has neither input nor output.
            unsafe { control(PURGE.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
        }
    }
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(miri)))]
mod tests {
    #[test]
    fn only_the_whole_pages_of_a_block_are_discarded() {
        let page = crate::memory::page_bytes();
        for (start, end, pages) in
            [(0, 2 * page, 0..2), (1, 3 * page - 1, 1..2), (1, page + 1, 0..0)]
        {
            let mut memory = vec![1_u8; 5 * page];
            let aligned = memory.as_ptr().align_offset(page);
            let memory = &mut memory[aligned..];
            // SAFETY: the range is within the vector.
            unsafe { super::discard_block(memory[start..end].as_mut_ptr(), end - start) };
            for (index, byte) in memory.iter().enumerate() {
                assert_eq!(*byte == 0, pages.contains(&(index / page)), "{start}..{end}: {index}");
            }
        }
    }
}
