//! The archive: to be unpacked and copied to `/usr/local` or `~/.local`. Homebrew and
//! `cargo binstall` use it too.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::{install, install_licences, open_to_all, write};
use super::{Build, Platform, Release, VERSION, output};
use crate::error::TaskError;

const README: &str = include_str!("archive/README.md");

/// The file name of the archive without its extension. The folder inside the archive has the same
/// name.
pub(super) fn name(platform: Platform) -> String {
    format!("tripod-{VERSION}-{platform}")
}

/// Makes the archive in `folder`, after collecting its files in `staging`.
pub(super) fn package(
    release: &Release,
    build: &Build,
    staging: &Path,
    folder: &Path,
) -> Result<PathBuf, TaskError> {
    let name = name(build.platform);
    let tree = staging.join(&name);
    install(release, build, &tree, "share/zsh/site-functions/_tripod")?;
    write(&tree.join("README.md"), README)?;
    install_licences(release, build, &tree)?;
    open_to_all(&tree)?;
    let path = folder.join(format!("{name}.tar.gz"));
    let mut command = Command::new("tar");
    command
        .args(["--create", "--format=gnu", "--sort=name", "--numeric-owner"])
        .args(["--owner=0", "--group=0", "--use-compress-program=gzip -9 --no-name"])
        .arg(format!("--mtime=@{}", release.time))
        .arg("--file")
        .arg(&path)
        .arg("--directory")
        .arg(staging)
        .arg(&name);
    output(&mut command)?;
    Ok(path)
}
