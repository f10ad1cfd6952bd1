//! What to say about a field that a task cannot have.

use super::{preamble, suggest};

/// Our fields, and their names in other task runners.
const OF_OTHERS: [(&str, &[&str]); 9] = [
    (
        "after",
        &[
            "deps",
            "depends",
            "depends_on",
            "depends-on",
            "dependsOn",
            "dependencies",
            "needs",
            "requires",
        ],
    ),
    ("command", &["cmd", "cmds", "commands", "run", "script"]),
    ("description", &["desc", "doc", "help", "summary"]),
    ("directory", &["cwd", "dir", "workdir", "working_dir", "working-directory"]),
    ("env", &["environment"]),
    ("inputs", &["file_dep", "files", "source", "sources", "src", "srcs"]),
    ("may_fail", &["allow_failure", "continue-on-error", "ignore_error", "ignore_errors"]),
    ("outputs", &["generates", "outs", "target", "targets"]),
    ("service", &["background", "daemon", "persistent"]),
];

/// `fields` are those that a task can have.
pub(crate) fn unknown_field(name: &str, fields: &[&str]) -> String {
    if preamble::KEYS.contains(&name) {
        return "it is for the whole file; move it above the first task".to_owned();
    }
    let remedy = match OF_OTHERS.iter().find(|(_, others)| others.contains(&name)) {
        // A list would be taken for a program and its arguments.
        Some(("command", _)) => {
            "write `command`, with several commands as lines of one text".into()
        }
        Some((ours, _)) => format!("write `{ours}`"),
        None => suggest(name, fields.iter().copied()),
    };
    format!("unknown field; {remedy}")
}
