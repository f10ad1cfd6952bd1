//! `cargo xtask claims`: verifies that the checks behind the claims of the docs pass, and that they
//! are able to fail.
//!
//! A check that never fails proves nothing. So the bugs that [`claims.toml`](ClaimsFile) lists are
//! first planted, one at a time, in a [copy](Scratch) of the source. The test that is named for
//! each bug has to catch it. The check then runs on the unchanged source. `tidy` verifies that the
//! docs still contain the claims.
//!
//! `cargo xtask models` runs only the model checks, on the unchanged source.

mod file;
mod outcome;
mod scratch;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

pub(crate) use self::file::ClaimsFile;
#[cfg(test)]
pub(crate) use self::file::tests::EXAMPLE;
use self::file::{Check, Claim, Control};
use self::outcome::TestRun;
use self::scratch::Scratch;
use crate::ci::{Seconds, build_folder, cargo_program};
use crate::error::TaskError;

/// A test run that takes more seconds than this is treated as hung, and is killed.
const RUN_SECONDS_MAX: &str = "3600";

type Named<'a, T> = (&'a String, &'a T);

/// Runs the claims and checks that `words` names, or all of them if it names none. Returns false if
/// a check fails or misses a bug. With `--short`, a check that runs with all its claims gets only
/// one planted bug.
///
/// # Errors
/// If `claims.toml` cannot be read or has no such claim or check, or a check cannot be started.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<bool, TaskError> {
    let (is_short, names) = match words {
        ["--short", names @ ..] => (true, names),
        names => (false, names),
    };
    let claims_file = read(root)?;
    let is_known =
        |name: &str| claims_file.claims.contains_key(name) || claims_file.checks.contains_key(name);
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(TaskError::Claims { problem: format!("there is no claim or check `{name}`") });
    }
    let mut session = Session {
        scratch: Scratch::of(root, build_folder(root))?,
        is_short,
        problems: BTreeMap::new(),
    };
    for (name, check) in &claims_file.checks {
        let is_whole = names.is_empty() || names.contains(&name.as_str());
        let is_wanted = |(claim_name, claim): &Named<'_, Claim>| {
            claim.check == *name && (is_whole || names.contains(&claim_name.as_str()))
        };
        let claims: Vec<_> = claims_file.claims.iter().filter(is_wanted).collect();
        if !claims.is_empty() && session.is_possible(name, check) {
            session.check((name, check), &claims, is_whole)?;
        }
    }
    Ok(session.conclude())
}

/// Reads and parses `claims.toml`.
///
/// # Errors
/// If the file cannot be read or is invalid.
pub(crate) fn read(root: &Path) -> Result<ClaimsFile, TaskError> {
    let path = root.join(ClaimsFile::FILE);
    let text = fs::read_to_string(&path).map_err(|source| TaskError::Read { path, source })?;
    ClaimsFile::parse(&text).map_err(|problem| TaskError::Claims { problem })
}

/// Runs the model checks. Returns whether they all pass, and include every model that a claim
/// depends on.
///
/// # Errors
/// If `claims.toml` cannot be read, or the command cannot be started.
pub(crate) fn models_hold(root: &Path) -> Result<bool, TaskError> {
    let ClaimsFile { models, checks, claims } = read(root)?;
    let is_model = |claim: &&Claim| checks[&claim.check].variables == models.variables;
    let wanted = claims.values().filter(is_model).flat_map(|claim| &claim.tests);
    let mut command = command(&models.command, root);
    command.envs(&models.variables).arg("--").args(&models.tests);
    let output = command.env("CARGO_TERM_COLOR", "never").output();
    let output = output.map_err(|source| TaskError::Start { command: models.command, source })?;
    let run = TestRun::new(&output);
    let filters: Vec<&str> = models.tests.iter().map(String::as_str).collect();
    let problem =
        run.check_passed(wanted.map(String::as_str)).and(run.check_selected(&filters)).err();
    if let Some(problem) = &problem {
        println!("{}", explain(problem, &run));
    }
    Ok(problem.is_none())
}

/// The state of one run of `cargo xtask claims`.
struct Session {
    scratch: Scratch,
    is_short: bool,
    /// The problems that were found, by the name of the claim. The list is empty for a claim that
    /// holds.
    problems: BTreeMap<String, Vec<String>>,
}

impl Session {
    fn is_possible(&self, name: &str, check: &Check) -> bool {
        let Some(probe) = &check.needs else { return true };
        if self.is_short {
            return false;
        }
        let is_there = command(probe, &self.scratch.tree)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success());
        if !is_there {
            println!("skipped           {name}: `{probe}` fails");
        }
        is_there
    }

    /// Runs a check with each planted bug of `claims`, and then without bugs, so that the last
    /// build is of the unchanged source. Unless `is_whole` is set, only the tests of these claims
    /// are run.
    fn check(
        &mut self,
        (name, check): Named<'_, Check>,
        claims: &[Named<'_, Claim>],
        is_whole: bool,
    ) -> Result<(), TaskError> {
        let bugs = claims
            .iter()
            .flat_map(|(name, claim)| claim.controls.iter().map(move |bug| (name, bug)));
        // Each bug needs a separate build, which would make CI too slow.
        let bugs_max = if self.is_short && is_whole { 1 } else { usize::MAX };
        for (claim_name, control) in bugs.take(bugs_max) {
            let begun = Instant::now();
            let result = self.catch(check, control)?;
            let subject = format!("{claim_name}: {}", control.bug);
            self.note(&[claim_name], ["caught", "MISSED"], begun, &subject, result);
        }
        let begun = Instant::now();
        let wanted = || claims.iter().flat_map(|(_, claim)| &claim.tests).map(String::as_str);
        let all = check.tests.iter().map(String::as_str);
        let filters: Vec<&str> =
            if is_whole && !check.tests.is_empty() { all.collect() } else { wanted().collect() };
        let run = self.run_tests(check, &filters, self.is_short)?;
        let result = run.check_passed(wanted()).and(run.check_selected(&filters));
        let result = result.map_err(|problem| explain(&problem, &run));
        let names: Vec<&str> = claims.iter().map(|(name, _)| name.as_str()).collect();
        self.note(&names, ["holds", "FAILS"], begun, name, result);
        for (name, claim) in claims {
            println!("{:18}{name}: {}", "", claim.bounds);
        }
        Ok(())
    }

    fn catch(&self, check: &Check, control: &Control) -> Result<Result<(), String>, TaskError> {
        let tests = ["--exact", &control.caught_by];
        let run = self.scratch.with_bug(control, || self.run_tests(check, &tests, true))?;
        Ok(run.and_then(|run| run.check_caught(control).map_err(|problem| explain(&problem, &run))))
    }

    fn run_tests(
        &self,
        check: &Check,
        tests: &[&str],
        is_short: bool,
    ) -> Result<TestRun, TaskError> {
        let Check { command: line, variables, long, .. } = check;
        // `timeout` also ends the child processes, which a killed cargo does not. Ctrl-C does not
        // reach `timeout`, so `setpriv` signals it when this process ends. Otherwise the tests
        // would keep running in a copy that the next run changes.
        let limited =
            format!("setpriv --pdeathsig=TERM timeout --kill-after=10 {RUN_SECONDS_MAX} {line}");
        let mut command = command(&limited, &self.scratch.tree);
        command.envs(variables).args(["--", "--include-ignored"]).args(tests);
        if !is_short {
            command.envs(&long.variables);
        }
        // A bug changes only one file, so incremental builds pay off even where they are otherwise
        // turned off.
        command.env("CARGO_INCREMENTAL", "1").env("CARGO_TARGET_DIR", &self.scratch.build);
        command.env("CARGO_TERM_COLOR", "never").env("RUST_BACKTRACE", "0");
        let output = command.output();
        let output = output.map_err(|source| TaskError::Start { command: line.clone(), source })?;
        Ok(TestRun::new(&output))
    }

    fn note(
        &mut self,
        claims: &[&str],
        [good, bad]: [&str; 2],
        begun: Instant,
        subject: &str,
        result: Result<(), String>,
    ) {
        let (outcome, problem) = match result {
            Ok(()) => (good, None),
            Err(problem) => (bad, Some(problem)),
        };
        let why = problem.iter().flat_map(|problem| problem.lines().next());
        let why: String = why.map(|why| format!(": {why}")).collect();
        println!("{outcome:<7} {:>8}  {subject}{why}", Seconds(begun.elapsed()).to_string());
        for claim in claims {
            let problems = self.problems.entry((*claim).to_owned()).or_default();
            problems.extend(problem.as_ref().map(|problem| format!("{subject}: {problem}")));
        }
    }

    /// Prints each distinct problem once, and a summary. Returns true if all claims hold.
    fn conclude(self) -> bool {
        let mut problems: Vec<&String> = self.problems.values().flatten().collect();
        problems.sort();
        problems.dedup();
        problems.iter().for_each(|problem| println!("\n{problem}"));
        let all = self.problems.len();
        let holding = self.problems.values().filter(|problems| problems.is_empty()).count();
        println!("claims: {holding} of {all} hold");
        holding == all
    }
}

fn explain(problem: &str, run: &TestRun) -> String {
    format!("{problem}\n{}", run.tail())
}

/// Turns a command line into a command that runs in `folder`. The word `cargo` is replaced by the
/// cargo that started this program, unless rustup chooses another.
fn command(line: &str, folder: &Path) -> Command {
    let own = if line.contains("rustup run") { "cargo".to_owned() } else { cargo_program() };
    let mut words = line.split_whitespace().map(|word| if word == "cargo" { &own } else { word });
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(folder).stdin(Stdio::null());
    command
}
