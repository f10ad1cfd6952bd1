//! Extended attributes, by which Linux and systemd describe files and control groups.
#![cfg_attr(
    not(target_os = "linux"),
    allow(unused_variables, reason = "only Linux has these attributes")
)]

use std::path::Path;

/// The value of the extended attribute `name`, if it has at most 32 bytes.
pub(crate) fn read(path: &Path, name: &str) -> Option<String> {
    on_linux! {
        let mut value = [0; 32];
        let len = rustix::fs::getxattr(path, name, &mut value).ok()?;
        return Some(String::from_utf8_lossy(&value[..len]).into_owned())
    }
    None
}

/// Sets the extended attribute `name` to 1. Errors are ignored.
pub(crate) fn mark(path: &Path, name: &str) {
    on_linux!(let _ = rustix::fs::setxattr(path, name, b"1", rustix::fs::XattrFlags::empty()));
}

/// Whether the group bits of the mode may include the rights of further users, as with an access
/// control list of POSIX.
pub(crate) fn may_have_access_list(path: &Path) -> bool {
    cfg_select! {
        target_os = "linux" => {
            let found = rustix::fs::getxattr_query(path, "system.posix_acl_access");
            matches!(found, Ok(_) | Err(rustix::io::Errno::NOENT))
        }
        target_os = "freebsd" => allows_access_lists(path),
        _ => false,
    }
}

/// Whether the file system supports access control lists (`_PC_ACL_EXTENDED` in pathconf(2)); true
/// if that is unknown.
#[cfg(target_os = "freebsd")]
#[allow(unsafe_code, reason = "`rustix` has no pathconf")]
fn allows_access_lists(path: &Path) -> bool {
    let Ok(path) = std::ffi::CString::new(path.as_os_str().as_encoded_bytes()) else { return true };
    // SAFETY: the call reads a C string.
    unsafe { libc::pathconf(path.as_ptr(), libc::_PC_ACL_EXTENDED) != 0 }
}
