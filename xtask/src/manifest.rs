//! Reads values from the manifests of the crates.

use std::path::Path;
use std::{fs, io};

use crate::error::TaskError;

/// The version of the workspace, which this crate shares.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) fn of_crate(root: &Path, name: &str) -> Result<toml::Table, TaskError> {
    let path = root.join("crates").join(name).join("Cargo.toml");
    let table = fs::read_to_string(&path).and_then(|text| text.parse().map_err(io::Error::other));
    table.map_err(|source| TaskError::Read { path, source })
}

/// The URL of the repository whose releases have the packages. `cargo binstall` reads the same
/// field.
pub(crate) fn repository(root: &Path) -> Result<Option<String>, TaskError> {
    let manifest = of_crate(root, "tripod-cli")?;
    Ok(manifest
        .get("package")
        .and_then(|package| package.get("repository")?.as_str())
        .map(str::to_owned))
}
