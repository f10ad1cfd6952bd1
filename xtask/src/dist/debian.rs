//! The package for Debian and what descends from it. It enables no service.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::{install, open_to_all, read, write};
use super::{Build, Platform, Release, VERSION, licences, output};
use crate::error::TaskError;

/// Makes the package in `folder`; `work` is laid out as Debian's tools expect it.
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
    // The tool that finds the dependencies wants to see a folder for it.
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

/// The unit for a binary in `/usr/bin`, without the first line, which says how to install it by hand.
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

/// The line that names the libraries which the binary below `work` needs, if it needs any.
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

/// What a command prints, as one line.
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
