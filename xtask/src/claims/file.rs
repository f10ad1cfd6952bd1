//! The format of `claims.toml`: the claims of the docs, the checks behind them, and the planted
//! bugs that the checks must catch.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The contents of `claims.toml`. Each claim refers to its check by name, so that many claims share
/// one build and one run.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClaimsFile {
    /// The command for `cargo xtask models`. In one build, it covers all checks that have the same
    /// environment variables as this command.
    pub(crate) models: Check,
    #[serde(rename = "check")]
    pub(crate) checks: BTreeMap<String, Check>,
    #[serde(rename = "claim")]
    pub(crate) claims: BTreeMap<String, Claim>,
}

/// A command that runs tests.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Check {
    /// The command line, without the names of tests and the arguments for the test harness.
    pub(crate) command: String,
    #[serde(default)]
    pub(crate) variables: BTreeMap<String, String>,
    /// Filters for the names of the tests to run. If the list is empty, only the tests of the
    /// claims are run.
    #[serde(default)]
    pub(crate) tests: Vec<String>,
    /// Settings that make the check more thorough. They apply unless `--short` is given.
    #[serde(default)]
    pub(crate) long: Long,
    /// A command that succeeds if the tool that the check needs is installed. A check with this
    /// field is skipped if the command fails, and always with `--short`.
    pub(crate) needs: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Long {
    #[serde(default)]
    pub(crate) variables: BTreeMap<String, String>,
}

/// A sentence of the docs that is checked.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Claim {
    /// The exact words of the claim in the file `place`. Line breaks may differ.
    pub(crate) says: String,
    pub(crate) place: String,
    /// A description of the limits within which the claim is checked.
    pub(crate) bounds: String,
    pub(crate) check: String,
    /// Prefixes of the names of the tests that support the claim.
    pub(crate) tests: Vec<String>,
    #[serde(rename = "control")]
    pub(crate) controls: Vec<Control>,
}

/// A bug that is planted in a copy of the source, where the check has to catch it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Control {
    /// A description of the bug.
    pub(crate) bug: String,
    pub(crate) file: String,
    /// The text that `plant` replaces. It must occur exactly once in `file`.
    pub(crate) find: String,
    pub(crate) plant: String,
    /// The full name of the test that must fail. The output of that test must contain `saying`.
    pub(crate) caught_by: String,
    pub(crate) saying: String,
}

impl ClaimsFile {
    pub(crate) const FILE: &str = "claims.toml";

    /// # Errors
    /// A message that says why `text` is invalid.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let claims_file: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        for (name, claim) in &claims_file.claims {
            if !claims_file.checks.contains_key(&claim.check) {
                return Err(format!("claim {name}: there is no check `{}`", claim.check));
            }
            if claim.tests.is_empty() || claim.controls.is_empty() {
                return Err(format!("claim {name}: it needs a test and a control"));
            }
            let models = &claims_file.models;
            let is_run = |test: &String| {
                models.tests.is_empty() || models.tests.iter().any(|part| test.contains(part))
            };
            let is_model = claims_file.checks[&claim.check].variables == models.variables;
            if let Some(test) = claim.tests.iter().find(|test| is_model && !is_run(test)) {
                return Err(format!("claim {name}: `models` does not run {test}"));
            }
        }
        Ok(claims_file)
    }
}

impl Control {
    /// Returns `text`, the contents of the file, with the bug planted.
    ///
    /// # Errors
    /// If `find` does not occur exactly once in `text`, or is equal to `plant`.
    pub(crate) fn plant_in(&self, text: &str) -> Result<String, String> {
        match text.matches(&self.find).count() {
            // After a rename of `Phase` to `WorkerPhase`, the bug would not compile.
            1 if begins_within_a_word(&self.find, text) => {
                Err("the text to replace begins within a word".to_owned())
            }
            1 if self.find != self.plant => Ok(text.replacen(&self.find, &self.plant, 1)),
            1 => Err("the bug is what stands there already".to_owned()),
            count => Err(format!("{} has the text to replace {count} times, not once", self.file)),
        }
    }
}

fn begins_within_a_word(part: &str, text: &str) -> bool {
    let is_of_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    part.starts_with(is_of_word)
        && text.split_once(part).is_some_and(|(before, _)| before.ends_with(is_of_word))
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) const EXAMPLE: &str = r#"
        [models]
        command = "cargo test --lib"
        [check.unit]
        command = "cargo test"
        [claim.sums]
        says = "sums are right"
        place = "README.md"
        bounds = "up to 3"
        check = "unit"
        tests = ["sums::"]
        [[claim.sums.control]]
        bug = "a difference"
        file = "src/lib.rs"
        find = "a + b"
        plant = "a - b"
        caught_by = "sums::of_two"
        saying = "left: 0"
    "#;

    #[test]
    fn a_claim_has_a_check_a_test_and_a_control() {
        let claims_file = ClaimsFile::parse(EXAMPLE).unwrap();
        assert_eq!(claims_file.claims["sums"].controls.len(), 1);
        for (from, to, problem) in [
            ("check = \"unit\"", "check = \"other\"", "no check `other`"),
            ("[\"sums::\"]", "[]", "needs a test"),
            ("test --lib\"", "test\"\ntests = [\"x\"]", "`models` does not run sums::"),
            ("bounds", "bonds", "unknown field `bonds`"),
            ("caught_by", "found_by", "unknown field `found_by`"),
        ] {
            let error = ClaimsFile::parse(&EXAMPLE.replace(from, to)).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn a_bug_is_planted_only_where_its_place_is_certain() {
        let claims_file = ClaimsFile::parse(EXAMPLE).unwrap();
        let control = &claims_file.claims["sums"].controls[0];
        assert_eq!(control.plant_in("{ a + b }").unwrap(), "{ a - b }");
        assert!(control.plant_in("{ b + a }").unwrap_err().contains("0 times"));
        assert!(control.plant_in("{ area + b }").unwrap_err().contains("within a word"));
        assert!(control.plant_in("a + b, a + b").unwrap_err().contains("2 times"));
    }
}
