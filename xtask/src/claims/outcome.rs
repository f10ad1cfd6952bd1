//! Reads the output of a test run: which tests passed, which failed, and whether a failure is the
//! expected one.

use std::process::Output;

use super::file::Control;
use crate::ci::tail;
use crate::filters;

/// The exit codes of `timeout` for a command that ran out of time, and for a command that had to be
/// killed.
const OUT_OF_TIME: [i32; 2] = [124, 137];

/// The exit code and output of a command that runs tests.
#[derive(Debug)]
pub(super) struct TestRun {
    code: Option<i32>,
    text: String,
}

impl TestRun {
    pub(super) fn new(output: &Output) -> Self {
        let [out, error] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        Self { code: output.status.code(), text: format!("{error}\n{out}") }
    }

    /// The names of the tests for which the harness printed `result`, such as `ok` or `FAILED`.
    fn tests(&self, result: &str) -> impl Iterator<Item = &str> {
        self.text.lines().filter_map(move |line| {
            let (name, end) = line.strip_prefix("test ")?.split_once(" ... ")?;
            (end == result).then(|| name.trim_end_matches(" - should panic"))
        })
    }

    /// Checks that no test failed, and that for each prefix in `wanted` a test with that prefix
    /// passed. The error says why not.
    pub(super) fn check_passed<'a>(
        &self,
        wanted: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), String> {
        self.check_built()?;
        if let Some(failed) = self.tests("FAILED").next() {
            return Err(format!("{failed} fails"));
        }
        if self.code != Some(0) {
            return Err("the tests did not come to their end".to_owned());
        }
        for wanted in wanted {
            if !self.tests("ok").any(|name| name.starts_with(wanted)) {
                return Err(format!("no test {wanted} was run"));
            }
        }
        Ok(())
    }

    /// Checks that each of `filters` has selected a test.
    pub(super) fn check_selected(&self, filters: &[&str]) -> Result<(), String> {
        filters::check(filters, &self.text)
    }

    /// Checks that exactly one test ran, and that it caught the planted bug. The error says why
    /// not.
    ///
    /// The harness need not report a result, because undefined behaviour or a panic within a panic
    /// can abort the process.
    pub(super) fn check_caught(&self, control: &Control) -> Result<(), String> {
        let Control { caught_by, saying, .. } = control;
        self.check_built()?;
        if !self.text.lines().any(|line| line == "running 1 test") {
            return Err(format!("there is no test {caught_by}"));
        }
        if self.code == Some(0) {
            return Err(format!("{caught_by} passes"));
        }
        if !self.text.contains(saying) {
            return Err(format!("{caught_by} fails without saying `{saying}`"));
        }
        Ok(())
    }

    fn check_built(&self) -> Result<(), String> {
        if self.code.is_some_and(|code| OUT_OF_TIME.contains(&code)) {
            return Err("it takes too long".to_owned());
        }
        let is_built = self.text.lines().any(|line| line.starts_with("running "));
        if is_built { Ok(()) } else { Err("it does not compile".to_owned()) }
    }

    pub(super) fn tail(&self) -> String {
        tail(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::{ClaimsFile, EXAMPLE};

    fn run(code: i32, text: &str) -> TestRun {
        TestRun { code: Some(code), text: text.to_owned() }
    }

    #[track_caller]
    fn assert_caught(code: i32, text: &str, expected: Result<(), &str>) {
        let claims_file = ClaimsFile::parse(EXAMPLE).unwrap();
        let result = run(code, text).check_caught(&claims_file.claims["sums"].controls[0]);
        assert_eq!(
            result.as_ref().map_err(String::as_str),
            expected.as_ref().map_err(|text| *text)
        );
    }

    #[test]
    fn only_the_failure_that_was_wanted_is_a_catch() {
        let failed = "running 1 test\ntest sums::of_two ... FAILED\n  left: 0\n";
        assert_caught(101, failed, Ok(()));
        let passes = "running 1 test\ntest sums::of_two ... ok\n";
        assert_caught(0, passes, Err("sums::of_two passes"));
        let other = "running 1 test\ntest sums::of_two ... FAILED\n  left: 1\n";
        assert_caught(101, other, Err("sums::of_two fails without saying `left: 0`"));
        let compiler = "error[E0308]: mismatched types\n left: 0\nerror: could not compile `a`";
        assert_caught(101, compiler, Err("it does not compile"));
        assert_caught(0, "running 0 tests\n", Err("there is no test sums::of_two"));
        assert_caught(134, "running 1 test\ntest sums::of_two ... left: 0\n", Ok(()));
        assert_caught(124, failed, Err("it takes too long"));
    }

    #[test]
    fn a_check_that_ran_no_test_of_a_claim_does_not_hold() {
        let text =
            "running 2 tests\ntest sums::of_two ... ok\ntest sums::none - should panic ... ok\n";
        let check =
            |code, text, wanted: &[&str]| run(code, text).check_passed(wanted.iter().copied());
        assert_eq!(check(0, text, &["sums::", "sums::none"]), Ok(()));
        assert_eq!(check(0, text, &["products::"]).unwrap_err(), "no test products:: was run");
        assert!(check(134, text, &["sums::"]).unwrap_err().contains("their end"));
        let failed = text.replace("of_two ... ok", "of_two ... FAILED");
        assert_eq!(check(101, &failed, &["sums::"]).unwrap_err(), "sums::of_two fails");
    }
}
