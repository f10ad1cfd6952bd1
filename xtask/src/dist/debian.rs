//! The package for Debian and its derivatives. Installing it does not enable the service.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::{install, open_to_all, read, write};
use super::{Build, Platform, Release, VERSION, licences, output};
use crate::error::TaskError;

/// Makes the package in `folder`. Its files are first collected in `work`, in the layout that
/// Debian's tools expect.
pub(super) fn package(
    release: &Release,
    build: &Build,
    work: &Path,
    folder: &Path,
) -> Result<PathBuf, TaskError> {
    let tree = work.join("debian/tripod");
    install(release, build, &tree.join("usr"), "share/zsh/vendor-completions/_tripod")?;
    let unit = read(&release.root.join("docs/guide/tripod.service"))?;
    write(&tree.join("usr/lib/systemd/system/tripod.service"), installed_unit(&unit))?;
    write(&tree.join("usr/share/doc/tripod/copyright"), copyright(&release.root, build.platform)?)?;
    let architecture = build.platform.debian_architecture();
    // `dpkg-shlibdeps`, which finds the dependencies, needs the folder `DEBIAN` to exist.
    write(&tree.join("DEBIAN/control"), "")?;
    let dependencies = if build.is_given { dependencies(work)? } else { String::new() };
    let control = control(architecture, &dependencies);
    write(&tree.join("DEBIAN/control"), control)?;
    open_to_all(&tree)?;
    let path = folder.join(format!("tripod_{VERSION}_{architecture}.deb"));
    let mut command = Command::new("dpkg-deb");
    command.args(["--root-owner-group", "-Zxz", "--build"]).arg(&tree).arg(&path);
    output(command.env("SOURCE_DATE_EPOCH", &release.time))?;
    Ok(path)
}

/// Adapts the systemd unit to a binary in `/usr/bin`. Drops the leading comment, which explains how
/// to install the unit by hand.
fn installed_unit(unit: &str) -> String {
    let lines = unit.lines().skip_while(|line| line.starts_with('#'));
    lines.map(|line| line.replace("/usr/local/bin/", "/usr/bin/") + "\n").collect()
}

fn copyright(root: &Path, platform: Platform) -> Result<String, TaskError> {
    let [mit, apache] = ["LICENSE-MIT", "LICENSE-APACHE"].map(|name| read(&root.join(name)));
    Ok(format!(
        "Tripod is licensed under MIT or Apache-2.0, at your choice.\n\n{}\n{}\n{}",
        mit?,
        apache?,
        licences::of_dependencies(root, platform)?
    ))
}

/// The line of the control file that lists the shared libraries which the binary below `work`
/// needs; empty if it needs none.
fn dependencies(work: &Path) -> Result<String, TaskError> {
    let source = "Source: tripod\n\nPackage: tripod\nArchitecture: any\n";
    write(&work.join("debian/control"), source)?;
    let mut command = Command::new("dpkg-shlibdeps");
    let found = text(command.args(["-O", "debian/tripod/usr/bin/tripod"]).current_dir(work))?;
    Ok(found
        .strip_prefix("shlibs:Depends=")
        .map(|list| format!("Depends: {list}\n"))
        .unwrap_or_default())
}

fn control(architecture: &str, dependencies: &str) -> String {
    format!(
        "\
Package: tripod
Version: {VERSION}
Architecture: {architecture}
Maintainer: The Tripod Authors
{dependencies}Section: utils
Priority: optional
Description: runs work within a memory budget
 Runs a command for many files, as many at once as processors and memory allow,
 and keeps tasks that survive crashes.
"
    )
}

/// Runs a command and returns its output without trailing whitespace.
fn text(command: &mut Command) -> Result<String, TaskError> {
    Ok(String::from_utf8_lossy(&output(command)?).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_starts_the_binary_of_the_package() {
        let unit = installed_unit(include_str!("../../../docs/guide/tripod.service"));
        assert!(unit.starts_with("[Unit]\n") && unit.ends_with("WantedBy=multi-user.target\n"));
        assert!(unit.contains("\nExecStart=/usr/bin/tripod serve "), "{unit}");
    }
}
