//! Asks git about the checkout.

use std::path::Path;
use std::process::Command;

/// Git's hash of the committed tree at `root`; `None` if there are uncommitted changes, or git
/// fails.
pub(crate) fn clean_tree(root: &Path) -> Option<String> {
    let is_clean = git(root, &["status", "--porcelain"])?.is_empty();
    is_clean.then(|| git(root, &["rev-parse", "HEAD^{tree}"])).flatten()
}

/// When the last commit was made, in seconds since 1970.
pub(crate) fn commit_seconds(root: &Path) -> Option<String> {
    git(root, &["log", "-1", "--format=%ct"])
}

/// Runs a read-only git command, and returns its output without trailing whitespace; `None` if it
/// fails.
fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // Do not lock the index, because that could make a concurrent `git commit` fail.
    command.arg("--no-optional-locks").args(arguments).current_dir(root);
    let output = command.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok().map(|text| text.trim_end().to_owned())
}
