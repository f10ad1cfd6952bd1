//! The lines of `tripod doctor` about shims: which tools go through a shim, why a shim is not used,
//! and how to fix that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use tripod_share::{Shim, ShimState, installed_shims, shell_word};

use super::Line;

/// Version managers, which have their name in the path of their programs.
const MANAGERS: [&str; 8] = ["asdf", "fnm", "mise", "nvm", "pyenv", "rbenv", "sdkman", "volta"];

/// The lines about shims. There are none if no shims are installed, and there is one if all shims
/// work.
pub(super) fn lines() -> Vec<Line> {
    let mut groups = BTreeMap::<_, BTreeSet<String>>::new();
    for Shim { directory, tool, state } in installed_shims() {
        groups.entry((state, directory)).or_default().insert(tool);
    }
    let texts = groups.into_iter().flat_map(|((state, directory), tools)| {
        describe(&state, &directory, &Vec::from_iter(tools))
    });
    std::iter::once("shims").chain(std::iter::repeat("")).zip(texts).collect()
}

/// The state of the shims of `tools`, and the remedy if they need one.
fn describe(state: &ShimState, directory: &Path, tools: &[String]) -> Vec<String> {
    let names = tools.join(", ");
    let quoted = shell_word(directory);
    let export = format!("export PATH={quoted}:\"$PATH\"");
    let command = |verb| format!("tripod share {verb} --shims {quoted} {}", tools.join(" "));
    match state {
        ShimState::Active => vec![format!("first in PATH for {names}")],
        ShimState::Broken(program) => vec![
            format!("broken for {names}: {} is missing", program.display()),
            format!("write them again: {}", command("install")),
        ],
        ShimState::NotInPath => vec![
            format!("not used for {names}: {} is not in PATH", directory.display()),
            format!("end your profile with: {export}"),
        ],
        ShimState::HiddenBy(folder) => {
            let (owner, remedy) = owner_and_remedy(folder);
            vec![
                format!("hidden for {names}: {}{owner} comes first in PATH", folder.display()),
                format!("{remedy}: {export}"),
            ]
        }
        ShimState::ToolMissing => vec![
            format!("broken for {names}: PATH has only the shim"),
            format!("install the tool, or run: {}", command("uninstall")),
        ],
    }
}

/// Returns two phrases: the tool that has put `folder` before the shims in PATH, if it is known,
/// and the advice on when to put the shims first again.
fn owner_and_remedy(folder: &Path) -> (String, String) {
    let is_environment =
        ["pyvenv.cfg", "conda-meta"].iter().any(|mark| folder.with_file_name(mark).exists());
    if is_environment {
        return (" (a virtual environment)".to_owned(), "after you activate it, run".to_owned());
    }
    let path = folder.to_string_lossy();
    match path.split(['/', '.', '_']).find(|part| MANAGERS.contains(part)) {
        Some(manager) => {
            (format!(" ({manager})"), format!("after the lines of {manager} in your profile, add"))
        }
        None => (String::new(), "end your profile with".to_owned()),
    }
}
