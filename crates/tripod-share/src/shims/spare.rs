//! The *spare*: a copy of Tripod's program beside the shims, so that they keep working when Tripod is removed.
//!
//! Shims call the spare. After an upgrade, the spare passes the call on to the installed program. If that is gone, the spare
//! runs the real tool.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use tripod_os::process::launch::{self, Call};
use tripod_os::replace::{Durability, replace_file};

const FOLDER: &str = ".tripod";
/// The symbolic link to the installed program.
const LINK: &str = "installed";

/// Copies the `installed` program into the directory of the `shims`, and returns the path of the copy.
pub(super) fn write(shims: &Path, installed: &Path) -> io::Result<PathBuf> {
    let folder = shims.join(FOLDER);
    fs::create_dir_all(&folder)?;
    let new_link = folder.join(LINK).with_extension(std::process::id().to_string());
    let _ = fs::remove_file(&new_link);
    std::os::unix::fs::symlink(installed, &new_link)?;
    fs::rename(new_link, folder.join(LINK))?;

    let spare = folder.join(installed.file_name().unwrap_or_default());
    if !are_alike(&spare, installed) && fs::hard_link(installed.canonicalize()?, &spare).is_err() {
        let mut original = fs::File::open(installed)?;
        replace_file(&spare, 0o755, Durability::OldOrNew, |copy| {
            io::copy(&mut original, copy).map(drop)
        })?;
        fs::File::open(&spare)?.set_modified(original.metadata()?.modified()?)?;
    }
    Ok(spare)
}

pub(super) fn remove(shims: &Path) -> io::Result<()> {
    let folder = shims.join(FOLDER);
    if folder.join(LINK).is_symlink() { fs::remove_dir_all(folder) } else { Ok(()) }
}

/// The installed program, if `program` is a spare.
pub(super) fn original_of(program: &Path) -> Option<PathBuf> {
    program.parent().filter(|folder| folder.ends_with(FOLDER))?.join(LINK).read_link().ok()
}

/// If this process is a spare that differs from the installed program, replaces it with that program. Returns false if
/// Tripod is no longer installed.
pub(crate) fn follow_installation() -> bool {
    let mut words = Vec::from_iter(env::args_os());
    let Some(own) = words.first().map(Path::new) else { return true };
    let Some(installed) = original_of(own).filter(|it| !are_alike(own, it)) else { return true };
    words[0] = installed.into();
    let _ = launch::replace(Call { words: &words, name: None, variables: Vec::new() });
    false
}

fn are_alike(one: &Path, other: &Path) -> bool {
    let stamp = |path: &Path| path.metadata().and_then(|it| Ok((it.len(), it.modified()?))).ok();
    stamp(one).is_some_and(|first| Some(first) == stamp(other))
}
