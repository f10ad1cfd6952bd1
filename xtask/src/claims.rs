//! `cargo xtask claims`: whether the checks behind the claims of the docs hold, and can fail.
//!
//! A check that never fails shows nothing. So before each is run on the source as it is, the bugs that
//! [`claims.toml`](ClaimsFile) names are planted one by one in a [copy](Scratch), and the check has to catch
//! every one by the test that is named there. Where the claims stand in the docs is for `tidy` to look.
//!
//! `cargo xtask models` runs only the models among the checks, on the source as it is.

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

/// After how many seconds a run counts as one that does not end.
const RUN_SECONDS_MAX: &str = "3600";

type Named<'a, T> = (&'a String, &'a T);

/// Runs the claims and the checks that the words name, or everything; false if a check fails, or misses a bug. A short
/// run plants one bug for each check that runs as a whole.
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

/// What `claims.toml` says.
///
/// # Errors
/// If it cannot be read, or has a mistake.
pub(crate) fn read(root: &Path) -> Result<ClaimsFile, TaskError> {
    let path = root.join(ClaimsFile::FILE);
    let text = fs::read_to_string(&path).map_err(|source| TaskError::Read { path, source })?;
    ClaimsFile::parse(&text).map_err(|problem| TaskError::Claims { problem })
}

/// Whether all models hold, each that a claim rests on included.
///
/// # Errors
/// If `claims.toml` cannot be read, or the command not be started.
pub(crate) fn models_hold(root: &Path) -> Result<bool, TaskError> {
    let ClaimsFile { models, checks, claims } = read(root)?;
    let is_model = |claim: &&Claim| checks[&claim.check].variables == models.variables;
    let wanted = claims.values().filter(is_model).flat_map(|claim| &claim.tests);
    let mut command = command(&models.command, root);
    command.envs(&models.variables).arg("--").args(&models.tests);
    let output = command.env("CARGO_TERM_COLOR", "never").output();
    let output = output.map_err(|source| TaskError::Start { command: models.command, source })?;
    let run = TestRun::new(&output);
    let problem = run.check_passed(wanted.map(String::as_str)).err();
    if let Some(problem) = &problem {
        println!("{}", explain(problem, &run));
    }
    Ok(problem.is_none())
}

/// One call of this task.
struct Session {
    scratch: Scratch,
    is_short: bool,
    /// By claim, what was wrong; empty if it holds.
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

    /// Plants the bugs of all claims first, so that what is built last is the source as it is. Unless the check is
    /// whole, only the tests of these claims are run.
    fn check(
        &mut self,
        (name, check): Named<'_, Check>,
        claims: &[Named<'_, Claim>],
        is_whole: bool,
    ) -> Result<(), TaskError> {
        let bugs = claims
            .iter()
            .flat_map(|(name, claim)| claim.controls.iter().map(move |bug| (name, bug)));
        // Each is a build of its own, and CI has to end.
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
        let result = run.check_passed(wanted()).map_err(|problem| explain(&problem, &run));
        let names: Vec<&str> = claims.iter().map(|(name, _)| name.as_str()).collect();
        self.note(&names, ["holds", "FAILS"], begun, name, result);
        for (name, claim) in claims {
            println!("{:18}{name}: {}", "", claim.bounds);
        }
        Ok(())
    }

    fn catch(&self, check: &Check, control: &Control) -> Result<Result<(), String>, TaskError> {
        let tests = ["--exact", "--include-ignored", &control.caught_by];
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
        // Its children end with it, which those of a killed cargo do not. A Ctrl-C does not reach it, so it has to
        // hear of our end, or it would go on in a copy that the next run changes.
        let limited =
            format!("setpriv --pdeathsig=TERM timeout --kill-after=10 {RUN_SECONDS_MAX} {line}");
        let mut command = command(&limited, &self.scratch.tree);
        command.envs(variables).arg("--").args(tests);
        if !is_short {
            command.envs(&long.variables).args(&long.arguments);
        }
        // A bug changes one file, so this counts even where all else is built only once.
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

    /// Says what is wrong, each problem once; true if nothing is.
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

/// A line as one types it, in `folder`, with the cargo that runs us.
fn command(line: &str, folder: &Path) -> Command {
    let own = cargo_program();
    let mut words = line.split_whitespace().map(|word| if word == "cargo" { &own } else { word });
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(folder).stdin(Stdio::null());
    command
}
