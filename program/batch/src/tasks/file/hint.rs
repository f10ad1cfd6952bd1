//! Suggests the field or name that the user probably meant by an unknown one.

use super::error::FieldError;
use super::preamble;

/// Our fields, and their names in other task runners.
const SYNONYMS: [(&str, &[&str]); 11] = [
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
    ("temporary", &["intermediate", "temp"]),
    ("threads", &["cores", "cpu", "cpus"]),
];

/// The error for a field with an unknown `name`. `fields` are the fields that a task can have.
pub(super) fn unknown_field(name: &str, fields: &[&str]) -> FieldError {
    if preamble::KEYS.contains(&name) {
        return FieldError::ForWholeFile;
    }
    let remedy = match SYNONYMS.iter().find(|(_, others)| others.contains(&name)) {
        // Other task runners take a list of commands, but here a list means a program and its
        // arguments.
        Some(("command", _)) => {
            "write `command`, with several commands as lines of one text".into()
        }
        Some((ours, _)) => format!("write `{ours}`"),
        None => suggest(name, fields.iter().copied()),
    };
    FieldError::Unknown { remedy }
}

/// Suggests the entry of `names` that is most like `name`, or lists them all.
pub(super) fn suggest<'a>(name: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    const ALIKE: f64 = 0.7;
    const LISTED_MAX: usize = 30;
    let names: Vec<&str> = names.into_iter().collect();
    let alike = names.iter().map(|known| (strsim::jaro(name, known), known));
    let nearest = alike.filter(|(alike, _)| *alike > ALIKE).max_by(|(a, _), (b, _)| a.total_cmp(b));
    match nearest {
        Some((_, nearest)) => format!("did you mean `{nearest}`?"),
        None if names.len() > LISTED_MAX => format!("the file has {} others", names.len()),
        None => format!("there are: {}", names.join(", ")),
    }
}
