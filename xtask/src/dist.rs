//! `cargo xtask dist`: a Debian package and an archive of the program, in `target/dist`.
//!
//! The same commit and the same binary give the same bytes: files are sorted, belong to root and are as old as the
//! commit. Nothing is installed or published.

mod archive;
mod debian;
mod files;
mod licences;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};

use crate::ci::{build_folder, cargo_program};
use crate::error::TaskError;
use crate::git;

/// The version of the workspace, which this crate shares.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What the packages are made of.
#[derive(Debug)]
struct Release {
    /// Of the source, for licences and the unit of systemd.
    root: PathBuf,
    binary: PathBuf,
    /// The time of all files, in seconds since 1970.
    time: String,
}

/// Makes both packages of a new binary, or of the one that the words name.
///
/// # Errors
/// If the tree has changes that are not committed, or a command fails.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<ExitCode, TaskError> {
    let given = match words {
        [] => None,
        ["--binary", path] => Some(Path::new(path)),
        _ => return Err(TaskError::Usage),
    };
    git::clean_tree(root).ok_or(TaskError::NotCommitted)?;
    let release = Release::new(root, given)?;
    let folder = build_folder(root).join("dist");
    for package in release.packages(&folder)? {
        println!("dist: wrote {}", package.display());
    }
    Ok(ExitCode::SUCCESS)
}

impl Release {
    /// # Errors
    /// If there is no such binary or it cannot be built, or git knows no commit.
    fn new(root: &Path, binary: Option<&Path>) -> Result<Self, TaskError> {
        let time = git::commit_seconds(root).ok_or(TaskError::NotCommitted)?;
        let binary = binary.map_or_else(|| build(root), |path| Ok(path.to_path_buf()))?;
        let binary =
            fs::canonicalize(&binary).map_err(|source| TaskError::Read { path: binary, source })?;
        Ok(Self { root: root.to_path_buf(), binary, time })
    }

    /// Makes the packages in `folder` and gives their paths.
    fn packages(&self, folder: &Path) -> Result<[PathBuf; 2], TaskError> {
        let staging = folder.join("staging");
        files::remove(&staging)?;
        let debian = debian::package(self, &staging.join("debian"), folder)?;
        let archive = archive::package(self, &staging, folder)?;
        files::remove(&staging)?;
        Ok([debian, archive])
    }
}

/// Builds both programs with the profile `dist`, and without the names of this machine's folders.
fn build(root: &Path) -> Result<PathBuf, TaskError> {
    let home = cargo_home();
    let renamed = [(home.as_path(), "cargo"), (root, "tripod")];
    let flags = |flag: &str, separator: &str| {
        renamed.map(|(path, name)| format!("{flag}={}={name}", path.display())).join(separator)
    };
    let mut command = Command::new(cargo_program());
    command
        .args(["build", "--profile=dist", "--locked", "--package=tripod-cli", "--bins"])
        .env("CARGO_ENCODED_RUSTFLAGS", flags("--remap-path-prefix", "\x1f"))
        .env("CFLAGS", flags("-ffile-prefix-map", " "))
        .current_dir(root);
    output(&mut command)?;
    Ok(build_folder(root).join("dist/tripod"))
}

/// Where cargo keeps what it has fetched.
fn cargo_home() -> PathBuf {
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    home.or_else(|| Some(env::home_dir()?.join(".cargo"))).unwrap_or_default()
}

/// Runs a command to its end and gives what it prints; what it complains about goes to the terminal.
fn output(command: &mut Command) -> Result<Vec<u8>, TaskError> {
    let words: Vec<OsString> =
        [command.get_program()].into_iter().chain(command.get_args()).map(Into::into).collect();
    let line = words.join(" ".as_ref()).to_string_lossy().into_owned();
    match command.stdin(Stdio::null()).stderr(Stdio::inherit()).output() {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(_) => Err(TaskError::Failed { command: line }),
        Err(source) => Err(TaskError::Start { command: line, source }),
    }
}
