//! The field `matrix`: the combinations of values for which a task is run.
//!
//! A variable has a list of values, or takes them from a [sheet] or from the names of [files].
//! Variables with the same source take their values from the same row or file.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde_json::Value;

use super::error::{FieldError, SourceError};
use super::value::{self, Pairs};
use super::vars::Scope;
use crate::tasks::freshness::without_dots;

mod files;
mod rows;
mod sheet;

/// The most combinations that a matrix may have. More are surely a mistake, and a short file could
/// fill the memory with them.
const COMBINATIONS_MAX: usize = 100_000;

/// The values for one task.
#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
pub(super) struct Combination {
    /// The variables of the matrix, in alphabetical order.
    pub(super) values: Pairs,
    /// The other columns of the task's rows in sheets.
    pub(super) columns: Pairs,
    /// The columns in which the task's rows differ. Their values have a line for each row.
    pub(super) differing: Vec<String>,
    pub(super) is_of_sheet: bool,
}

/// Where the values of a variable come from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Sheet(String),
    Files(Vec<String>),
}

/// The sources that were read, each with the names of its variables. So all tasks of a file see the
/// same rows.
#[derive(Debug, Default, Clone)]
pub struct Sources {
    /// The directory of the task file.
    directory: PathBuf,
    found: BTreeMap<(Source, Vec<String>), Found>,
}

type Found = Arc<[Combination]>;

impl Source {
    fn read(&self, names: &[String]) -> Result<Found, SourceError> {
        Ok(Found::from(match self {
            Self::Sheet(path) => sheet::combinations(path, names)?,
            Self::Files(patterns) => files::combinations(patterns, names)?,
        }))
    }
}

impl Sources {
    /// The sheets of a task file are relative to that `file`, unless it is a pipe.
    pub(super) fn beside(file: &Path) -> Self {
        let directory = file.parent().filter(|_| file.is_file() && !file.starts_with("/dev"));
        Self { directory: directory.map(Path::to_owned).unwrap_or_default(), ..Self::default() }
    }

    /// The paths of the sheets.
    pub fn sheets(&self) -> impl Iterator<Item = &String> {
        self.found.keys().filter_map(|(source, _)| match source {
            Source::Sheet(path) => Some(path),
            Source::Files(_) => None,
        })
    }

    /// All paths whose state decides the values.
    pub(super) fn watched(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for (source, names) in self.found.keys() {
            match source {
                Source::Sheet(path) => paths.push(path.into()),
                Source::Files(patterns) => {
                    let set = files::file_set(patterns, names).map_err(io::Error::other)?;
                    paths.extend(set.watched(Path::new(""))?);
                }
            }
        }
        Ok(paths)
    }

    /// Reads the sources again. Returns a warning if one of them now has values that the run did
    /// not know.
    pub(crate) fn warning_of_change(&self) -> Option<String> {
        let has_news = |((source, names), known): &(&(Source, Vec<String>), &Found)| {
            let known = HashSet::<_>::from_iter(known.iter());
            source.read(names).is_ok_and(|now| now.iter().any(|it| !known.contains(it)))
        };
        let name = match &self.found.iter().find(has_news)?.0.0 {
            Source::Sheet(path) => path.clone(),
            Source::Files(patterns) => patterns.join(", "),
        };
        Some(format!(
            "{name} has changed during the run, and its matrix had the old values; run again for the new ones"
        ))
    }

    fn read(&mut self, source: Source, names: Vec<String>) -> Result<Found, SourceError> {
        let key = (source, names);
        if !self.found.contains_key(&key) {
            self.found.insert(key.clone(), key.0.read(&key.1)?);
        }
        Ok(Arc::clone(&self.found[&key]))
    }
}

/// All combinations of the values in a table of lists and sources. For several such tables, the
/// combinations of each table follow one another.
pub(super) fn combinations(
    matrix: &Value,
    scope: Scope<'_>,
    sources: &mut Sources,
) -> Result<Vec<Combination>, FieldError> {
    let matrix = scope.fill(matrix)?;
    let tables = match &matrix {
        Value::Array(tables) if !tables.is_empty() => &tables[..],
        table => std::slice::from_ref(table),
    };
    let mut all = Vec::new();
    for table in tables {
        all.extend(product(&factors(table, sources)?, COMBINATIONS_MAX - all.len())?);
    }
    Ok(all)
}

/// The name of a task for one combination: `test:linux:3.12`.
pub(super) fn name(task: &str, combination: &[(String, String)]) -> String {
    combination.iter().fold(task.to_owned(), |name, (_, value)| name + ":" + value)
}

/// The values of each source and of each list in `table`.
fn factors(table: &Value, sources: &mut Sources) -> Result<Vec<Found>, FieldError> {
    let Some(table) = table.as_object().filter(|table| !table.is_empty()) else {
        return Err(FieldError::NotMatrix);
    };
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(name, _)| *name);
    let mut names_by_source = BTreeMap::<Source, Vec<String>>::new();
    let mut lists = Vec::new();
    for (name, values) in entries {
        if values.is_object() {
            let (name, _) = value::variable(name, &"".into())?;
            names_by_source
                .entry(source(&name, values, &sources.directory)?)
                .or_default()
                .push(name);
        } else {
            lists.push(list(name, values));
        }
    }
    let read = names_by_source.into_iter().map(|(source, names)| Ok(sources.read(source, names)?));
    read.chain(lists).collect()
}

fn source(name: &str, table: &Value, directory: &Path) -> Result<Source, FieldError> {
    let only = table.as_object().filter(|table| table.len() == 1).and_then(|it| it.iter().next());
    match only.map(|(key, value)| (key.as_str(), value)) {
        Some(("sheet", path)) => {
            let path = without_dots(&directory.join(value::text(path)?));
            Ok(Source::Sheet(path.to_string_lossy().into_owned()))
        }
        Some(("files", patterns)) => Ok(Source::Files(value::texts(patterns)?)),
        _ => Err(FieldError::NotSource(name.to_owned())),
    }
}

fn list(name: &str, values: &Value) -> Result<Found, FieldError> {
    let values = values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice);
    if values.is_empty() {
        return Err(FieldError::NoValues(name.to_owned()));
    }
    let of = |value| Ok(Combination::of(vec![value::variable(name, value)?]));
    values.iter().map(of).collect()
}

fn product(factors: &[Found], count_max: usize) -> Result<Vec<Combination>, FieldError> {
    let mut product = vec![Combination::default()];
    for factor in factors {
        if product.len().saturating_mul(factor.len()) > count_max {
            return Err(FieldError::TooManyCombinations(COMBINATIONS_MAX));
        }
        let extend = |start: Combination| factor.iter().map(move |more| start.joined(more));
        product = product.into_iter().flat_map(extend).collect();
    }
    Ok(product)
}

impl Combination {
    fn of(values: Pairs) -> Self {
        Self { values, ..Self::default() }
    }

    fn joined(&self, other: &Self) -> Self {
        let mut joined = self.clone();
        joined.values.extend_from_slice(&other.values);
        joined.values.sort();
        joined.differing.extend_from_slice(&other.differing);
        joined.is_of_sheet |= other.is_of_sheet;
        for column @ (name, value) in &other.columns {
            match joined.columns.iter_mut().find(|(own, _)| own == name) {
                Some((_, own)) if own == value => {}
                Some((_, own)) => {
                    *own = format!("{own}\n{value}");
                    joined.differing.push(name.clone());
                }
                None => joined.columns.push(column.clone()),
            }
        }
        joined
    }
}
