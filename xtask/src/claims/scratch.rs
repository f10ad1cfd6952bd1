//! A copy of the source tree in which bugs are planted, so that the real source never contains one.
//!
//! The copy is kept between runs, and only files that differ are written again. Cargo compares
//! modification times, so it rebuilds only the crates that a bug affects.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::file::Control;
use crate::error::TaskError;

/// The folder of the copy, and its own build folder. If the copy shared a build folder with the
/// real tree, cargo would confuse their crates, and miss later edits.
pub(super) struct Scratch {
    pub(super) tree: PathBuf,
    pub(super) build: PathBuf,
}

impl Scratch {
    /// Creates or updates the copy below `build`, so that it equals the tree at `root`. This also
    /// removes any bug that an interrupted run has left.
    pub(super) fn of(root: &Path, build: PathBuf) -> Result<Self, TaskError> {
        let tree = build.join("claims");
        mirror(root, &tree).map_err(|source| TaskError::Write { path: tree.clone(), source })?;
        Ok(Self { tree, build: build.join("claims-build") })
    }

    /// Plants the bug in the copy, calls `work`, and removes the bug again. The inner error says
    /// why the bug could not be planted.
    pub(super) fn with_bug<T>(
        &self,
        control: &Control,
        work: impl FnOnce() -> Result<T, TaskError>,
    ) -> Result<Result<T, String>, TaskError> {
        let path = self.tree.join(&control.file);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) => return Ok(Err(format!("cannot read {}: {error}", control.file))),
        };
        let planted = match control.plant_in(&text) {
            Ok(planted) => planted,
            Err(problem) => return Ok(Err(problem)),
        };
        let write = |text: &str| {
            fs::write(&path, text).map_err(|source| TaskError::Write { path: path.clone(), source })
        };
        write(&planted)?;
        let done = work();
        write(&text)?;
        done.map(Ok)
    }
}

/// Makes the folder `to` equal to `from`: copies files that differ, and removes files that no
/// longer exist. Skips `.git` and cargo's `target` folders.
fn mirror(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    let is_left_out =
        |name: &OsStr| name == ".git" || (name == "target" && from.join("Cargo.toml").exists());
    for entry in fs::read_dir(to)? {
        let entry = entry?;
        let is_gone = fs::symlink_metadata(from.join(entry.file_name())).is_err();
        if is_gone && entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if is_gone {
            fs::remove_file(entry.path())?;
        }
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let copy = to.join(entry.file_name());
        if is_left_out(&entry.file_name()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            mirror(&source, &copy)?;
        } else if fs::read(&copy).ok() != Some(fs::read(&source)?) {
            fs::copy(&source, &copy)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::{ClaimsFile, EXAMPLE};

    #[test]
    fn a_bug_is_in_the_copy_alone_and_only_while_it_is_looked_for() {
        let root = std::env::temp_dir().join(format!("xtask-claims-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        };
        write("Cargo.toml", "");
        write("src/lib.rs", "a + b");
        write("src/gone.rs", "");
        write("target/debug/out", "");
        let scratch = Scratch::of(&root, root.join("target")).unwrap();
        let claims_file = ClaimsFile::parse(EXAMPLE).unwrap();
        let control = &claims_file.claims["sums"].controls[0];
        let read = |folder: &Path| fs::read_to_string(folder.join("src/lib.rs")).unwrap();
        let seen = scratch.with_bug(control, || Ok((read(&scratch.tree), read(&root))));
        assert_eq!(seen.unwrap(), Ok(("a - b".to_owned(), "a + b".to_owned())));
        assert_eq!(read(&scratch.tree), "a + b");

        fs::remove_file(root.join("src/gone.rs")).unwrap();
        write("src/lib.rs", "a * b");
        let scratch = Scratch::of(&root, root.join("target")).unwrap();
        let found = scratch.with_bug(control, || Ok(())).unwrap().unwrap_err();
        let files = fs::read_dir(scratch.tree.join("src")).unwrap().count();
        let has_target = scratch.tree.join("target").exists();
        fs::remove_dir_all(&root).unwrap();
        assert!(found.contains("0 times"), "{found}");
        assert_eq!((files, has_target), (1, false));
    }
}
