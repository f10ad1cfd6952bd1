//! Makes the script of a task fail when one of its programs fails.
//!
//! `set -e` misses a failure inside a pipeline or a substitution. `pipefail` would also count the
//! writer in `cat big | grep -q x`, whose reader has left, and so turn that condition around. So
//! the script gets a check after each pipeline and at the start of each substitution. A check can
//! end the script, but never changes a status. Logs and messages show the script without them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use tripod_runner::command::Program;

use crate::template::{Outline, PartKind, ScriptPart, Shell, SyntaxError};

/// Defines the checks.
const CHECKS: &str = include_str!("script/checks.bash");

/// How a script is run.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ScriptRules {
    pub(crate) stops_on_error: bool,
    /// Whether a variable without a value is an error, as a column is that the sheet lacks.
    pub(crate) needs_variables: bool,
}

/// Why the failures of a script cannot all be noticed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScriptError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error(
        "only bash can tell whether a program inside a pipeline has failed; run the script with bash, or write stop_on_error = false"
    )]
    NeedsBash,
}

impl ScriptRules {
    pub(crate) fn program(self, shell: &Shell, script: &OsStr) -> Result<Program, ScriptError> {
        let text = script.as_bytes();
        let mut parts = if self.stops_on_error { Outline::of(text)?.parts } else { Vec::new() };
        parts.retain(|part| can_be_checked(part, text));
        let has_pipeline =
            || parts.iter().any(|it| !is_substitution(it) && it.kind != PartKind::Chain);
        let mut program = match shell.bash_for(text).filter(|_| !parts.is_empty()) {
            Some((bash, options)) => {
                let text = [(options + &in_one_line(CHECKS)).into(), with_checks(text, &parts)];
                let text = OsString::from_vec(text.concat());
                Program::Script { shell: bash, text, parameters: Vec::new() }
            }
            None if has_pipeline() => return Err(ScriptError::NeedsBash),
            None => shell.program(script.to_owned(), Vec::new()),
        };
        if let Program::Script { text, .. } = &mut program {
            *text = OsString::from_iter([self.options().as_ref(), text.as_os_str()]);
        }
        Ok(program)
    }

    fn options(self) -> &'static str {
        match (self.stops_on_error, self.needs_variables) {
            (true, true) => "set -eu; ",
            (true, false) => "set -e; ",
            (false, true) => "set -u; ",
            (false, false) => "",
        }
    }
}

fn is_substitution(part: &ScriptPart) -> bool {
    matches!(part.kind, PartKind::Substitution | PartKind::Input)
}

/// Whether a check leaves the meaning of the script as it is. A check would hide the statuses of
/// the commands before it, and `$(< file)` must have no other command.
fn can_be_checked(part: &ScriptPart, script: &[u8]) -> bool {
    let has = |text: &[u8], word: &str| memchr::memmem::find(text, word.as_bytes()).is_some();
    if is_substitution(part) {
        let commands = script[part.span.clone()].trim_ascii();
        let is_file = commands.starts_with(b"<") && !commands.contains(&b'|');
        return !(is_file || has(commands, "$?") || has(commands, "PIPESTATUS"));
    }
    let following = script[part.span.end..].split(|byte| b";\n".contains(byte));
    let mut following = following.map(<[u8]>::trim_ascii);
    let next = following.find(|command| !matches!(command, [] | [b'#', ..]));
    let status = if part.kind == PartKind::Chain { "$?" } else { "PIPESTATUS" };
    part.kind == PartKind::WritingLoop || !next.is_some_and(|command| has(command, status))
}

fn with_checks(script: &[u8], parts: &[ScriptPart]) -> Vec<u8> {
    // The checks are called through variables, which a function that goes to another shell by
    // `export -f` finds empty.
    let around = |ScriptPart { kind, span }: &ScriptPart| {
        let (before, after) = match kind {
            PartKind::Pipeline => ("{ ", r#"; eval "${__tripod_pipeline-(exit \$?)}"; }"#),
            PartKind::AskedPipeline => ("{ ", r#"; eval "${__tripod_asked-(exit \$?)}"; }"#),
            // As a command of its own, the status counts for `set -e`.
            PartKind::Chain => ("{ ", "; (exit $?); }"),
            // The status of a loop is that of its last command, which is often a mere condition.
            PartKind::WritingLoop => ("{ ", "; :; }"),
            PartKind::Substitution => (r#"eval "${__tripod_substitution-}"; "#, ""),
            PartKind::Input => (r#"eval "${__tripod_input-}"; "#, ""),
        };
        [(span.start, before), (span.end, after)]
    };
    // Of two parts that begin together, the outer one opens first.
    let mut insertions = Vec::from_iter(parts.iter().rev().flat_map(around));
    insertions.sort_by_key(|(position, _)| *position);
    let (mut checked, mut copied) = (Vec::new(), 0);
    for (position, text) in insertions {
        checked.extend([&script[copied..position], text.as_bytes()].concat());
        copied = position;
    }
    [&checked, &script[copied..]].concat()
}

/// Joins the lines of `commands`, so that the script after them keeps its line numbers.
fn in_one_line(commands: &str) -> String {
    let lines = commands.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
    lines.flat_map(|line| [line, " "]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output of a script that succeeds; `None` if it fails without any.
    #[track_caller]
    fn output_of(script: &str) -> Option<String> {
        let rules = ScriptRules { stops_on_error: true, needs_variables: true };
        let program = rules.program(&Shell::default(), script.as_ref()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let output = program.command().current_dir(&folder).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap().trim().replace('\n', " ");
        assert!(output.status.success() || !printed.contains("on"), "it went on: {script}");
        output.status.success().then_some(printed)
    }

    #[test]
    fn a_script_ends_at_a_program_that_fails() {
        for script in [
            "false",
            "false | cat",
            "false | true",
            "yes | false | cat",
            "false | cat && echo on",
            "true && false | cat",
            "false | cat || exit 1",
            "false | cat || { echo failed; exit 1; }",
            "die() { exit 1; }; false | cat || die",
            "if ! false | cat; then exit 1; fi",
            "x=$(false | cat) && true",
            "(false | cat) && true",
            "f() { false | cat; }; f && true",
            "f() { false | cat; }; f || true; f",
            "(false | cat; echo on)",
            "f() { false | cat; echo on; }; f",
            "for x in a; do false | cat; echo on; done | cat",
            "case a in a) false | cat;; esac",
            "x=$(false | cat)",
            "x=$(false; true)",
            "export x=$(false)",
            ": \"$(false | cat)\"",
            ": `false`",
            ": $(false | cat && true)",
            "f() { false; true; }; : $(f)",
            ": $(( $(false | wc -l) / 4 ))",
            "cat <(false)",
            "cat <(false) && true",
            "cat <(for x in a; do false; done)",
            "cat <(false | while read -r x; do :; done)",
            "false | cat || status=$?",
            "cat <<E\n$(false)\nE",
            "cat <<E | false | cat\nE",
            "echo $no_such_variable",
            "/bin/cp /dev/null /missing/ && true",
            "mkdir -p d && false &> out && true",
            "for x in a b; do false > out && true; done",
            "true > out && false | cat >> out && true",
        ] {
            assert_eq!(output_of(&format!("{script}\necho on")), None, "{script}");
        }
        assert_eq!(output_of("false | cat # last"), None);
    }

    /// The pause gives the check at the end of a substitution the time to stop the script.
    #[test]
    fn an_input_without_a_failure_lets_the_script_go_on() {
        for script in [
            "cat <(echo y)",
            "cat <(echo y | sort) <(true) | cat && :",
            "cat <(false || echo y)",
            "cat <(for x in y n; do [ $x = y ] && echo $x; done)",
            "cat <(seq 2 | while read -r x; do [ $x = 1 ] && echo y; done\n)",
            "if cmp <(echo a) <(echo a); then echo y; fi",
            "while read -r x; do echo $x; done < <(env echo y)",
            "head -1 <(yes)",
            "head -1 <(while :; do echo y; done)",
            "head -1 <(seq -f y%.0f 99999) | cut -c1",
        ] {
            let output = output_of(&format!("{script}\nsleep 0.1"));
            assert_eq!(output.as_deref(), Some("y"), "{script}");
        }
    }

    #[test]
    fn a_writer_whose_reader_has_left_is_no_failure() {
        for script in [
            "yes | head -1",
            "yes | cat | head -1 && :",
            "x=$(yes | head -1); echo $x",
            "echo \"$(yes | head -1)\"",
            "while :; do yes | cat; done | head -1",
            "f() { yes | head -1; }; f",
        ] {
            assert_eq!(output_of(script).as_deref(), Some("y"), "{script}");
        }
    }

    #[test]
    fn no_condition_or_status_changes_its_value() {
        for script in [
            "if yes | grep -q y; then echo y; fi",
            "if false | true; then echo y; fi",
            "yes | grep -q y && echo y",
            "false | false && echo n; echo y",
            "false > /dev/null && echo n; false 2> out && echo n; echo y",
            "grep x /dev/null > out && echo n; echo y",
            "false > out && echo n || echo y",
            "false && true > out && echo n; echo y",
            "for x in false true; do $x > out && break; done; echo y",
            "false > out && echo n; [ $? = 1 ] && echo y",
            "if false > out && echo n; then exit 0; else echo y; exit 0; fi",
            "f() { false > out && echo n; echo y; }; f || exit 1",
            "cat <<E > out && cat out\ny\nE",
            "false | true || echo n; echo y",
            "! yes | grep -q y || echo y",
            "f() { false | true; }; if f; then echo y; fi",
            "f() { true | false; }; f || echo y",
            "f() { : $(false); }; f && echo y",
            "[ $(false | wc -l) = 0 ] && echo y",
            "(echo y; false) | grep -q y || exit 1; echo y",
            "(echo y; false) | grep -Eq 'y|n' && echo y",
            "f() { cat <(false); }; if f; then echo y; fi",
            "x=$(false | cat) || true; echo y",
            "echo $(false || true) $([ -n '' ] && echo n) y",
            "for x in y n; do [ $x = y ] && echo $x; done | cat",
            "set +e; false | true; a=$?; true | false; [ $a$? = 01 ] && echo $(false) y",
            "false | true\n# note\n[ ${PIPESTATUS[0]} = 1 ] && echo y",
            "false || [ $(echo $?) = 1 ] && echo y",
            "echo y | { x=$(< /dev/stdin); echo $x; }",
            "f() { echo $(echo y) | cat; }; export -f f; bash -c f",
            "true | true\n[ $LINENO -le 2 ] && echo y",
        ] {
            assert_eq!(output_of(script).as_deref(), Some("y"), "{script}");
        }
    }

    #[test]
    fn another_shell_is_refused_only_for_a_pipeline() {
        let rules = ScriptRules { stops_on_error: true, needs_variables: false };
        let sh = Shell::parse("sh").unwrap();
        assert!(matches!(rules.program(&sh, "a | b".as_ref()), Err(ScriptError::NeedsBash)));
        assert!(rules.program(&sh, "a $(b); a | b || c".as_ref()).is_ok());
    }
}
