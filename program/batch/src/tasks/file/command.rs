//! Turns a command of the file into a script for the shell.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{OsStr, OsString};

use serde_json::Value;
use tripod_runner::command::SLOT;
use tripod_runner::marker::MARKER;
use tripod_runner::threads::THREADS;

use super::error::FieldError;
use super::reference::{self, ExpandError, ExpandedPart, Form, split_name};
use super::value::{self, Pairs, is_name};
use super::vars::{Scope, ValuePiece};
use crate::log::change::GATHERED;
use crate::log::identity::{can_be_used, used_variables};
use crate::template::{Outline, interpreter_of, quote};

/// Variables that a command does not inherit, because its shell or the run sets them.
pub(super) const NOT_INHERITED: [&str; 6] = ["_", "OLDPWD", "PWD", "SHLVL", SLOT, MARKER];

/// The field `command`.
#[derive(Debug, Default)]
pub(super) struct TaskCommand {
    /// The script, without the assignments of variables before it.
    text: String,
    /// The variables of the file and of the matrix that the script gets, and the commands that set
    /// them.
    vars: Pairs,
    assignments: String,
    /// Those of `vars` whose values are secret, and go through the environment. `--resume` compares
    /// them.
    pub(super) borrowed: Pairs,
    /// The words of a list, before their variables were replaced.
    written_list: Option<String>,
}

impl TaskCommand {
    /// A string is a shell program; a list is a program and its arguments.
    pub(super) fn read(value: &Value, scope: Scope<'_>) -> Result<Self, FieldError> {
        let text = match value {
            Value::Array(_) => of_words(&value::texts(value)?, scope)?,
            value => value::text(value)?,
        };
        if text.trim().is_empty() {
            return Err(FieldError::EmptyCommand);
        }
        let vars = scope.for_script(&text);
        let assignments = vars.iter().map(|(name, value)| assignment(name, value, scope)).collect();
        let borrowed =
            vars.iter().filter(|(name, _)| needs_passing(name, scope)).cloned().collect();
        let written_list = value.is_array().then(|| value.to_string());
        Ok(Self { text, vars, assignments, borrowed, written_list })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// The command as the file has it.
    pub(super) fn written(&self) -> &str {
        self.written_list.as_ref().unwrap_or(&self.text)
    }

    pub(super) fn is_list(&self) -> bool {
        self.written_list.is_some()
    }

    /// Whether the script is given this variable of the file or of the matrix.
    pub(super) fn sets(&self, name: &str) -> bool {
        self.vars.iter().any(|(own, _)| own == name)
    }

    pub(super) fn reads_parameters(&self) -> bool {
        let outline = Outline::of(self.text.as_bytes());
        outline.map_or_else(|_| self.text.contains(GATHERED), |outline| outline.reads_parameters)
    }

    /// The variables of the environment that the task uses, with their values. These are the
    /// variables that the script names as `$NAME`, `${NAME}` or `$((NAME + 1))`, and any that the
    /// `whole` script of the task uses in other ways, for example in a script file.
    pub(super) fn inherited(
        &self,
        whole: &OsStr,
    ) -> impl Iterator<Item = (OsString, OsString)> + use<> {
        let starts = self.text.split('$').skip(1).map(|rest| rest.trim_start_matches(['{', '#']));
        let sums = self.text.split("((").skip(1).filter_map(|rest| rest.split("))").next());
        let operands =
            sums.flat_map(|sum| sum.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
        let names = starts.map(|rest| split_name(rest).0).chain(operands);
        let is_own = |name: &str| self.sets(name);
        let names =
            names.filter(|name| is_name(name) && !NOT_INHERITED.contains(name) && !is_own(name));
        let named = names.filter_map(|name| Some((name.into(), env::var_os(name)?)));
        let mut others = used_variables(whole);
        others.retain(|(name, _)| !name.to_str().is_some_and(is_own));
        BTreeMap::from_iter(named.chain(others)).into_iter()
    }

    pub(super) fn has_placeholder_for_threads(&self) -> bool {
        self.text.replace("${threads}", "").contains("{threads}")
    }

    /// The program for `sh -c`, as a person would type it. It changes to `directory`, and runs
    /// `exports` and `options` before the command.
    pub(super) fn script(&self, directory: Option<&str>, exports: &str, options: &str) -> String {
        let mut script = String::new();
        if let Some(directory) = directory {
            // The prefix `./` keeps `cd` from parsing the directory as an option or searching
            // CDPATH.
            let here = if directory.starts_with('/') { "" } else { "./" };
            script += &format!("cd {} || exit; ", quoted(&format!("{here}{directory}")));
        }
        script + exports + &self.assignments + options + &self.text
    }
}

pub(super) fn export(name: &str, value: &str) -> String {
    format!("export {name}={}; ", quoted(value))
}

/// The command that gives a variable of `vars` to a script. The script is logged, so a value from
/// the environment appears only as a reference.
fn assignment(name: &str, value: &str, scope: Scope<'_>) -> String {
    let Some(pieces) = scope.borrowed(name) else { return export(name, value) };
    if !pieces.iter().all(|piece| is_still_there(piece, scope)) {
        // The task gives another value to a name, so the finished value comes through the
        // environment.
        return format!("export {name}=\"${{{name}?}}\"; ");
    }
    let parts =
        pieces.iter().map(|it| ExpandedPart { text: it.text.clone(), name: it.source.as_deref() });
    format!("export {name}={}; ", shell_word(&Vec::from_iter(parts), scope))
}

/// Whether a reference in the script gives the text of `piece`.
fn is_still_there(ValuePiece { text, source }: &ValuePiece, scope: Scope<'_>) -> bool {
    source.as_ref().is_none_or(|it| {
        scope.var(it).is_none() && scope.find(it, Form::Braced).as_ref() == Some(text)
    })
}

/// Whether the references in the [`assignment`] of a variable are not enough to give it its value,
/// or to notice a change.
fn needs_passing(name: &str, scope: Scope<'_>) -> bool {
    let is_enough = |piece: &ValuePiece| {
        is_still_there(piece, scope) && piece.source.as_deref().is_none_or(can_be_used)
    };
    scope.borrowed(name).is_some_and(|pieces| !pieces.iter().all(is_enough))
}

fn of_words(written: &[String], scope: Scope<'_>) -> Result<String, FieldError> {
    // The run sets `THREADS` at the start. Its value here is never used, since the word keeps the
    // reference.
    let of_run = |name: &str, form| (name == THREADS && form == Form::Braced).then(|| "1".into());
    let find = &mut |name: &str, form| Ok(scope.find(name, form).or_else(|| of_run(name, form)));
    let expanded: Vec<_> = written.iter().map(|word| reference::parts(word, find)).collect();
    let value = |(word, parts): (&String, &Result<Vec<ExpandedPart<'_>>, ExpandError>)| match parts
    {
        Ok(parts) => parts.iter().map(|part| part.text.as_str()).collect(),
        Err(_) => word.clone(),
    };
    let values: Vec<String> = written.iter().zip(&expanded).map(value).collect();
    let mut words = Vec::new();
    for (position, (word, parts)) in written.iter().zip(expanded).enumerate() {
        let marked =
            values[..position].iter().map(|it| (it.as_str(), false)).chain([(&**word, true)]);
        words.push(match word.contains("${").then(|| interpreter_of(marked)).flatten() {
            Some(interpreter) => program_text(word, interpreter, scope)?,
            None if word == GATHERED => format!("\"{GATHERED}\""),
            None => shell_word(&parts?, scope),
        });
    }
    Ok(words.join(" "))
}

/// Quotes a `word` that is program text for `interpreter`, without replacing its references. The
/// interpreter knows only the environment, so a reference to a variable of `vars` or of the matrix
/// is refused.
fn program_text(
    word: &str,
    interpreter: &'static str,
    scope: Scope<'_>,
) -> Result<String, FieldError> {
    let mut names = word.split("${").skip(1).map(split_name);
    if names.any(|(name, rest)| rest.starts_with('}') && scope.var(name).is_some()) {
        Err(FieldError::InProgramText(interpreter))
    } else {
        Ok(quoted(word))
    }
}

/// Joins `parts` into one quoted word. Variables of the environment stay references for the shell
/// to expand, because the script is logged and their values may be secret.
fn shell_word(parts: &[ExpandedPart<'_>], scope: Scope<'_>) -> String {
    let is_in_environment = |name: &&str| {
        (scope.var(name).is_none() || scope.borrowed(name).is_some())
            && !NOT_INHERITED.contains(name)
    };
    let mut word = String::new();
    let mut text = String::new();
    for part in parts {
        match part.name.filter(is_in_environment) {
            Some(name) if text.is_empty() => word += &format!("\"${{{name}}}\""),
            Some(name) => word += &format!("{}\"${{{name}}}\"", quoted(&std::mem::take(&mut text))),
            None => text += &part.text,
        }
    }
    if word.is_empty() || !text.is_empty() { word + &quoted(&text) } else { word }
}

fn quoted(word: &str) -> String {
    String::from_utf8_lossy(&quote(word.as_bytes())).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_in_arithmetic_is_named_without_a_dollar() {
        let command = |text: &str| TaskCommand { text: text.to_owned(), ..TaskCommand::default() };
        assert_eq!(command("echo $((1+PATH))").inherited("".as_ref()).count(), 1);
        assert_eq!(command("echo $((1)) PATH").inherited("".as_ref()).count(), 0);
    }
}
