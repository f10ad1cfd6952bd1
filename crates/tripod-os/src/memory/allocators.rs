//! Makes the allocators of the process return their free pages to the system.
//!
//! glibc keeps such pages for ever, mimalloc for a second and jemalloc for ten, each apart for several threads. The program
//! chooses its allocator, so the linker says which ones there are: it resolves a weak reference to a missing symbol as null.

/// Returns the free pages of glibc's allocator, mimalloc and jemalloc. It does nothing outside Linux, where no control group
/// counts them.
pub fn trim_heap() {
    #[cfg(all(target_os = "linux", target_env = "gnu", not(miri)))]
    // SAFETY: it takes the allocator's locks, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
    #[cfg(all(
        target_os = "linux",
        any(target_arch = "x86_64", target_arch = "aarch64"),
        not(miri)
    ))]
    linked::trim();
}

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"), not(miri)))]
mod linked {
    use std::ffi::{CStr, c_char, c_int, c_long, c_void};
    use std::ptr::null_mut;
    use std::sync::Once;

    type Collect = unsafe extern "C" fn(force: bool);
    type SetOption = unsafe extern "C" fn(option: c_int, value: c_long);
    type Control =
        unsafe extern "C" fn(*const c_char, *mut c_void, *mut usize, *mut c_void, usize) -> c_int;

    /// `mi_option_purge_delay`, in all versions of `mimalloc.h`.
    const PURGE_DELAY: c_int = 15;
    /// 4096 stands for all arenas (jemalloc(3), `MALLCTL_ARENAS_ALL`).
    const PURGE: &CStr = c"arena.4096.purge";

    /// The C function of this name and type, if the program has one. Stable Rust has weak references only in assembly.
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

    pub(super) fn trim() {
        if let Some(collect) = weak!("mi_collect" as Collect) {
            // SAFETY: any thread may call it, and it touches only free memory.
            unsafe { collect(true) };
        }
        // mimalloc gives freed memory to the sparse pages of other threads, and asks for huge pages, which bring back 2 MiB at
        // one touch. No later trim gets either back, so both end with the first.
        if let Some(set_option) = weak!("mi_option_set" as SetOption) {
            static EAGER: Once = Once::new();
            EAGER.call_once(|| {
                // SAFETY: it stores one word, which mimalloc reads anew for each purge. Either value is valid there.
                unsafe { set_option(PURGE_DELAY, 0) };
                // SAFETY: it takes no pointer.
                unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1_u64, 0_u64, 0_u64, 0_u64) };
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
