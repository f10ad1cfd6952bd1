//! Finds filters of tests that select nothing. Cargo accepts such a filter, and reports success.

/// The filters in a command that runs `cargo test`. Its options must have their values after `=`,
/// except `--skip`.
pub(crate) fn of_command(words: &[String]) -> Vec<&str> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let from_verb =
        words.iter().position(|word| *word == "test").map_or(&[][..], |at| &words[at..]);
    let is_filter = |pair: &&[&str]| pair[0] != "--skip" && !pair[1].starts_with('-');
    from_verb.windows(2).filter(is_filter).map(|pair| pair[1]).collect()
}

/// Checks the output of a command: each of `filters` has selected a test that ran. If the command
/// has started a test harness at all, some test has to have run.
///
/// # Errors
/// A sentence that names the filter.
pub(crate) fn check(filters: &[&str], output: &str) -> Result<(), String> {
    let results = output.lines().filter_map(|line| line.split_once("test ")?.1.split_once(" ... "));
    let ran: Vec<&str> = results
        .filter(|(_, result)| !result.starts_with("ignored"))
        .map(|(name, _)| name)
        .collect();
    match filters.iter().find(|filter| !ran.iter().any(|name| name.contains(**filter))) {
        Some(filter) => Err(format!("the filter `{filter}` selects no test")),
        None if ran.is_empty() && output.contains("test result: ") => Err("no test ran".to_owned()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_stand_before_or_after_the_two_dashes() {
        let filters = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            of_command(&words).join(" ")
        };
        assert_eq!(filters("cargo miri test --lib a:: -- b --skip c --ignored d"), "a:: b d");
        assert_eq!(filters("cargo test --locked"), "");
        assert_eq!(filters("cargo xtask models"), "");
    }

    #[test]
    fn each_filter_has_to_select_a_test_that_is_not_ignored() {
        let output =
            "test a::one ... ok\ntest b::two ... ignored, slow\n\ntest result: ok. 1 passed";
        assert_eq!(check(&["a::", "one"], output), Ok(()));
        for filter in ["b::", "c::"] {
            assert_eq!(
                check(&["a::", filter], output),
                Err(format!("the filter `{filter}` selects no test"))
            );
        }
    }

    #[test]
    fn a_script_that_starts_a_harness_has_to_run_a_test() {
        assert_eq!(check(&[], "all is well"), Ok(()));
        assert_eq!(
            check(&[], "running 0 tests\n\ntest result: ok. 0 passed"),
            Err("no test ran".to_owned())
        );
    }
}
