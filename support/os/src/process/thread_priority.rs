//! Raises the scheduling priority of a thread, so that it runs soon after it wakes even on a busy
//! machine.

#[cfg(target_os = "linux")]
mod linux;

/// The scheduling policy of the thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchedulingPolicy {
    /// Before all ordinary threads. On Linux it needs a privilege (`CAP_SYS_NICE` or
    /// `RLIMIT_RTPRIO`).
    RealTime,
    /// An ordinary thread with short time slices, which is scheduled sooner (Linux 6.12).
    ShortSlice,
    /// An ordinary thread with the default time slices.
    Ordinary,
}

/// Raises the priority of the calling thread as far as the system permits. Its work must be short.
pub fn raise() -> SchedulingPolicy {
    on_linux!(return linux::raise());
    #[allow(unsafe_code, reason = "scheduling attributes are not offered by a safe crate")]
    // SAFETY: the struct consists of integers, and is valid for reading during the call.
    let failed = unsafe {
        let mut parameters: libc::sched_param = std::mem::zeroed();
        parameters.sched_priority = libc::sched_get_priority_max(libc::SCHED_RR);
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_RR, &raw const parameters)
    };
    if failed == 0 { SchedulingPolicy::RealTime } else { SchedulingPolicy::Ordinary }
}
