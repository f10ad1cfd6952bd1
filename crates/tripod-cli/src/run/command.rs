//! Turns a command of the file into a script for the shell.

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;

use serde_json::Value;

use super::value::{self, Pairs, is_in_name, is_name};
use super::vars::Scope;
use crate::map::{interpreter_of, quote};
use crate::runner::command::SLOT;
use crate::runner::monitor::MARKER;

/// Variables that a command does not inherit: its shell or its run sets them.
const SET_ANEW: [&str; 6] = ["_", "OLDPWD", "PWD", "SHLVL", SLOT, MARKER];

/// The field `command`.
#[derive(Debug, Default)]
pub(super) struct Command {
    /// What the shell runs, once it has the variables.
    text: String,
    /// The variables of the file and of the matrix that it gets.
    vars: Pairs,
    stops_on_error: bool,
}

impl Command {
    /// A string is a shell program; a list is a program and its arguments.
    ///
    /// # Errors
    /// A phrase that says what to write instead.
    pub(super) fn read(
        value: &Value,
        scope: Scope<'_>,
        stops_on_error: bool,
    ) -> Result<Self, String> {
        let text = match value {
            Value::Array(_) => of_words(&value::texts(value)?, scope)?,
            value => value::text(value)?,
        };
        if text.trim().is_empty() {
            return Err(
                "it is empty; write for example \"make -j4\" or [\"make\", \"-j4\"]".to_owned()
            );
        }
        let stops_on_error = stops_on_error && !value.is_array();
        Ok(Self { vars: scope.for_script(&text), text, stops_on_error })
    }

    /// The variables of the environment that it names as `$NAME` or `${NAME}`.
    pub(super) fn inherited(&self) -> impl Iterator<Item = (OsString, OsString)> {
        let starts = self.text.split('$').skip(1).map(|rest| rest.trim_start_matches(['{', '#']));
        let names = starts.filter_map(|rest| rest.split(|letter| !is_in_name(letter)).next());
        let is_own = |name: &str| self.vars.iter().any(|(own, _)| own == name);
        let names = names.filter(|name| is_name(name) && !SET_ANEW.contains(name) && !is_own(name));
        let names: BTreeSet<_> = names.collect();
        names.into_iter().filter_map(|name| Some((name.into(), env::var_os(name)?)))
    }

    /// The program for `sh -c`, as a person would type it. It changes to `directory`, and runs
    /// `exports` before the command.
    pub(super) fn script(&self, directory: Option<&str>, exports: &str) -> String {
        let mut script = String::new();
        if let Some(directory) = directory {
            // A leading slash prevents `cd` from parsing it as an option or searching CDPATH.
            let here = if directory.starts_with('/') { "" } else { "./" };
            script += &format!("cd {} || exit; ", quoted(&format!("{here}{directory}")));
        }
        script += exports;
        script.extend(self.vars.iter().map(|(name, value)| export(name, value)));
        if self.stops_on_error {
            script += "set -e; ";
        }
        script + &self.text
    }
}

pub(super) fn export(name: &str, value: &str) -> String {
    format!("export {name}={}; ", quoted(value))
}

fn of_words(written: &[String], scope: Scope<'_>) -> Result<String, String> {
    let words: Vec<String> = written.iter().map(|word| scope.fill_text(word)).collect();
    let filled = words.iter().zip(written).map(|(word, written)| (word.as_str(), word != written));
    match interpreter_of(filled) {
        Some(interpreter) => Err(format!(
            "a variable is inside the program text of `{interpreter}`, which would run its value \
             as code; pass it as a further argument, or write the command as one text"
        )),
        None => Ok(words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ")),
    }
}

fn quoted(word: &str) -> String {
    String::from_utf8_lossy(&quote(word.as_bytes())).into_owned()
}
