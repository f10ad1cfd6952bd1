//! Chooses between the calls that only Linux has and the code for other systems.
//!
//! Linux compiles the code for macOS and FreeBSD too. With the feature `portable-on-linux` and the
//! variable `TRIPOD_PORTABLE`, it also runs it, so one build of the tests tries both. Without the
//! feature the choice is a constant.

/// Whether this process uses the portable code instead of the calls that only Linux has.
#[inline]
pub fn is_selected() -> bool {
    cfg_select! {
        not(target_os = "linux") => true,
        feature = "portable-on-linux" => {
            static IS_SET: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
            #[allow(unsafe_code, reason = "`env::var_os` allocates, and some callers must not")]
            // SAFETY: the name is a C string, and the value is not read.
            *IS_SET.get_or_init(|| !unsafe { libc::getenv(c"TRIPOD_PORTABLE".as_ptr()) }.is_null())
        }
        _ => false,
    }
}

/// Compiles its statements only for Linux, and runs them unless the portable code [is
/// selected](is_selected).
#[allow(unused_macros, reason = "all uses are behind features")]
macro_rules! on_linux {
    ($($statements:tt)*) => {
        #[cfg(all(target_os = "linux", not(miri)))]
        if !$crate::portable::is_selected() {
            $($statements)*;
        }
    };
}
