//! Makes the two wheels. The wheel with the programs is for `uv tool install` and `pipx`. It
//! installs the binaries directly as scripts, so running them does not start Python. The wheel with
//! the Python package works on every platform.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::files::{LICENCES, install_licences, install_programs, open_to_all, write};
use super::{Build, Release, SUMMARY, VERSION, output};
use crate::error::TaskError;

/// Another project has the name `tripod` on PyPI.
const NAME: &str = "tripod-cli";
const README: &str = include_str!("wheel/README.md");

/// Makes the wheel with the programs in `folder`, after collecting its files in `tree`.
pub(super) fn package(
    release: &Release,
    build: &Build,
    tree: &Path,
    folder: &Path,
) -> Result<PathBuf, TaskError> {
    let name = format!("{}-{VERSION}", NAME.replace('-', "_"));
    install_programs(build, &tree.join(format!("{name}.data/scripts")))?;
    let about = tree.join(format!("{name}.dist-info"));
    install_licences(release, build, &about.join("licenses"))?;
    write(&about.join("METADATA"), metadata(release))?;
    let tags = build.platform.wheel_tags();
    let lines: String = tags.iter().map(|tag| format!("Tag: py3-none-{tag}\n")).collect();
    write(
        &about.join("WHEEL"),
        format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\n{lines}"),
    )?;
    open_to_all(tree)?;
    let mut command = Command::new("wheel");
    command.args(["pack", "--dest-dir"]).arg(folder).arg(tree);
    output(command.env("SOURCE_DATE_EPOCH", &release.time))?;
    Ok(folder.join(format!("{name}-py3-none-{}.whl", tags.join("."))))
}

/// Makes the wheel of the Python package, whose source is in the folder `python`.
pub(super) fn python_package(release: &Release, folder: &Path) -> Result<PathBuf, TaskError> {
    let mut command = Command::new("uv");
    command
        .args(["build", "--wheel", "--no-create-gitignore", "--out-dir"])
        .arg(folder)
        .arg(release.root.join("python"));
    output(command.env("SOURCE_DATE_EPOCH", &release.time))?;
    Ok(folder.join(format!("tripod_tasks-{VERSION}-py3-none-any.whl")))
}

fn metadata(release: &Release) -> String {
    let licences = LICENCES.map(|file| format!("License-File: {file}\n")).concat();
    let source: String =
        release.repository.iter().map(|url| format!("Project-URL: Source, {url}\n")).collect();
    let expression = env!("CARGO_PKG_LICENSE");
    format!(
        "\
Metadata-Version: 2.4
Name: {NAME}
Version: {VERSION}
Summary: {SUMMARY}
License-Expression: {expression}
{licences}{source}Description-Content-Type: text/markdown

{README}"
    )
}
