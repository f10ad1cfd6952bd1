//! Finds the installed shims, and checks whether the name of each tool leads through its shim.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::script::called_program;
use super::{ShimsDirectory, TOOLS, head_of, in_path, is_program, is_shim, programs_in};

/// A shim in the default directory or in `PATH`.
#[derive(Debug)]
pub struct Shim {
    /// The directory of the shim.
    pub directory: PathBuf,
    /// The file name of the shim, which is the name of its tool.
    pub tool: String,
    /// Whether the shim works.
    pub state: ShimState,
}

/// What happens when a shell with the `PATH` of this process runs the tool of a shim.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ShimState {
    /// The tool runs through the shim.
    Active,
    /// The shim calls this program of Tripod, which is missing.
    Broken(PathBuf),
    /// `PATH` lacks the directory of the shim.
    NotInPath,
    /// This other directory has the tool, and comes before the shim in `PATH`.
    HiddenBy(PathBuf),
    /// `PATH` has only the shim.
    ToolMissing,
}

/// The installed shims. Of several for one tool, only the first in `PATH` counts.
pub fn installed_shims() -> Vec<Shim> {
    let path = env::var_os("PATH").unwrap_or_default();
    let default = ShimsDirectory { shims: None }.directory().ok();
    let directories = env::split_paths(&path).filter(|folder| has_shims(folder)).chain(default);
    let mut seen = BTreeSet::new();
    let mut shims = Vec::new();
    for directory in directories {
        for file in programs_in(&directory).filter(|file| is_shim(file)) {
            let tool = file.file_name().unwrap_or_default();
            if seen.insert(tool.to_owned()) {
                let state = state_of(&file, tool);
                shims.push(Shim {
                    directory: directory.clone(),
                    tool: tool.display().to_string(),
                    state,
                });
            }
        }
    }
    shims
}

/// Whether `folder` contains shims. It checks only one program and the usual tools: shims have a
/// directory of their own, so there is no need to read every program in `PATH`.
fn has_shims(folder: &Path) -> bool {
    let usual = TOOLS.iter().map(|tool| folder.join(tool));
    programs_in(folder).take(1).chain(usual).any(|file| is_shim(&file))
}

fn state_of(shim: &Path, tool: &OsStr) -> ShimState {
    let is_missing =
        |program: &PathBuf| !is_program(program) && in_path(program.as_ref()).next().is_none();
    if let Some(program) = called_program(&head_of(shim)).filter(is_missing) {
        return ShimState::Broken(program);
    }
    let found: Vec<PathBuf> = in_path(tool).collect();
    match found.iter().position(|file| is_shim(file)) {
        None => ShimState::NotInPath,
        Some(0) if found.iter().all(|file| is_shim(file)) => ShimState::ToolMissing,
        Some(0) => ShimState::Active,
        Some(_) => ShimState::HiddenBy(found[0].parent().unwrap_or(&found[0]).to_owned()),
    }
}
