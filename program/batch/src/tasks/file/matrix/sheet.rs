//! The values of a matrix from the rows of a table, such as a sample sheet.

use std::collections::HashMap;
use std::env;
use std::path::Path;

use super::{COMBINATIONS_MAX, Combination};
use crate::input::Sheet;
use crate::tasks::file::error::SourceError;
use crate::tasks::file::value::{is_in_name, is_name};

/// A combination for each distinct set of values in the columns with these `names`, in the order of
/// the rows.
pub(super) fn combinations(path: &str, names: &[String]) -> Result<Vec<Combination>, SourceError> {
    let has_all = |columns: &[String]| names.iter().all(|name| position(columns, name).is_some());
    let Sheet { names: columns, rows } = Sheet::read(Path::new(path), COMBINATIONS_MAX, has_all)
        .map_err(|error| SourceError::Unreadable { path: path.to_owned(), error })?;
    let problem = |text: String| SourceError::Sheet { path: path.to_owned(), text };
    let find = |name: &String| {
        let missing = || format!("has no column `{name}`, but: {}", columns.join(", "));
        position(&columns, name).ok_or_else(|| problem(missing()))
    };
    let positions = names.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    match rows.len() {
        0 => return Err(problem("has no rows".into())),
        1..=COMBINATIONS_MAX => {}
        _ => return Err(problem(format!("has more than {COMBINATIONS_MAX} rows; split it up"))),
    }
    let variables = variables(&columns);
    let mut all = Vec::<Combination>::new();
    let mut known = HashMap::new();
    for row in &rows {
        let cell = |position: usize| row.get(position).cloned().unwrap_or_default();
        let values =
            Vec::from_iter(names.iter().cloned().zip(positions.iter().map(|it| cell(*it))));
        if let Some(fault) = fault_of(row, columns.len(), &values) {
            return Err(problem(format!("has {fault}: {}", row.join(","))));
        }
        let index = *known.entry(values.clone()).or_insert(all.len());
        if index == all.len() {
            all.push(Combination::of(values));
        }
        variables.iter().for_each(|(name, position)| all[index].add_cell(name, cell(*position)));
    }
    Ok(all)
}

/// What is wrong with a `row` of a table that is `width` columns wide. The row has these `values`
/// for the matrix.
fn fault_of(row: &[String], width: usize, values: &[(String, String)]) -> Option<String> {
    if row.iter().skip(width).any(|cell| !cell.trim().is_empty()) {
        return Some(
            "a row with more columns than the header; quote values with separators".into(),
        );
    }
    if row.iter().any(|cell| cell.contains('\0')) {
        return Some("a row with a NUL byte".into());
    }
    let (name, _) = values.iter().find(|(_, value)| value.trim().is_empty())?;
    Some(format!("a row without a `{name}`"))
}

/// The column for the variable `name`. As for `tripod map`, letter case, blanks and punctuation may
/// differ.
fn position(columns: &[String], name: &str) -> Option<usize> {
    let letters = |name: &str| name.to_lowercase().replace(|it: char| !it.is_alphanumeric(), "");
    let exact = columns.iter().position(|column| column == name);
    exact.or_else(|| columns.iter().position(|column| letters(column) == letters(name)))
}

/// The names of the variables for the `columns`, each with its position. `Read 1` is both `Read_1`
/// and `read_1`. A column such as `PATH` hides no variable of the environment.
fn variables(columns: &[String]) -> Vec<(String, usize)> {
    let written = Vec::from_iter(columns.iter().map(|column| {
        let words = column.split(|letter| !is_in_name(letter)).filter(|word| !word.is_empty());
        Vec::from_iter(words).join("_")
    }));
    let mut all = Vec::new();
    for (position, name) in written.iter().enumerate().filter(|(_, name)| is_name(name)) {
        let lower = name.to_lowercase();
        if *name == lower || env::var_os(name).is_none() {
            all.push((name.clone(), position));
        }
        all.extend((!written.contains(&lower)).then_some((lower, position)));
    }
    all
}

impl Combination {
    /// Adds a cell of one of the rows that this combination stands for.
    fn add_cell(&mut self, name: &str, value: String) {
        match self.columns.iter().find(|(own, _)| own == name) {
            None => self.columns.push((name.to_owned(), value)),
            Some((_, own)) if *own == value || self.differing.iter().any(|it| it == name) => {}
            Some(_) => self.differing.push(name.to_owned()),
        }
    }
}
