//! The variables of a file and of a matrix, and how `${name}` is replaced by their values.
//!
//! A `${name}` that names no variable stays as it is. Nothing is replaced in a script: the shell
//! gets the variables and expands them, so that a value never becomes code.

use std::collections::BTreeMap;

use serde_json::Value;

use super::suggest;
use super::value::{Pairs, is_in_name};

/// Replaces each `${...}` for whose contents `find` has a value. Values are not searched again.
pub(super) fn replace(text: &str, mut find: impl FnMut(&str) -> Option<String>) -> String {
    let (mut replaced, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        replaced += before;
        let found = after.split_once('}').and_then(|(name, rest)| Some((find(name)?, rest)));
        let (value, after) = found.unwrap_or_else(|| ("${".to_owned(), after));
        replaced += &value;
        rest = after;
    }
    replaced + rest
}

/// The variables of a file.
#[derive(Debug, Default)]
pub(super) struct Vars(BTreeMap<String, String>);

impl Vars {
    /// Resolves the variables that are `written` in the file, which may refer to each other. Those
    /// that are `given` on the command line take their place, and are taken literally.
    ///
    /// # Errors
    /// If a given one is not in the file, or one refers to itself.
    pub(super) fn resolve(written: Pairs, given: &[(String, String)]) -> Result<Self, String> {
        let mut open: BTreeMap<String, String> = written.into_iter().collect();
        if let Some((name, _)) = given.iter().find(|(name, _)| !open.contains_key(name)) {
            let remedy = match open.is_empty() {
                true => "give it a default in [vars]".to_owned(),
                false => suggest(name, open.keys().map(String::as_str)),
            };
            return Err(format!("there is no `{name}` for --var to set; {remedy}"));
        }
        let mut vars = Self(given.iter().cloned().collect());
        open.retain(|name, _| !vars.0.contains_key(name));
        while let Some(first) = open.keys().next() {
            let waits = |text: &str| open.keys().any(|name| text.contains(&format!("${{{name}}}")));
            let Some(name) = open.iter().find(|(_, text)| !waits(text)).map(|(name, _)| name)
            else {
                return Err(format!("`{first}` leads to a variable that refers to itself"));
            };
            let (name, value) = (name.clone(), replace(&open[name], |name| vars.get(name)));
            open.remove(&name);
            vars.0.insert(name, value);
        }
        Ok(vars)
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }
}

/// The variables that one task sees.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) vars: &'a Vars,
    /// Its values of the matrix, which hide variables of the same name.
    pub(super) combination: &'a [(String, String)],
}

impl Scope<'_> {
    fn get(&self, name: &str) -> Option<String> {
        let own = self.combination.iter().find(|(own, _)| own == name);
        own.map(|(_, value)| value.clone()).or_else(|| self.vars.get(name))
    }

    pub(super) fn fill_text(&self, text: &str) -> String {
        replace(text, |name| self.get(name))
    }

    /// Replaces the variables in all texts of `value`.
    pub(super) fn fill(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => self.fill_text(text).into(),
            Value::Array(values) => values.iter().map(|value| self.fill(value)).collect(),
            Value::Object(table) => {
                table.iter().map(|(name, value)| (name.clone(), self.fill(value))).collect()
            }
            other => other.clone(),
        }
    }

    /// The variables to give to `script`: the values of the matrix, and the others that it names.
    /// So a changed variable changes only the tasks that use it.
    pub(super) fn for_script(&self, script: &str) -> Pairs {
        let words = script.split(|letter| !is_in_name(letter));
        let names = words.chain(self.combination.iter().map(|(name, _)| name.as_str()));
        let found = names.filter_map(|name| self.get(name).map(|value| (name.to_owned(), value)));
        found.collect::<BTreeMap<_, _>>().into_iter().collect()
    }
}
