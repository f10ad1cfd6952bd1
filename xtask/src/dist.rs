//! `cargo xtask dist`: the packages of the program for all platforms, in `target/dist`.
//!
//! The packages are reproducible: the same commit and binaries give the same bytes. To that end,
//! files are sorted, belong to root, and have the time of the commit. Nothing is installed or
//! published.

mod archive;
mod debian;
pub(crate) mod files;
pub(crate) mod formula;
mod licences;
mod platform;
#[cfg(test)]
mod tests;
mod wheel;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs};

use self::platform::{MACOS_MIN, Platform};
use crate::ci::{build_folder, cargo_program};
use crate::error::TaskError;
use crate::git;
use crate::manifest::{self, VERSION};
use crate::process::output;

pub(crate) const CHECKSUMS: &str = "SHA256SUMS";
const SUMMARY: &str = "Runs work within a memory budget";

/// The inputs for the packages.
#[derive(Debug)]
struct Release {
    /// The root of the source tree, which has the licences and the systemd unit.
    root: PathBuf,
    /// The builds, one per platform. The first is for this machine, and its binary writes the man
    /// pages and completions for all packages.
    builds: Vec<Build>,
    repository: Option<String>,
    /// The modification time of all packaged files, in seconds since 1970.
    time: String,
}

#[derive(Debug)]
struct Build {
    platform: Platform,
    /// The path of the `tripod` binary. `tripod-share` is in the same folder.
    binary: PathBuf,
    /// Whether the binary was passed with `--binary`. Such a binary may depend on the shared
    /// libraries of this machine.
    is_given: bool,
}

/// Makes the packages for the platforms that `words` names, or for the binary that is given with
/// `--binary`.
///
/// # Errors
/// If the tree has changes that are not committed, or a command fails.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<ExitCode, TaskError> {
    git::clean_tree(root).ok_or(TaskError::NotCommitted)?;
    let release = Release::new(root, words)?;
    for package in release.packages(&folder(root))? {
        println!("dist: wrote {}", package.display());
    }
    if words.is_empty() && release.repository.is_none() {
        println!(
            "dist: no Homebrew formula, since crates/tripod-cli/Cargo.toml names no repository"
        );
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn folder(root: &Path) -> PathBuf {
    build_folder(root).join("dist")
}

impl Release {
    /// # Errors
    /// If the binary does not exist or cannot be built, or git finds no commit.
    fn new(root: &Path, words: &[&str]) -> Result<Self, TaskError> {
        let time = git::commit_seconds(root).ok_or(TaskError::NotCommitted)?;
        let host = Platform::host().ok_or(TaskError::Needs { what: "Linux on x86-64 or ARM" })?;
        let builds = if let ["--binary", path] = words {
            let binary = fs::canonicalize(path)
                .map_err(|source| TaskError::Read { path: path.into(), source })?;
            vec![Build { platform: host, binary, is_given: true }]
        } else {
            let named: Vec<_> = words
                .iter()
                .map(|name| Platform::named(name).ok_or(TaskError::Usage))
                .collect::<Result<_, _>>()?;
            let others = Platform::ALL
                .into_iter()
                .filter(|it| *it != host && (named.is_empty() || named.contains(it)));
            find_tools()?;
            [host]
                .into_iter()
                .chain(others)
                .map(|platform| build(root, platform))
                .collect::<Result<_, _>>()?
        };
        Ok(Self { root: root.to_path_buf(), builds, repository: manifest::repository(root)?, time })
    }

    /// Makes the packages in `folder` and returns their paths.
    fn packages(&self, folder: &Path) -> Result<Vec<PathBuf>, TaskError> {
        let staging = folder.join("staging");
        let mut packages = Vec::new();
        for build in &self.builds {
            files::remove(&staging)?;
            packages.push(archive::package(self, build, &staging, folder)?);
            if !build.platform.is_macos {
                packages.push(debian::package(self, build, &staging.join("debian"), folder)?);
            }
            if !build.is_given {
                packages.push(wheel::package(self, build, &staging.join("wheel"), folder)?);
            }
        }
        files::remove(&staging)?;
        if self.builds.iter().any(|build| !build.is_given) {
            packages.push(wheel::python_package(self, folder)?);
        }
        if let Some(repository) = &self.repository
            && self.builds.len() == Platform::ALL.len()
        {
            packages.push(formula::package(repository, folder)?);
        }
        let list = folder.join(CHECKSUMS);
        files::write(&list, files::checksums(folder, &packages)?)?;
        packages.push(list);
        Ok(packages)
    }
}

/// Checks that the packaging tools are installed, so that a missing tool is reported before the
/// slow builds.
fn find_tools() -> Result<(), TaskError> {
    let python = "the tools of `pip install -r xtask/requirements.txt`";
    for (program, what) in
        [("cargo-zigbuild", python), ("wheel", python), ("uv", python), ("dpkg-deb", "dpkg")]
    {
        output(Command::new(program).arg("--help")).map_err(|_| TaskError::Needs { what })?;
    }
    Ok(())
}

/// Builds `tripod` and `tripod-share` with the profile `dist`, and keeps the paths of this machine
/// out of the binaries.
fn build(root: &Path, platform: Platform) -> Result<Build, TaskError> {
    let home = cargo_home();
    let target = platform.rust_target();
    output(Command::new("rustup").args(["target", "add", &target]).current_dir(root))?;
    let renamed = [(home.as_path(), "cargo"), (root, "tripod")];
    let flags =
        |flag: &str| renamed.map(|(path, name)| format!("{flag}={}={name}", path.display()));
    let mut rust_flags = flags("--remap-path-prefix").to_vec();
    if platform.is_macos {
        rust_flags.push(format!("-Lframework={}", root.join("xtask/macos").display()));
    }
    let mut command = Command::new(cargo_program());
    command
        .args([
            "zigbuild",
            "--profile=dist",
            "--locked",
            "--package=tripod-cli",
            "--bins",
            "--target",
            &target,
        ])
        .env("CARGO_ENCODED_RUSTFLAGS", rust_flags.join("\x1f"))
        .env("CFLAGS", flags("-ffile-prefix-map").join(" "))
        .env("MACOSX_DEPLOYMENT_TARGET", format!("{}.0", MACOS_MIN.0))
        .current_dir(root);
    output(&mut command)?;
    Ok(Build {
        platform,
        binary: build_folder(root).join(target).join("dist/tripod"),
        is_given: false,
    })
}

/// Cargo's home folder, which has the downloaded crates.
fn cargo_home() -> PathBuf {
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    home.or_else(|| Some(env::home_dir()?.join(".cargo"))).unwrap_or_default()
}
