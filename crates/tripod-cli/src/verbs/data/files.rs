//! The files in which a server keeps its data. Its directory may also contain other files, such as
//! backups.

use std::fs;
use std::path::{Path, PathBuf};

use tripod::queue::cluster::FOLDER;
use tripod_server::access::tokens;

use tripod_batch::overwrite::ProtectedFiles;

const LOCK: &str = "log.lock";

/// Protects the server's data files in `directory`, by adding them to `files`.
pub(crate) fn protect<'a>(
    files: &'a mut ProtectedFiles,
    directory: &Path,
) -> &'a mut ProtectedFiles {
    let is_data = |path: &PathBuf| {
        [tokens::FILE, LOCK, FOLDER].iter().any(|name| path.ends_with(name))
            || path.extension().is_some_and(|end| end == "tql" || end == "tqs")
    };
    let mut paths = Vec::from_iter(entries(directory).filter(is_data));
    while let Some(path) = paths.pop() {
        files.add("the server's file", &path);
        paths.extend(entries(&path).filter(|inner| !inner.is_symlink()));
    }
    files
}

/// The directory of a server that contains `file`, if there is one.
pub(super) fn directory_around(file: &Path) -> Option<PathBuf> {
    let is_of_server = |folder: &&Path| folder.join(LOCK).exists();
    file.canonicalize().ok()?.ancestors().filter(is_of_server).last().map(Path::to_owned)
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
