//! Installs the files that several packages share, and has helpers to read, write and copy files.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use super::{Build, Release, licences, output};
use crate::error::TaskError;

pub(super) const LICENCES: [&str; 3] = ["LICENSE-APACHE", "LICENSE-MIT", "LICENSES-CRATES"];

/// Installs `tripod` and `tripod-share` below `prefix`, such as `/usr`, with the man pages and
/// completions that the program generates. `zsh` is the path for the zsh completions, which differs
/// between kinds of package.
pub(super) fn install(
    release: &Release,
    build: &Build,
    prefix: &Path,
    zsh: &str,
) -> Result<(), TaskError> {
    install_programs(build, &prefix.join("bin"))?;
    let binary = &release.builds[0].binary;
    let pages = prefix.join("share/man/man1");
    output(Command::new(binary).arg("man").arg(&pages))?;
    output(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&pages))?;
    for (shell, path) in [
        ("bash", "share/bash-completion/completions/tripod"),
        ("fish", "share/fish/vendor_completions.d/tripod.fish"),
        ("zsh", zsh),
    ] {
        let script = output(Command::new(binary).args(["completions", shell]))?;
        write(&prefix.join(path), script)?;
    }
    Ok(())
}

pub(super) fn install_programs(build: &Build, folder: &Path) -> Result<(), TaskError> {
    copy(&build.binary, &folder.join("tripod"))?;
    copy(&build.binary.with_file_name("tripod-share"), &folder.join("tripod-share"))
}

pub(super) fn install_licences(
    release: &Release,
    build: &Build,
    folder: &Path,
) -> Result<(), TaskError> {
    let [own @ .., of_crates] = LICENCES;
    own.iter().try_for_each(|name| copy(&release.root.join(name), &folder.join(name)))?;
    write(&folder.join(of_crates), licences::of_dependencies(&release.root, build.platform)?)
}

/// Returns the output of `sha256sum` for `files`, which are in `folder`.
pub(super) fn checksums(folder: &Path, files: &[PathBuf]) -> Result<String, TaskError> {
    let names = files.iter().filter_map(|path| path.file_name());
    let lines = output(Command::new("sha256sum").args(names).current_dir(folder))?;
    Ok(String::from_utf8_lossy_owned(lines))
}

/// Makes everything below `folder` readable for all users, regardless of the umask of this process.
pub(super) fn open_to_all(folder: &Path) -> Result<(), TaskError> {
    output(Command::new("chmod").args(["--recursive", "u=rwX,go=rX"]).arg(folder)).map(drop)
}

pub(crate) fn read(path: &Path) -> Result<String, TaskError> {
    fs::read_to_string(path).map_err(|source| TaskError::Read { path: path.to_path_buf(), source })
}

/// Writes a file, and creates its parent folders.
pub(crate) fn write(path: &Path, text: impl AsRef<[u8]>) -> Result<(), TaskError> {
    make_parent(path)
        .and_then(|()| fs::write(path, text))
        .map_err(|source| TaskError::Write { path: path.to_path_buf(), source })
}

/// Copies a file, and creates the parent folders of the copy.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), TaskError> {
    make_parent(to)
        .and_then(|()| fs::copy(from, to))
        .map(drop)
        .map_err(|source| TaskError::Write { path: to.to_path_buf(), source })
}

/// Removes a folder, if it is there.
pub(crate) fn remove(folder: &Path) -> Result<(), TaskError> {
    match fs::remove_dir_all(folder) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(TaskError::Write { path: folder.to_path_buf(), source })
        }
        _ => Ok(()),
    }
}

fn make_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)
}
