//! Prefetches memory that will be used soon.

#![allow(unsafe_code, reason = "the instruction takes any address")]

/// Fetches a cache line for writing, which takes it from other processors. Any address is allowed.
#[inline]
pub(crate) fn prefetch<T>(place: *const T) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    {
        // Processors without this instruction ignore it. The compiler's intrinsic would fetch the
        // line for reading.
        // SAFETY: the instruction has no effect on the program's state, and does not fault.
        unsafe {
            std::arch::asm!("prefetchw [{}]", in(reg) place, options(nostack, preserves_flags))
        };
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    let _ = place;
}
