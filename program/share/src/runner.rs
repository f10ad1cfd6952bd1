//! Runners, such as `npx` and `uv run`: tools whose arguments name another program.
//!
//! That program is usually a build or a test. But runners also start applications: agents, their
//! servers, and shells. If an agent ran as one shared command, it would be paused or killed for the
//! memory of its builds, and those builds would not wait for each other.

use std::env;
use std::ffi::OsString;
use std::path::Path;

/// Coding agents and similar applications. They count as applications even if the project has them
/// among its dependencies.
const AGENTS: [&str; 10] = [
    "aider",
    "claude",
    "claude-code",
    "codex",
    "copilot",
    "gemini",
    "gemini-cli",
    "opencode",
    "opencode-ai",
    "openhands",
];
const SHELLS: [&str; 8] = ["bash", "dash", "fish", "ksh", "nu", "sh", "xonsh", "zsh"];
/// The usual options of runners that take the next word as their value.
const OPTIONS_WITH_VALUE: [&str; 20] = [
    "--cwd",
    "--directory",
    "--env-file",
    "--extra",
    "--filter",
    "--from",
    "--group",
    "--index",
    "--no-group",
    "--only-group",
    "--package",
    "--prefix",
    "--project",
    "--python",
    "--with",
    "--with-editable",
    "--with-requirements",
    "--workspace",
    "-p",
    "-w",
];

/// Where a runner finds its program.
#[derive(Debug, Clone, Copy)]
enum ProgramSource {
    /// In the environment or the scripts of the project.
    Project,
    /// In `node_modules`, or else outside the project.
    NodePackage,
    /// Always outside the project.
    Tool,
    /// The program is a script file, and the runner is the interpreter in its `#!` line.
    Script,
}

/// The program that a runner is asked to run.
#[derive(Debug)]
struct Target<'a> {
    source: ProgramSource,
    /// The program and its arguments; empty if there is none.
    words: &'a [String],
}

impl<'a> Target<'a> {
    /// `None` unless `words` call a runner.
    fn of(words: &'a [String]) -> Option<Self> {
        let (runner, arguments) = words.split_first()?;
        let arguments = skip_options(arguments);
        let verbs: Vec<&str> = arguments.iter().take(2).map(String::as_str).collect();
        let (source, verb_count) = match (name_of(runner), &verbs[..]) {
            ("npx" | "bunx", _) => (ProgramSource::NodePackage, 0),
            ("bun", ["x", ..]) => (ProgramSource::NodePackage, 1),
            ("bun" | "uv", ["run", ..]) => (ProgramSource::Project, 1),
            ("bun", [script, ..]) if script.starts_with('/') => (ProgramSource::Script, 0),
            ("uv", ["tool", "run"]) => (ProgramSource::Tool, 2),
            _ => return None,
        };
        Some(Self { source, words: skip_options(&arguments[verb_count..]) })
    }

    fn is_application(&self, directory: &Path) -> bool {
        // Without a program, npx opens a shell.
        let [program, arguments @ ..] = self.words else { return true };
        let package = without_version(program);
        let name = name_of(package);
        if SHELLS.contains(&name) {
            return arguments.iter().all(|word| word.starts_with('-'));
        }
        let is_in_project = match self.source {
            ProgramSource::Project => true,
            // `npx -c` runs a line of shell, as a script of the project does.
            ProgramSource::NodePackage => is_call(program) || has_node_package(directory, package),
            ProgramSource::Tool => false,
            // Package managers install programs as links to their scripts.
            ProgramSource::Script => {
                package.contains("/node_modules/.bin/") || !Path::new(program).is_symlink()
            }
        };
        !is_in_project || AGENTS.contains(&name)
    }
}

/// Whether `words` call a runner for an agent, an interactive shell, or a package that the project
/// does not have.
pub(super) fn starts_application(words: &[OsString]) -> bool {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    Target::of(&words)
        .is_some_and(|target| target.is_application(&env::current_dir().unwrap_or_default()))
}

fn skip_options(mut words: &[String]) -> &[String] {
    while let Some(option) = words.first().filter(|word| word.starts_with('-') && !is_call(word)) {
        let count = if OPTIONS_WITH_VALUE.contains(&option.as_str()) { 2 } else { 1 };
        words = words.get(count..).unwrap_or_default();
    }
    words
}

fn is_call(word: &str) -> bool {
    matches!(word.split('=').next(), Some("-c" | "--call"))
}

pub(super) fn name_of(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Removes the version from a package name: `@scope/name@1.2` becomes `@scope/name`.
fn without_version(package: &str) -> &str {
    package.rfind('@').filter(|at| *at > 0).map_or(package, |at| &package[..at])
}

fn has_node_package(directory: &Path, package: &str) -> bool {
    let mut folders = directory.ancestors().map(|folder| folder.join("node_modules"));
    folders
        .any(|folder| folder.join(".bin").join(package).exists() || folder.join(package).exists())
}
