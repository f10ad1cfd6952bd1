//! Each pre-release in `Cargo.lock` is pinned by a dependency of one of our crates.
//!
//! Users of the library get neither our lock file nor our dev-dependencies. For them, Cargo
//! replaces a pre-release that is not pinned with a later version, which may have another API.

use toml::{Table, Value};

use super::tree::Tree;
use super::{Finding, manifests};

const FILE: &str = "Cargo.lock";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let lock: Table = tree.text(FILE).and_then(|text| text.parse().ok()).unwrap_or_default();
    let workspace = manifests::workspace(tree);
    let members = manifests::members(tree);
    let packages = lock.get("package").and_then(Value::as_array).into_iter().flatten();
    packages
        .filter_map(foreign_pre_release)
        .filter(|(name, version)| {
            members
                .iter()
                .filter_map(|member| requirement(&member.manifest, &workspace, name))
                .all(|requirement| requirement.strip_prefix('=') != Some(version))
        })
        .map(|(name, version)| {
            Finding::new(
                FILE,
                format!("users may get a later version of the pre-release `{name}`"),
                format!(
                    "add `{name} = \"={version}\"` to the dependencies of the crate that needs it"
                ),
            )
        })
        .collect()
}

/// The name and version of a locked package, if it is a pre-release from outside the workspace.
fn foreign_pre_release(package: &Value) -> Option<(&str, &str)> {
    let name = package.get("name")?.as_str()?;
    let version = package.get("version")?.as_str()?.split('+').next()?;
    (package.get("source").is_some() && version.contains('-')).then_some((name, version))
}

fn requirement<'a>(manifest: &'a Table, workspace: &'a Table, name: &str) -> Option<&'a str> {
    let mut dependency = manifest.get("dependencies")?.get(name)?;
    if dependency.get("workspace").is_some() {
        dependency = workspace.get("dependencies")?.get(name)?;
    }
    dependency.get("version").unwrap_or(dependency).as_str()
}

#[cfg(test)]
mod tests {
    use super::super::assert_places;
    use super::*;

    #[test]
    fn a_pre_release_needs_a_pin_that_users_get() {
        for (version, dependencies, places) in [
            ("1.0.0-rc.1", "", &[FILE][..]),
            ("1.0.0-rc.1", "dependencies.b = '1.0.0-rc.1'", &[FILE]),
            ("1.0.0-rc.1", "dev-dependencies.b = '=1.0.0-rc.1'", &[FILE]),
            ("1.0.0-rc.1", "dependencies.b.version = '=1.0.0-rc.1'", &[]),
            ("1.0.0-rc.1", "dependencies.b.workspace = true", &[]),
            ("1.0.0+spec-1.1", "", &[]),
        ] {
            let lock = format!("[[package]]\nname = 'b'\nversion = '{version}'\nsource = 'x'");
            let manifest = format!("package.name = 'a'\n{dependencies}");
            let root = ("Cargo.toml", "workspace.dependencies.b = '=1.0.0-rc.1'");
            assert_places(
                check,
                &[root, (FILE, &lock), ("crates/a/Cargo.toml", &manifest)],
                places,
            );
        }
    }
}
