//! The keys of a task file that apply to all of its tasks.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, io};

use super::dotenv;
use super::file::{Field, Problem};
use super::value::{self, Pairs};
use super::vars::{Vars, replace};
use crate::text_file::{self, TextFileError};

pub(super) const KEYS: [&str; 4] = ["vars", "dotenv", "env", "stop_on_error"];

/// More than the system allows for the environment of a program.
const DOTENV_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Preamble {
    pub(super) vars: Vars,
    /// The variables of `dotenv` and `env`.
    pub(super) env: BTreeMap<String, String>,
    /// Whether a script ends at its first command that fails.
    pub(super) stops_on_error: bool,
}

impl Preamble {
    /// Interprets `fields`, which have the names of [`KEYS`], and reads the dotenv files. `given`
    /// are the variables of the command line.
    ///
    /// # Errors
    /// The first invalid field.
    pub(super) fn read(fields: &[Field], given: &[(String, String)]) -> Result<Self, Problem> {
        let [vars, dotenv, env, stop_on_error] = KEYS.map(|name| Key::find(name, fields));
        let written = vars.parse(value::variables)?;
        let vars = Vars::resolve(written, given).map_err(|text| vars.problem(text))?;
        let stops_on_error = stop_on_error.parse(value::switch)?;
        let mut preamble = Self { vars, stops_on_error, ..Self::default() };
        for path in dotenv.parse(value::texts)? {
            let path = replace(&path, |name| preamble.find(name));
            preamble.add_dotenv(&path).map_err(|text| dotenv.problem(text))?;
        }
        let fill = |(name, text): (String, String)| (name, replace(&text, |it| preamble.find(it)));
        let env: Pairs = env.parse(value::variables)?.into_iter().map(fill).collect();
        preamble.env.extend(env);
        Ok(preamble)
    }

    /// What `${name}` means in `dotenv` and `env`.
    fn find(&self, name: &str) -> Option<String> {
        self.vars.get(name).or_else(|| self.env.get(name).cloned()).or_else(|| inherited(name))
    }

    /// A missing file is no error: secrets are in a file on one machine, and in the environment on
    /// another.
    fn add_dotenv(&mut self, path: &str) -> Result<(), String> {
        match text_file::read(Path::new(path), DOTENV_BYTES_MAX) {
            Ok(text) => dotenv::read(&text, &mut self.env, inherited)
                .map_err(|Problem { line, text }| format!("{path}:{line}: {text}")),
            Err(TextFileError::Read(error)) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(format!("cannot read {path}: {}", error.or("name a readable file"))),
        }
    }
}

fn inherited(name: &str) -> Option<String> {
    value::is_name(name).then(|| env::var(name).ok()).flatten()
}

/// A key that the file may have.
struct Key<'a> {
    name: &'static str,
    field: Option<&'a Field>,
}

impl<'a> Key<'a> {
    fn find(name: &'static str, fields: &'a [Field]) -> Self {
        Self { name, field: fields.iter().find(|field| field.name == name) }
    }

    fn parse<T: Default>(
        &self,
        parse: fn(&serde_json::Value) -> Result<T, String>,
    ) -> Result<T, Problem> {
        let parsed = self.field.map_or_else(|| Ok(T::default()), |field| parse(&field.value));
        parsed.map_err(|text| self.problem(text))
    }

    fn problem(&self, text: String) -> Problem {
        let line = self.field.map_or(1, |field| field.line);
        Problem { line, text: format!("{}: {text}", self.name) }
    }
}
