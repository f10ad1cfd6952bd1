//! `cargo xtask release`: checks a tag, and publishes what `dist` has made of it.
//!
//! Each step can be repeated, so a release that broke off is finished by running it again. The
//! crates come last, since `cargo binstall` looks for the archives as soon as it sees them.

mod crates;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, thread};

use crate::ci::cargo_program;
use crate::dist::{self, files, formula};
use crate::error::TaskError;
use crate::manifest::{self, VERSION};
use crate::process::{self, output};

const GITHUB: &str = "https://github.com";
/// A token that may push to the repository `homebrew-tripod` of the same owner.
const TAP_TOKEN: &str = "HOMEBREW_TAP_TOKEN";

/// # Errors
/// If the tag cannot be released, or a command fails.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<ExitCode, TaskError> {
    let &[verb @ ("check" | "publish"), project, tag] = words else { return Err(TaskError::Usage) };
    let refuse = |problem| TaskError::Release { problem };
    let changelog = files::read(&root.join("CHANGELOG.md"))?;
    check(VERSION, tag, project, manifest::repository(root)?.as_deref(), &changelog)
        .map_err(refuse)?;
    if verb == "check" {
        let rehearsal = ["publish", "--dry-run", "--workspace", "--locked"];
        process::run(Command::new(cargo_program()).args(rehearsal).current_dir(root))?;
        return Ok(ExitCode::SUCCESS);
    }
    let secret = |name| {
        env::var(name)
            .ok()
            .filter(|value| !value.is_empty())
            .ok_or_else(|| refuse(format!("{name} is not set")))
    };
    let (tap_token, _) = (secret(TAP_TOKEN)?, secret("CARGO_REGISTRY_TOKEN")?);
    let folder = dist::folder(root);
    let packages = checked_packages(&folder)?;
    publish_on_github(project, tag, &packages)?;
    // PyPI accepts a file again if it has the same bytes.
    let wheels = packages.iter().filter(|path| path.extension().is_some_and(|it| it == "whl"));
    process::run(Command::new("uv").args(["publish", "--trusted-publishing=always"]).args(wheels))?;
    publish_formula(project, &folder, &tap_token)?;
    crates::publish(root, thread::sleep)?;
    Ok(ExitCode::SUCCESS)
}

/// Finds what could not be corrected after an upload. A `project` is `OWNER/NAME` on GitHub.
fn check(
    version: &str,
    tag: &str,
    project: &str,
    repository: Option<&str>,
    changelog: &str,
) -> Result<(), String> {
    let url = format!("{GITHUB}/{project}");
    if tag != format!("v{version}") {
        Err(format!("the tag is {tag}, but Cargo.toml has version {version}"))
    } else if version.contains(['-', '+']) {
        Err(format!("Python and Debian would misread {version}; use three numbers"))
    } else if repository != Some(&url) {
        Err(format!("crates/tripod-cli/Cargo.toml needs `repository = \"{url}\"`"))
    } else if !changelog.lines().any(|line| line.trim_end() == format!("## {version}")) {
        Err(format!("CHANGELOG.md needs the heading `## {version}`"))
    } else {
        Ok(())
    }
}

/// The list of checksums and its files, if they are intact and those of a whole release.
fn checked_packages(folder: &Path) -> Result<Vec<PathBuf>, TaskError> {
    let list = files::read(&folder.join(dist::CHECKSUMS))?;
    let names: Vec<&str> = list.lines().filter_map(|line| line.split(' ').next_back()).collect();
    if !names.contains(&formula::FILE) || !list.contains(&format!("-{VERSION}-")) {
        return Err(TaskError::Release {
            problem: "packages are missing; run `cargo xtask dist`".into(),
        });
    }
    process::run(
        Command::new("sha256sum").args(["--check", "--quiet", dist::CHECKSUMS]).current_dir(folder),
    )?;
    Ok(names.into_iter().chain([dist::CHECKSUMS]).map(|name| folder.join(name)).collect())
}

/// The release is a draft until it has all files. After that they stay as they are, since users
/// have their checksums.
fn publish_on_github(project: &str, tag: &str, packages: &[PathBuf]) -> Result<(), TaskError> {
    let release = |verb| {
        let mut command = Command::new("gh");
        command.args(["release", verb, tag, "--repo", project]);
        command
    };
    match output(release("view").args(["--json=isDraft", "--jq=.isDraft"])) {
        Ok(is_draft) if is_draft.starts_with(b"false") => {
            let published =
                output(release("download").args(["--pattern", dist::CHECKSUMS, "--output=-"]))?;
            let own =
                packages.last().map(|list| files::read(list)).transpose()?.unwrap_or_default();
            let problem = format!("{tag} is published with other files; choose a new version");
            return if published == own.as_bytes() {
                Ok(())
            } else {
                Err(TaskError::Release { problem })
            };
        }
        Ok(_) => {}
        Err(_) => {
            let notes = format!("See the [changelog]({GITHUB}/{project}/blob/{tag}/CHANGELOG.md).");
            process::run(release("create").args([
                "--draft",
                "--verify-tag",
                "--title",
                tag,
                "--notes",
                &notes,
            ]))?;
        }
    }
    process::run(release("upload").arg("--clobber").args(packages))?;
    process::run(release("edit").arg("--draft=false"))
}

fn publish_formula(project: &str, folder: &Path, token: &str) -> Result<(), TaskError> {
    let (owner, _) = project.split_once('/').unwrap_or_default();
    let tap = folder.join("tap");
    let git = |directory: &Path, arguments: &[&str]| {
        let settings = [
            "credential.helper=!gh auth git-credential",
            "user.name=github-actions[bot]",
            "user.email=github-actions[bot]@users.noreply.github.com",
        ];
        let mut command = Command::new("git");
        command.args(settings.iter().flat_map(|setting| ["-c", setting])).args(arguments);
        output(command.env("GH_TOKEN", token).current_dir(directory))
    };
    files::remove(&tap)?;
    git(folder, &["clone", &format!("{GITHUB}/{owner}/homebrew-tripod"), "tap"])?;
    files::copy(&folder.join(formula::FILE), &tap.join("Formula").join(formula::FILE))?;
    if !git(&tap, &["status", "--porcelain"])?.is_empty() {
        git(&tap, &["add", "Formula"])?;
        git(&tap, &["commit", "--message", &format!("tripod {VERSION}")])?;
        git(&tap, &["push", "origin", "HEAD"])?;
    }
    files::remove(&tap)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_refused_unless_version_repository_and_changelog_agree() {
        let url = Some("https://github.com/owner/name");
        let log = "# Changes\r\n## 1.2.3\r\n";
        assert_eq!(check("1.2.3", "v1.2.3", "owner/name", url, log), Ok(()));
        for (checked, saying) in [
            (check("1.2.3", "v1.2.4", "owner/name", url, log), "has version 1.2.3"),
            (check("1.2.3-rc.1", "v1.2.3-rc.1", "owner/name", url, log), "three numbers"),
            (check("1.2.3", "v1.2.3", "fork/name", url, log), "github.com/fork/name"),
            (check("1.2.3", "v1.2.3", "owner/name", None, log), "`repository = "),
            (check("1.2.3", "v1.2.3", "owner/name", url, "## 1.2.30"), "heading"),
        ] {
            assert!(checked.is_err_and(|problem| problem.contains(saying)), "{saying}");
        }
    }
}
