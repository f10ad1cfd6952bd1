//! Collects the licences of the crates that are linked into the program. These licences must be
//! distributed with the program.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Platform, cargo_home, output};
use crate::ci::cargo_program;
use crate::error::TaskError;

/// The prefixes of the names of licence files, in upper case.
const NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "NOTICE", "UNLICENSE"];

/// Returns each distinct licence text once, with the names of the crates that use it.
///
/// # Errors
/// If cargo cannot list the crates, or the source of a crate is missing.
pub(super) fn of_dependencies(root: &Path, platform: Platform) -> Result<String, TaskError> {
    let mut command = Command::new(cargo_program());
    command
        .args(["tree", "--locked", "--package=tripod-cli", "--edges=normal,no-proc-macro"])
        .args(["--prefix=none", "--format={p}\t{l}", "--target", &platform.rust_target()])
        .current_dir(root);
    let tree = String::from_utf8_lossy(&output(&mut command)?).into_owned();
    let mut crates: Vec<Crate<'_>> = tree.lines().filter_map(Crate::of_line).collect();
    crates.sort();
    crates.dedup();
    let sources = sources()?;
    let mut texts = BTreeMap::<String, Vec<&str>>::new();
    let mut list = String::new();
    for Crate { name, version, licence } in &crates {
        list.push_str(&format!("{name} {version}: {licence}\n"));
        let folder = sources.iter().map(|source| source.join(format!("{name}-{version}")));
        let folder = folder.into_iter().find(|folder| folder.is_dir());
        let no_source = || TaskError::NoSource { name: format!("{name} {version}") };
        for file in files(&folder.ok_or_else(no_source)?)? {
            let text = fs::read(&file).map_err(|source| TaskError::Read { path: file, source })?;
            let text = String::from_utf8_lossy(&text).trim().replace("\r\n", "\n");
            texts.entry(text).or_default().push(name);
        }
    }
    let texts = texts
        .iter()
        .map(|(text, names)| format!("\n{}\n{}:\n\n{text}\n", "-".repeat(80), names.join(", ")));
    Ok(format!("This program contains these crates:\n\n{list}{}", texts.collect::<String>()))
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Crate<'a> {
    name: &'a str,
    version: &'a str,
    /// The licence expression in the crate's manifest, such as `MIT OR Apache-2.0`.
    licence: &'a str,
}

impl<'a> Crate<'a> {
    /// Parses a line such as `log v0.4.0<tab>MIT`. Returns `None` for a crate of this workspace,
    /// whose line includes a path.
    fn of_line(line: &'a str) -> Option<Self> {
        let (package, licence) = line.trim_end_matches(" (*)").split_once('\t')?;
        let (name, version) = package.split_once(" v")?;
        (!version.contains(' ')).then_some(Self { name, version, licence })
    }
}

/// Where cargo keeps the source of crates: a folder for each registry.
fn sources() -> Result<Vec<PathBuf>, TaskError> {
    list(&cargo_home().join("registry/src"))
}

/// The files with licences in the folder of a crate.
fn files(folder: &Path) -> Result<Vec<PathBuf>, TaskError> {
    let mut files = list(folder)?;
    files.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
        path.is_file() && NAMES.iter().any(|start| name.starts_with(start))
    });
    files.sort();
    Ok(files)
}

fn list(folder: &Path) -> Result<Vec<PathBuf>, TaskError> {
    let entries = fs::read_dir(folder);
    let paths = entries.and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    paths.map_err(|source| TaskError::Read { path: folder.to_path_buf(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crates_of_the_workspace_are_left_out() {
        let log = Some(Crate { name: "log", version: "0.4.0", licence: "MIT" });
        assert_eq!(Crate::of_line("log v0.4.0\tMIT (*)"), log);
        assert_eq!(Crate::of_line("tripod v0.1.0 (/src/tripod)\tMIT"), None);
    }

    #[test]
    fn each_crate_is_listed_and_each_text_is_there_once() {
        let text = of_dependencies(&crate::workspace_root(), Platform::ALL[0]).unwrap();
        assert!(text.contains("\ntokio ") && !text.contains("\ntripod "), "{text}");
        assert_eq!(text.matches("Copyright (c) Tokio Contributors").count(), 1);
    }
}
