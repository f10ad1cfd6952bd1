//! The *stand-in*: a script beside the shims that runs their tools when Tripod is no longer
//! installed.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tripod_os::replace::{Durability, replace_file};

/// The stand-in has the name of Tripod's program, so it lies in a folder that is not in the user's
/// `PATH`.
pub(super) const FOLDER: &str = ".stand-in";
const NAMES: [&str; 2] = ["tripod", "tripod-share"];

/// Writes the stand-in for the program called `name` into the directory of the `shims`, and returns
/// its path.
pub(super) fn write(shims: &Path, name: &OsStr) -> io::Result<PathBuf> {
    let folder = shims.join(FOLDER);
    fs::create_dir_all(&folder)?;
    let path = folder.join(name);
    let script = include_bytes!("stand_in.sh");
    replace_file(&path, 0o755, Durability::OldOrNew, |file| file.write_all(script))?;
    Ok(path)
}

/// Removes the stand-in, and its folder if that has nothing else. What cannot be removed does no
/// harm.
pub(super) fn remove(shims: &Path) {
    let folder = shims.join(FOLDER);
    for name in NAMES {
        let _ = fs::remove_file(folder.join(name));
    }
    let _ = fs::remove_dir(folder);
}
