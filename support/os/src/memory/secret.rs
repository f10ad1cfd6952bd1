//! Pages for secrets, which are left out of forked children, and out of core dumps where the system
//! can.

#[cfg(miri)]
pub use simulated::{Area, lockable_bytes};
#[cfg(all(unix, not(miri)))]
pub use unix::{Area, lockable_bytes};
#[cfg(all(windows, not(miri)))]
pub use windows::{Area, lockable_bytes};

#[cfg(miri)]
mod simulated;
#[cfg(all(unix, not(miri)))]
mod unix;
#[cfg(all(windows, not(miri)))]
mod windows;

/// The kind of memory behind an [`Area`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backing {
    Unlocked,
    /// Never swapped out (`mlock`).
    Locked,
    /// Not even mapped by the kernel (`memfd_secret`).
    SecretMemory,
}

/// The name of a system call that failed, and its `errno`.
#[derive(Clone, Copy, Debug)]
pub struct FailedCall {
    pub call: &'static str,
    pub code: i32,
}

impl FailedCall {
    /// A call that this system does not have.
    fn missing(call: &'static str) -> Self {
        let code = cfg_select! {
            windows => windows_sys::Win32::Foundation::ERROR_CALL_NOT_IMPLEMENTED as i32,
            _ => libc::ENOSYS,
        };
        Self { call, code }
    }

    /// The error of `call`, which must be the latest system call of this thread.
    #[cfg(not(miri))]
    fn last(call: &'static str) -> Self {
        let code = std::io::Error::last_os_error().raw_os_error();
        Self { call, code: code.expect("a failed call sets errno") }
    }
}

/// The reason why secret areas appear in core dumps on this system; `None` if they are left out.
pub fn exposure_to_dumps() -> Option<FailedCall> {
    let is_exposed = crate::portable::is_selected() && !cfg!(target_os = "freebsd");
    is_exposed.then(|| FailedCall::missing("keeping pages out of core dumps"))
}
