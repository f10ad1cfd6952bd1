//! Which crate may use which. The rules stand only here, in [`RULES`].
//!
//! Development dependencies obey the same rules, so that the tests of a part never need the facade.

use toml::{Table, Value};

use super::Finding;
use super::manifests::{member_folder, members, workspace};
use super::tree::Tree;

/// The crates of the library that the facade joins, from the bottom up.
const PARTS: [&str; 4] = [
    "crates/tripod-metrics",
    "crates/tripod-memory",
    "crates/tripod-scheduler",
    "crates/tripod-queue",
];
const FACADE: &str = "crates/tripod";
const BINARY: &str = "crates/tripod-cli";
const WITHOUT_RUNTIME: [&str; 2] = ["program/machine", "program/share"];

/// A rule in words, and whether a crate breaks it by using another. Each crate is given by its
/// folder; a package from outside is given by its name.
type Rule = (&'static str, fn(&str, &str) -> bool);

const RULES: [Rule; 5] = [
    ("`support/` uses only `support/`", |user, used| is_support(user) && is_above_support(used)),
    ("only the binary and `program/` use `program/`", |user, used| {
        is_program(used) && !is_program(user)
    }),
    (
        "metrics, memory, scheduler, queue and facade each use only those before them",
        |user, used| {
            let rank = |folder| PARTS.iter().chain([&FACADE]).position(|it| *it == folder);
            rank(user).zip(rank(used)).is_some_and(|(user, used)| used > user)
        },
    ),
    ("`machine` and `share` start no async runtime, so they use no library", |user, used| {
        WITHOUT_RUNTIME.contains(&user)
            && !WITHOUT_RUNTIME.contains(&used)
            && (is_above_support(used) || used == "tokio")
    }),
    ("the dashboard runs in a browser, so it shares only `support/` and the API", |user, used| {
        used == "dashboard"
            || (user == "dashboard" && is_above_support(used) && used != "crates/tripod-api")
    }),
];

fn is_support(folder: &str) -> bool {
    folder.starts_with("support/")
}

fn is_program(folder: &str) -> bool {
    folder.starts_with("program/") || folder == BINARY
}

fn is_above_support(folder: &str) -> bool {
    folder.starts_with("crates/") || is_program(folder)
}

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let workspace = workspace(tree);
    let members = members(tree);
    let folder_of = |name: &str| {
        members.iter().find(|it| it.name == name).and_then(|it| member_folder(&it.path))
    };
    let mut findings = Vec::new();
    for member in &members {
        let user = member_folder(&member.path).unwrap_or_default();
        for name in dependencies(&member.manifest, &workspace) {
            let used = folder_of(&name).unwrap_or(&name);
            if let Some((rule, _)) = RULES.iter().find(|(_, is_broken)| is_broken(user, used)) {
                let problem = format!("`{}` depends on `{name}`, but {rule}", member.name);
                let remedy = "remove the dependency, or move the code that needs it";
                findings.push(Finding::new(&member.path, problem, remedy));
            }
        }
    }
    findings
}

/// Names of all packages that a manifest depends on, in any section and for any target.
fn dependencies(manifest: &Table, workspace: &Table) -> Vec<String> {
    let targets = manifest.get("target").and_then(Value::as_table);
    let targets = targets.into_iter().flat_map(Table::values);
    let scopes = targets.filter_map(Value::as_table).chain([manifest]);
    let mut names: Vec<String> = scopes
        .flat_map(|scope| {
            ["dependencies", "build-dependencies", "dev-dependencies"]
                .into_iter()
                .filter_map(|section| scope.get(section)?.as_table())
        })
        .flatten()
        .map(|(key, dependency)| package_name(key, dependency, workspace))
        .collect();
    names.sort();
    names.dedup();
    names
}

/// The package behind a key: a dependency can be renamed here or in the workspace.
fn package_name(key: &str, dependency: &Value, workspace: &Table) -> String {
    let inherited = || workspace.get("dependencies")?.get(key)?.get("package");
    let package = dependency.get("package").or_else(inherited);
    package.and_then(Value::as_str).unwrap_or(key).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the crate in the folder `user` may have these `dependencies`.
    fn is_allowed(user: &str, dependencies: &str) -> bool {
        let root = "[workspace.dependencies]\nlines = { package = \"queue\", path = \"q\" }";
        let others = [FACADE, BINARY, "crates/tripod-api", "program/runner", "support/os"];
        let folders = [&PARTS[..], &WITHOUT_RUNTIME, &others, &["dashboard"]].concat();
        let manifest = |folder: &&str| {
            let name = folder.rsplit(['/', '-']).next().unwrap();
            let own = if *folder == user { dependencies } else { "" };
            (format!("{folder}/Cargo.toml"), format!("[package]\nname = \"{name}\"\n{own}"))
        };
        let manifests = Vec::from_iter(folders.iter().map(manifest));
        let mut files = vec![("Cargo.toml", root)];
        files.extend(manifests.iter().map(|(path, text)| (path.as_str(), text.as_str())));
        check(&Tree::of(&files)).is_empty()
    }

    #[test]
    fn each_rule_allows_and_forbids() {
        for (user, allowed, forbidden) in [
            ("support/os", "serde", "api"),
            (BINARY, "runner", "dashboard"),
            (FACADE, "queue", "runner"),
            ("crates/tripod-api", "os", "cli"),
            ("crates/tripod-memory", "metrics", "scheduler"),
            ("crates/tripod-queue", "queue", "tripod"),
            ("program/share", "machine", "runner"),
            ("program/machine", "os", "tokio"),
            ("program/machine", "serde", "metrics"),
            ("dashboard", "api", "metrics"),
        ] {
            let may_use = |name| is_allowed(user, &format!("[dependencies]\n{name} = \"1\""));
            assert!(may_use(allowed), "{user} may use {allowed}");
            assert!(!may_use(forbidden), "{user} must not use {forbidden}");
        }
    }

    #[test]
    fn a_dependency_is_found_in_every_section_and_under_another_name() {
        for dependencies in [
            "[build-dependencies]\nqueue.workspace = true",
            "[dev-dependencies]\nqueue.workspace = true",
            "[target.'cfg(unix)'.dependencies]\nqueue.workspace = true",
            "[target.'cfg(unix)'.dev-dependencies]\nqueue.workspace = true",
            "[dependencies.tripod]\nworkspace = true",
            "[dependencies]\nfacade = { package = \"tripod\", path = \"..\" }",
            "[dependencies]\nlines.workspace = true",
        ] {
            assert!(!is_allowed("crates/tripod-memory", dependencies), "{dependencies}");
        }
    }
}
