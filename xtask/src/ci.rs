//! `cargo xtask ci`: the steps that have to hold, up to the first that does not.
//!
//! The cheap steps come first. The tests spend much of their time waiting for commands and servers,
//! so the lints run beside them, at the lowest priority. Cargo allows that: it unlocks the build
//! folder before it runs tests.
//!
//! Every cargo step that resolves dependencies is `--locked`, so that a stale `Cargo.lock` fails
//! instead of being rewritten. The alias `xtask` has to be so as well: it resolves before the first
//! step does.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{env, fmt, thread};

use crate::error::TaskError;
use crate::skips::{self, Skips};

/// One step: its name and what it runs.
struct Step {
    name: &'static str,
    /// Cargo or a script, and its arguments, separated by blanks.
    command: &'static str,
}

const FIRST: [Step; 3] = [
    step("format", "cargo fmt --all -- --check"),
    step("tidy", "cargo xtask tidy"),
    step("build", "cargo test --workspace --all-features --locked --no-run"),
];

const TESTS: [Step; 3] = [
    step("test", "cargo test --workspace --all-features --locked"),
    step("real-programs", "xtask/verify/real_programs/compare.py --quick"),
    step("real-crates", "xtask/verify/real_crates/compare.py --quick"),
];

const BESIDE_TEST: [Step; 4] = [
    // It has a build folder of its own, so it does not keep `TESTS` from starting.
    step("web", "cargo xtask web --check"),
    step("clippy", "cargo clippy --workspace --all-targets --all-features --locked -- -D warnings"),
    // In the workspace, the program turns on features of the crates below the three parts. A user's
    // program does not.
    step(
        "parts-alone",
        "cargo clippy --package=tripod-scheduler --release --locked -- -D warnings",
    ),
    // The tests leave time on the processors, and the step `real-crates` then finds its programs
    // built.
    step("real-crates-build", "xtask/verify/real_crates/compare.py --quick --build-only"),
];

const fn step(name: &'static str, command: &'static str) -> Step {
    Step { name, command }
}

/// What the step runs, as one would type it.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.command)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    Foreground,
    /// At the lowest priority, and with output only after a failure, so that it does not mix with
    /// that of the tests.
    Background,
}

/// Runs all steps, and lists the skipped tests. The exit code is 1 if a step failed, or a skip is
/// forbidden.
///
/// # Errors
/// If a step could not be started, or the skips cannot be recorded.
pub(crate) fn run(root: &Path) -> Result<ExitCode, TaskError> {
    let start = Instant::now();
    let skips_file = build_folder(root).join("skips.txt");
    Skips::clear(&skips_file)
        .map_err(|source| TaskError::Write { path: skips_file.clone(), source })?;
    let failed = run_until_failure(|step, lane| {
        println!("==> {}: {step}", step.name);
        let step_start = Instant::now();
        let holds = perform(step, lane, root, &skips_file)?;
        let outcome = if holds { "ok" } else { "FAILED" };
        println!("<== {}: {outcome} in {}", step.name, Seconds(step_start.elapsed()));
        Ok(holds)
    })?;
    let skips =
        Skips::read(&skips_file).map_err(|source| TaskError::Read { path: skips_file, source })?;
    print!("{}", skips.list());
    let total = Seconds(start.elapsed());
    if let Some(step) = failed {
        println!("ci: FAILED at step `{}` ({step}), {total} in total", step.name);
        return Ok(ExitCode::FAILURE);
    }
    let unexpected = skips.unexpected.len();
    if unexpected > 0 && skips::are_forbidden() {
        println!("ci: FAILED with {unexpected} unexpected skips, {total} in total");
        return Ok(ExitCode::FAILURE);
    }
    let skipped = skips.expected.len() + unexpected;
    println!("ci: all steps hold, with {skipped} skips, {total} in total");
    Ok(ExitCode::SUCCESS)
}

/// Returns the first step for which `perform` answers false. No step starts after it.
fn run_until_failure(
    perform: impl Fn(&Step, Lane) -> Result<bool, TaskError> + Sync,
) -> Result<Option<&'static Step>, TaskError> {
    let failed = OnceLock::new();
    let run_in_order = |steps: &'static [Step], lane| {
        for step in steps.iter().take_while(|_| failed.get().is_none()) {
            if !perform(step, lane)? {
                failed.get_or_init(|| step);
            }
        }
        Ok(())
    };
    run_in_order(&FIRST, Lane::Foreground)?;
    thread::scope(|scope| {
        let beside = scope.spawn(|| run_in_order(&BESIDE_TEST, Lane::Background));
        run_in_order(&TESTS, Lane::Foreground).and(beside.join().expect("no step panics"))
    })?;
    Ok(failed.into_inner())
}

/// Runs a step, and returns whether it holds.
fn perform(step: &Step, lane: Lane, root: &Path, skips_file: &Path) -> Result<bool, TaskError> {
    let not_started = |source| TaskError::Start { command: step.to_string(), source };
    let words: Vec<&str> = step.command.split(' ').collect();
    let (program, arguments) = match words.as_slice() {
        // `cargo xtask` would wait for the lock on the build folder, only to start this program
        // again.
        ["cargo", "xtask", arguments @ ..] => (env::current_exe().map_err(not_started)?, arguments),
        ["cargo", arguments @ ..] => (cargo_program().into(), arguments),
        _ => (root.join(words[0]), &words[1..]),
    };
    let mut command = Command::new("nice");
    command.args(["-n", if lane == Lane::Background { "19" } else { "0" }]).arg(program);
    command.args(arguments).env(skips::VARIABLE, skips_file);
    command.current_dir(root).stdin(Stdio::null());
    if lane == Lane::Foreground {
        return Ok(command.status().map_err(not_started)?.success());
    }
    let output = command.output().map_err(not_started)?;
    if !output.status.success() {
        print!("{}", String::from_utf8_lossy(&[output.stderr, output.stdout].concat()));
    }
    Ok(output.status.success())
}

/// The cargo that runs us, so that a step never meets another toolchain than its caller.
pub(crate) fn cargo_program() -> String {
    env::var("CARGO").unwrap_or_else(|_| "cargo".into())
}

/// Where cargo builds the tree at `root`.
pub(crate) fn build_folder(root: &Path) -> PathBuf {
    root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// The last 40 lines of an output, for whoever has to find out why.
pub(crate) fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(40)..].join("\n")
}

/// A time as a person reads it, to a tenth of a second.
pub(crate) struct Seconds(pub(crate) Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.as_secs_f64();
        write!(f, "{seconds:.1} s")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    fn all_steps() -> impl Iterator<Item = &'static Step> {
        FIRST.iter().chain(&TESTS).chain(&BESIDE_TEST)
    }

    /// Runs the steps, of which the one called `failing` fails; returns those that ran, and the one
    /// that is reported.
    fn run_with(failing: &str) -> (Vec<&'static str>, Option<&'static str>) {
        let ran = Mutex::new(Vec::new());
        let failed = run_until_failure(|step, _| {
            ran.lock().unwrap().push(step.name);
            Ok(step.name != failing)
        });
        (ran.into_inner().unwrap(), failed.unwrap().map(|step| step.name))
    }

    #[test]
    fn a_failure_of_any_step_is_reported() {
        for step in all_steps() {
            assert_eq!(run_with(step.name).1, Some(step.name));
        }
    }

    #[test]
    fn no_step_starts_after_a_failure() {
        assert_eq!(run_with("build").0, ["format", "tidy", "build"]);
        assert!(!run_with("web").0.contains(&"clippy"));
    }

    #[test]
    fn all_steps_run_when_all_hold() {
        let (ran, failed) = run_with("none");
        assert_eq!((ran.len(), failed), (all_steps().count(), None));
    }

    #[test]
    fn the_steps_are_those_that_the_contributing_page_lists() {
        let page = include_str!("../../CONTRIBUTING.md");
        for step in all_steps() {
            assert!(page.contains(&format!("`{step}`")), "{step} is not listed");
        }
    }
}
