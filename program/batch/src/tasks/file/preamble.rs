//! The keys of a task file that apply to all of its tasks.

use std::io;
use std::path::Path;

use tripod_text::text_file::{self, TextFileError};

use super::error::{FieldError, Problem};
use super::hint::suggest;
use super::syntax::Field;
use super::vars::{self, Borrowed, Resolver, Scope, VariableValues, inherited};
use super::{dotenv, value};

pub(super) const KEYS: [&str; 4] = ["vars", "dotenv", "env", "stop_on_error"];

/// A larger dotenv file is an error. This size is more than the system allows for the environment
/// of a program.
const DOTENV_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Preamble {
    pub(super) vars: VariableValues,
    borrowed: Borrowed,
    /// The variables of `dotenv` and `env`.
    pub(super) env: VariableValues,
    pub(super) dotenv_files: Vec<String>,
    /// Whether a script ends at its first command that fails, if the file says so.
    pub(super) stops_on_error: Option<bool>,
}

impl Preamble {
    /// Interprets `fields`, which have the names of [`KEYS`], and reads the dotenv files. `given`
    /// are the variables of the command line.
    ///
    /// # Errors
    /// The first invalid field.
    pub(super) fn read(fields: &[Field], given: &[(String, String)]) -> Result<Self, Problem> {
        let [vars, dotenv, env, stop_on_error] = KEYS.map(|name| FileKey::find(name, fields));
        let written_vars: VariableValues = vars.parse(value::variables)?.into_iter().collect();
        let written_env: VariableValues = env.parse(value::variables)?.into_iter().collect();
        check_given(given, &written_vars).map_err(|error| vars.problem(error))?;
        let written = [&written_vars, &written_env];
        let mut loaded = VariableValues::new();
        let mut dotenv_files = Vec::new();
        for path in dotenv.parse(value::texts)? {
            let outer = |name: &str| loaded.get(name).cloned().or_else(|| inherited(name));
            let path = Resolver::new(written, given, &outer).expand(&path);
            let path = path.map_err(|error| dotenv.problem(error))?;
            add_dotenv(&path, &mut loaded).map_err(|error| dotenv.problem(error))?;
            dotenv_files.push(path);
        }
        let outer = |name: &str| loaded.get(name).cloned().or_else(|| inherited(name));
        let mut resolver = Resolver::new(written, given, &outer);
        let vars = resolver.table(vars::Key::Vars).map_err(|error| vars.problem(error))?;
        let mut env = resolver.table(vars::Key::Env).map_err(|error| env.problem(error))?;
        let borrowed = resolver.borrowed;
        loaded.append(&mut env);
        let stops_on_error = stop_on_error.parse(|value| value::switch(value).map(Some))?;
        Ok(Self { vars, borrowed, env: loaded, dotenv_files, stops_on_error })
    }

    /// The variables that all tasks see.
    pub(super) fn scope(&self) -> Scope<'_> {
        Scope {
            combination: &[],
            columns: &[],
            vars: &self.vars,
            borrowed: &self.borrowed,
            own_env: &[],
            env: &self.env,
        }
    }
}

fn check_given(given: &[(String, String)], vars: &VariableValues) -> Result<(), FieldError> {
    let Some((name, _)) = given.iter().find(|(name, _)| !vars.contains_key(name)) else {
        return Ok(());
    };
    let remedy = if vars.is_empty() {
        "give it a default in [vars]".to_owned()
    } else {
        suggest(name, vars.keys().map(String::as_str))
    };
    Err(FieldError::UnknownVariable { name: name.clone(), remedy })
}

/// Adds the variables of the dotenv file at `path`. A missing file is not an error, because secrets
/// may be in a file on one machine and in the environment on another.
fn add_dotenv(path: &str, variables: &mut VariableValues) -> Result<(), FieldError> {
    match text_file::read(Path::new(path), DOTENV_BYTES_MAX) {
        Ok(text) => dotenv::read(&text, variables, inherited)
            .map_err(|problem| FieldError::Dotenv { path: path.to_owned(), problem }),
        Err(TextFileError::Read(error)) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(FieldError::Unreadable { path: path.to_owned(), error }),
    }
}

/// A key that the file may have.
struct FileKey<'a> {
    name: &'static str,
    field: Option<&'a Field>,
}

impl<'a> FileKey<'a> {
    fn find(name: &'static str, fields: &'a [Field]) -> Self {
        Self { name, field: fields.iter().find(|field| field.name == name) }
    }

    fn parse<T: Default>(
        &self,
        parse: fn(&serde_json::Value) -> Result<T, FieldError>,
    ) -> Result<T, Problem> {
        let parsed = self.field.map_or_else(|| Ok(T::default()), |field| parse(&field.value));
        parsed.map_err(|error| self.problem(error))
    }

    fn problem(&self, error: impl Into<FieldError>) -> Problem {
        let line = self.field.map_or(1, |field| field.line);
        Problem { line, text: format!("{}: {}", self.name, error.into()) }
    }
}
