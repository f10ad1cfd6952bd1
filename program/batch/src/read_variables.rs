//! Finds the variables of this process that a command reads, so that a worker can refuse to run it
//! without them.
//!
//! It looks at the text of the command, and of the scripts and exported functions that the command
//! names. It cannot see what a compiled program reads.

use std::env;
use std::ffi::OsStr;
use std::path::Path;

use crate::log::identity::{can_be_used, texts_of};

/// The words of a shell that can come before an assignment.
const BEFORE_ASSIGNMENT: [&str; 13] = [
    "!", "declare", "do", "elif", "else", "env", "export", "if", "local", "readonly", "then",
    "until", "while",
];
/// The commands of a shell that set the variables which they name.
const SETTERS: [&str; 7] = ["for", "getopts", "mapfile", "read", "readarray", "select", "unset"];

/// The variables that have a value here, and that `command` reads before it sets them itself.
pub fn read_variables(command: &OsStr) -> Vec<String> {
    let text = String::from_utf8_lossy_owned(texts_of(command, Path::new("")).join(&b'\n'));
    let with_value = env::vars_os().filter(|(_, value)| !value.is_empty());
    let names = with_value.filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| can_be_used(name) && is_read_first(name, &text)).collect()
}

fn is_read_first(name: &str, text: &str) -> bool {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let statements = lines.flat_map(|line| line.split([';', '&', '|']));
    let first = statements
        .filter(|statement| statement.contains(name))
        .find(|statement| reads(statement, name) || sets(statement, name));
    first.is_some_and(|statement| reads(statement, name))
}

/// Whether `statement` has `$NAME`, `${NAME}` or `$((NAME))`, or asks the environment for the name
/// as in `os.environ["NAME"]`, `getenv("NAME")` and `printenv NAME`.
fn reads(statement: &str, name: &str) -> bool {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    statement.match_indices(name).any(|(start, _)| {
        let (before, after) = (&statement[..start], &statement[start + name.len()..]);
        let is_word = !before.ends_with(is_of_name) && !after.starts_with(is_of_name);
        let is_expanded = before.trim_end_matches(['{', '#', '!']).ends_with('$');
        let is_looked_up = before.contains("((") || before.to_lowercase().contains("env");
        let is_assigned = after.starts_with('=') && !after.starts_with("==");
        is_word && (is_expanded || (is_looked_up && !is_assigned))
    })
}

/// Whether `statement` has `NAME=value` before its command, or a command such as `read NAME`.
fn sets(statement: &str, name: &str) -> bool {
    // A function or a branch of `case` begins with a word that ends in a parenthesis.
    let words = statement.split_whitespace().map(|word| word.trim_start_matches(['(', '{']));
    let mut words =
        words.filter(|word| !word.is_empty() && (word.contains('=') || !word.ends_with(')')));
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some((assigned, _)) if assigned == name => return true,
            None if !BEFORE_ASSIGNMENT.contains(&word) && !word.starts_with('-') => {
                let mut named = words.take_while(|word| *word != "in");
                return SETTERS.contains(&word) && named.any(|word| word == name);
            }
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_is_read_by_a_shell_or_through_the_environment() {
        for text in [
            r#"ls "data/$SUB""#,
            "echo ${SUB:-all}",
            "echo $((SUB + 1))",
            "SUB=$SUB/more",
            "SUB=x echo $SUB",
            "echo $SUB; SUB=x",
            "make SUB=x; echo $SUB",
            "for it in SUB; do echo $SUB; done",
            "printenv SUB",
            "SUB = os.environ['SUB']",
            "print $ENV{SUB}",
        ] {
            assert!(is_read_first("SUB", text), "{text}");
        }
    }

    #[test]
    fn a_variable_that_is_set_first_or_only_mentioned_is_not_read() {
        for text in [
            "SUB=x; echo $SUB",
            "(export A=1 SUB=x && echo $SUB)",
            "env SUB=x ./script\necho $SUB",
            "f() { local -r SUB=x; echo $SUB; }",
            "for SUB in a b; do echo $SUB; done",
            "ls | while IFS= read -r A SUB; do echo $SUB; done",
            "grep SUB file",
            "echo $SUBJECT $MY_SUB",
            "# needs $SUB",
        ] {
            assert!(!is_read_first("SUB", text), "{text}");
        }
    }
}
