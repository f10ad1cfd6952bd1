//! Decides whether two runs do the same work, so that one may use the results of the other.
//!
//! The work consists of the template, the options that change a result, and the variables that a
//! command uses. Each struct of options has a method `identify` that names all its fields. A new
//! option therefore does not compile until its author has decided whether it changes the result.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::env;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::named_files::{from_here, paths_in, substitution_in};
use environment::HashedEnvironment;
pub(crate) use environment::{can_be_used, read_script, texts_of, used_variables};

mod environment;

/// The work of this run, apart from its arguments.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    /// The words of the template.
    pub command: Vec<OsString>,
    /// The variables that the user has declared as used.
    pub passed_variables: Vec<OsString>,
    /// The variables whose change the user has declared as harmless.
    pub ignored_variables: Vec<String>,
    /// The files and directories whose changes the user has declared as harmless.
    pub ignored_files: Vec<PathBuf>,
    /// The directory that the paths in the template are relative to.
    pub directory: PathBuf,
    /// The directory of `--log`.
    pub named_log: Option<PathBuf>,
    options: Options,
}

type Options = BTreeMap<String, BTreeSet<String>>;

/// The parts of an [`Identity`] that a `run` event stores, besides the template.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Context {
    options: Options,
    /// The directory of `--log`, relative to the working directory if it is below that.
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<String>,
    #[serde(flatten)]
    environment: HashedEnvironment,
}

/// Why a saved result belongs to different work, and cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    Option {
        name: String,
        then: BTreeSet<String>,
        now: BTreeSet<String>,
    },
    Directory(PathBuf),
    Variable(String),
    /// A process substitution, which has the same name whatever its contents are.
    Pipe(PathBuf),
}

/// The differences between an earlier `run` event and the present run.
#[derive(Debug, Default)]
pub struct Changes {
    /// A difference that affects all commands.
    pub(crate) for_all: Option<Difference>,
    /// The changed variables, whether or not a command uses them.
    pub variables: Vec<String>,
}

impl Identity {
    /// Adds an option that changes the result. An option without values counts as not given.
    pub fn add(&mut self, option: &str, values: impl IntoIterator<Item: AsRef<OsStr>>) {
        for value in values {
            let value = value.as_ref().to_string_lossy().into_owned();
            self.options.entry(option.to_owned()).or_default().insert(value);
        }
    }

    /// Like [`add`](Self::add), for paths: `out`, `./out` and `out/` are the same.
    pub fn add_paths(&mut self, option: &str, paths: impl IntoIterator<Item: AsRef<Path>>) {
        self.add(option, paths.into_iter().map(|path| from_here(path.as_ref())));
    }

    /// The words of the template, as paths.
    pub(crate) fn paths(&self) -> HashSet<PathBuf> {
        let words = self.command.iter().map(|word| self.directory.join(word));
        words.chain(paths_in(&self.command.join(OsStr::new(" ")), &self.directory)).collect()
    }

    pub fn context(&self) -> Context {
        Context {
            options: self.options.clone(),
            log: self.named_log.as_deref().map(from_here),
            environment: HashedEnvironment::now(&self.passed_variables),
        }
    }

    /// Compares this run with an earlier run of the same template, which had the context `then` and
    /// the working `directory`.
    pub(crate) fn changes_since(&self, then: &Context, directory: Option<&Path>) -> Changes {
        let mut variables = then.environment.changed(&self.passed_variables);
        variables.retain(|name| !self.ignored_variables.contains(name));
        let variable = || {
            let is_passed = |name: &&String| self.passed_variables.iter().any(|it| it == &***name);
            let template = self.command.join(OsStr::new(" "));
            let used = environment::first_used(&variables, &template, &self.directory);
            variables.iter().find(is_passed).or(used).cloned().map(Difference::Variable)
        };
        let for_all = self
            .other_option(then)
            .or_else(|| self.other_directory(directory?, then))
            .or_else(variable);
        Changes { for_all, variables }
    }

    fn other_option(&self, then: &Context) -> Option<Difference> {
        let mut names = then.options.keys().chain(self.options.keys());
        let name = names.find(|name| then.options.get(*name) != self.options.get(*name))?;
        Some(Difference::Option {
            name: name.clone(),
            then: then.options.get(name).cloned().unwrap_or_default(),
            now: self.options.get(name).cloned().unwrap_or_default(),
        })
    }

    /// Returns a difference if the earlier run had another working directory. Only a named log can
    /// be resumed from elsewhere. A directory that was moved, or copied together with its log,
    /// counts as unchanged.
    fn other_directory(&self, directory: &Path, then: &Context) -> Option<Difference> {
        let log = from_here(self.named_log.as_deref()?);
        let is_inside = Path::new(&log).is_relative() && !log.starts_with("..");
        let was_copied = is_inside && then.log.as_ref().is_none_or(|then| *then == log);
        let directory = directory.canonicalize().ok()?;
        (directory != env::current_dir().ok()? && !was_copied)
            .then_some(Difference::Directory(directory))
    }
}

impl Changes {
    /// The difference, if any, that affects a command that runs `script` in `directory`. `own` are
    /// the variables that the command sets itself.
    pub(crate) fn for_command(
        &self,
        script: &OsStr,
        directory: &Path,
        own: &[(OsString, OsString)],
    ) -> Option<Difference> {
        let mut inherited = self.variables.clone();
        inherited.retain(|name| own.iter().all(|(own, _)| own != &**name));
        let used = environment::first_used(&inherited, script, directory);
        let variable = used.cloned().map(Difference::Variable);
        self.for_all.clone().or(variable).or_else(|| substitution_in(script).map(Difference::Pipe))
    }
}

/// Writes a phrase that completes the sentence "the run had ...".
impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Option { name, then, now } => {
                let typed = |values: &BTreeSet<String>| {
                    let each = values.iter().map(|value| format!("{name} {value}"));
                    Vec::from_iter(each).join(" ").trim_end().to_owned()
                };
                match (then.is_empty(), now.is_empty()) {
                    (true, _) => write!(f, "no {name}"),
                    (_, true) => f.write_str(&typed(then)),
                    _ => write!(f, "{} instead of {}", typed(then), typed(now)),
                }
            }
            Self::Directory(path) => write!(f, "the working directory {}", path.display()),
            Self::Pipe(path) => {
                write!(f, "a pipe as {}, since its contents cannot be compared", path.display())
            }
            Self::Variable(name) => {
                write!(f, "another value of {name} (if that is harmless, add --ignore-env {name})")
            }
        }
    }
}
