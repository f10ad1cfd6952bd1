//! Remembers, outside of a data directory, that the directory is a member's.
//!
//! If its volume is not mounted, the directory is empty. A server there would start as a new single
//! server, and accept tasks that the cluster never sees.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{self, Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tripod_os::{private, user_dirs};

/// The file that says that `directory` is a member's, whether or not it exists.
fn note_of(directory: &Path) -> Option<PathBuf> {
    // Links are not resolved, since their targets may be missing too.
    let directory = PathBuf::from_iter(path::absolute(directory).ok()?.components());
    let name = URL_SAFE_NO_PAD.encode(digest(&SHA256, directory.as_os_str().as_bytes()));
    Some(user_dirs::state()?.join("members").join(name))
}

/// The note, if a member has run in `directory`.
pub(crate) fn find(directory: &Path) -> Option<PathBuf> {
    note_of(directory).filter(|note| note.exists())
}

/// Records what runs in `directory`. Without a home directory, only `--require` protects it.
pub(crate) fn record(directory: &Path, is_member: bool) {
    let Some(note) = note_of(directory) else { return };
    let _ = match note.parent().filter(|_| is_member) {
        Some(folder) => private::create_folders(folder).and_then(|()| fs::write(&note, "")),
        None => fs::remove_file(&note),
    };
}
