//! Resolves references to variables: in `vars`, in an `env`, and in the fields of a task.
//!
//! Nothing is replaced in a script: the shell gets the variables and expands them, so that a value
//! never becomes code.

use std::collections::BTreeMap;
use std::env;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde_json::Value;

use super::command::NOT_INHERITED;
use super::reference::{self, DEPTH_MAX, ExpandError, ExpandedPart, Form};
use super::value::{Pairs, is_in_name};

/// The values of variables, by their names.
pub(super) type VariableValues = BTreeMap<String, String>;

/// The entries of `vars` that contain a value from the environment, each with its pieces. Such a
/// value may be secret.
pub(super) type Borrowed = BTreeMap<String, Vec<ValuePiece>>;

/// A piece of the value of a variable.
#[derive(Debug, Clone)]
pub(super) struct ValuePiece {
    pub(super) text: String,
    /// The variable of the environment that the text comes from, if any.
    pub(super) source: Option<String>,
}

/// The value of a variable in the environment of this process.
pub(super) fn inherited(name: &str) -> Option<String> {
    let value = env::var(name).ok();
    if name != "PWD" {
        return value;
    }
    // Only a shell keeps `PWD` up to date, so use the variable only if it names the working
    // directory.
    let id = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let is_here = |path: &String| id(path.as_ref()) == id(".".as_ref());
    value.filter(is_here).or_else(|| env::current_dir().ok()?.into_string().ok())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Vars,
    Env,
}

/// Expands the entries of `vars` and of an `env` on demand, since they may refer to each other.
pub(super) struct Resolver<'a> {
    vars: &'a VariableValues,
    env: &'a VariableValues,
    /// Looks up a name that is in neither table.
    outer: &'a dyn Fn(&str) -> Option<String>,
    done: BTreeMap<(Key, String), String>,
    /// The entries that are being expanded, outermost first.
    open: Vec<(Key, String)>,
    pub(super) borrowed: Borrowed,
}

impl<'a> Resolver<'a> {
    /// Creates a resolver. The values in `given` override the entries of `vars`, and are not
    /// expanded.
    pub(super) fn new(
        [vars, env]: [&'a VariableValues; 2],
        given: &[(String, String)],
        outer: &'a dyn Fn(&str) -> Option<String>,
    ) -> Self {
        let done = given.iter().map(|(name, value)| ((Key::Vars, name.clone()), value.clone()));
        Self { vars, env, outer, done: done.collect(), open: Vec::new(), borrowed: Borrowed::new() }
    }

    /// All entries of one table.
    pub(super) fn table(&mut self, key: Key) -> Result<VariableValues, ExpandError> {
        let names = self.written(key).keys();
        names.map(|name| Ok((name.clone(), self.entry(key, name)?))).collect()
    }

    pub(super) fn expand(&mut self, text: &str) -> Result<String, ExpandError> {
        reference::expand(text, &mut |name, form| self.find(name, form))
    }

    fn written(&self, key: Key) -> &'a VariableValues {
        match key {
            Key::Vars => self.vars,
            Key::Env => self.env,
        }
    }

    fn entry(&mut self, key: Key, name: &str) -> Result<String, ExpandError> {
        let entry = (key, name.to_owned());
        if let Some(value) = self.done.get(&entry) {
            return Ok(value.clone());
        } else if self.open.contains(&entry) {
            return Err(ExpandError::Cycle(entry.1));
        } else if self.open.len() == DEPTH_MAX {
            return Err(ExpandError::TooDeep);
        }
        self.open.push(entry.clone());
        let parts =
            reference::parts(&self.written(key)[name], &mut |name, form| self.find(name, form))?;
        self.open.pop();
        let value: String = parts.iter().map(|part| part.text.as_str()).collect();
        if key == Key::Vars {
            self.note_sources(name, parts);
        }
        self.done.insert(entry, value.clone());
        Ok(value)
    }

    /// Remembers which `parts` of the entry `name` of `vars` come from the environment, even
    /// through other entries.
    fn note_sources(&mut self, name: &str, parts: Vec<ExpandedPart<'_>>) {
        let pieces_of = |part: ExpandedPart<'_>| {
            let (var, source) = match part.name {
                Some(other) if other != name && self.vars.contains_key(other) => {
                    (Some(other), None)
                }
                source => (None, source.filter(|it| !NOT_INHERITED.contains(it))),
            };
            let own = || vec![ValuePiece { text: part.text, source: source.map(str::to_owned) }];
            var.and_then(|var| self.borrowed.get(var)).cloned().unwrap_or_else(own)
        };
        let pieces = Vec::from_iter(parts.into_iter().flat_map(pieces_of));
        if pieces.iter().any(|piece| piece.source.is_some()) {
            self.borrowed.insert(name.to_owned(), pieces);
        }
    }

    /// Looks up a reference. An entry that refers to itself gets the value from outside its table.
    /// In `env`, such a reference needs no braces, because `PATH = "bin:$PATH"` is never meant as
    /// plain text.
    fn find(&mut self, name: &str, form: Form) -> Result<Option<String>, ExpandError> {
        let from = self.open.last();
        let key = from.map(|from| from.0);
        let is_self = from.is_some_and(|from| from.1 == name);
        let outer = (self.outer)(name);
        let is_in_env = key == Some(Key::Env);
        if form == Form::Bare && !(is_self && is_in_env) {
            Ok(None)
        } else if self.vars.contains_key(name) && (is_in_env || !is_self) {
            self.entry(Key::Vars, name).map(Some)
        } else if is_self || (is_in_env && outer.is_some()) || !self.env.contains_key(name) {
            Ok(outer)
        } else {
            self.entry(Key::Env, name).map(Some)
        }
    }
}

/// The variables that one task sees. A name is looked up in the fields of this struct, in their
/// order, and then in the environment of this process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope<'a> {
    /// The task's values from the matrix.
    pub(super) combination: &'a [(String, String)],
    /// The other columns of the task's rows in sheets.
    pub(super) columns: &'a [(String, String)],
    pub(super) vars: &'a VariableValues,
    pub(super) borrowed: &'a Borrowed,
    pub(super) own_env: &'a [(String, String)],
    /// The variables of `env` and `dotenv` of the file.
    pub(super) env: &'a VariableValues,
}

impl Scope<'_> {
    /// The value of a variable of the matrix or of `vars`.
    pub(super) fn var(&self, name: &str) -> Option<String> {
        self.of_matrix(name).or_else(|| self.vars.get(name).cloned())
    }

    fn of_matrix(&self, name: &str) -> Option<String> {
        value_in(self.combination, name).or_else(|| value_in(self.columns, name))
    }

    /// The pieces of a variable of `vars`, if its value contains one from the environment.
    pub(super) fn borrowed(&self, name: &str) -> Option<&[ValuePiece]> {
        let pieces = self.borrowed.get(name)?;
        self.of_matrix(name).is_none().then_some(pieces)
    }

    pub(super) fn find(&self, name: &str, form: Form) -> Option<String> {
        let of_env = || value_in(self.own_env, name).or_else(|| self.env.get(name).cloned());
        (form == Form::Braced)
            .then(|| self.var(name).or_else(of_env).or_else(|| inherited(name)))?
    }

    /// Replaces the variables in all texts of `value`.
    pub(super) fn fill(&self, value: &Value) -> Result<Value, ExpandError> {
        match value {
            Value::String(text) => {
                reference::expand(text, &mut |name, form| Ok(self.find(name, form)))
                    .map(Value::from)
            }
            Value::Array(values) => values.iter().map(|value| self.fill(value)).collect(),
            Value::Object(table) => {
                table.iter().map(|(name, value)| Ok((name.clone(), self.fill(value)?))).collect()
            }
            other => Ok(other.clone()),
        }
    }

    /// Replaces the variables in the `env` of a task.
    pub(super) fn fill_env(&self, written: Pairs) -> Result<Pairs, ExpandError> {
        let none = VariableValues::new();
        let env = written.iter().cloned().collect();
        let outer = |name: &str| self.find(name, Form::Braced);
        let mut resolver = Resolver::new([&none, &env], &[], &outer);
        let fill = |(name, _): (String, _)| Ok((name.clone(), resolver.entry(Key::Env, &name)?));
        written.into_iter().map(fill).collect()
    }

    /// The variables to set in `script`: the values of the matrix, and the columns and `vars` that
    /// the script names. So a change to `vars` affects only the tasks that use it.
    pub(super) fn for_script(&self, script: &str) -> Pairs {
        let words = script.split(|letter| !is_in_name(letter));
        let names = words.chain(self.combination.iter().map(|(name, _)| name.as_str()));
        let found = names.filter_map(|name| self.var(name).map(|value| (name.to_owned(), value)));
        found.collect::<VariableValues>().into_iter().collect()
    }
}

fn value_in(pairs: &[(String, String)], name: &str) -> Option<String> {
    pairs.iter().find(|(own, _)| own == name).map(|(_, value)| value.clone())
}
