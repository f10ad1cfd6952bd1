//! The values of a matrix from the rows of a table, such as a sample sheet.

use std::collections::HashMap;
use std::env;
use std::path::Path;

use super::{COMBINATIONS_MAX, Combination, rows};
use crate::input::Sheet;
use crate::tasks::file::error::SourceError;
use crate::tasks::file::value::{is_in_name, is_name};

/// A combination for each distinct set of values in the columns with these `names`, in the order of
/// the rows.
pub(super) fn combinations(path: &str, names: &[String]) -> Result<Vec<Combination>, SourceError> {
    let has_all = |columns: &[String]| rows::positions(columns, names).is_ok();
    let sheet = Sheet::read(Path::new(path), COMBINATIONS_MAX, has_all)
        .map_err(|error| SourceError::Unreadable { path: path.to_owned(), error })?;
    let problem = |text: String| SourceError::Sheet { path: path.to_owned(), text };
    let positions = rows::positions(&sheet.names, names).map_err(problem)?;
    if sheet.rows.len() > COMBINATIONS_MAX {
        return Err(problem(format!("has more than {COMBINATIONS_MAX} rows; split it up")));
    }
    let (mut groups, mut known) = (Vec::<Vec<&[String]>>::new(), HashMap::new());
    for row in rows::of_samples(&sheet, names, &positions).map_err(problem)? {
        let values = Vec::from_iter(positions.iter().map(|position| &row[*position]));
        let index = *known.entry(values).or_insert(groups.len());
        match groups.get_mut(index) {
            Some(group) => group.push(row),
            None => groups.push(vec![row]),
        }
    }
    let variables = variables(&sheet.names);
    let combination = |rows: Vec<&[String]>| {
        let values = names.iter().cloned().zip(positions.iter().map(|it| rows[0][*it].clone()));
        let mut combination =
            Combination { is_of_sheet: true, ..Combination::of(values.collect()) };
        for (name, position) in &variables {
            combination.add_column(name, &Vec::from_iter(rows.iter().map(|row| &*row[*position])));
        }
        combination
    };
    Ok(groups.into_iter().map(combination).collect())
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
    /// Adds a column with these `cells` in the rows that this combination stands for.
    fn add_column(&mut self, name: &str, cells: &[&str]) {
        let differs = cells.iter().any(|cell| *cell != cells[0]);
        let value = if differs { cells.join("\n") } else { cells[0].to_owned() };
        match self.columns.iter_mut().find(|(own, _)| own == name) {
            // The sheet has two columns of this name.
            Some((_, own)) if *own != value => *own = format!("{own}\n{value}"),
            Some(_) => return,
            None if differs => self.columns.push((name.to_owned(), value)),
            None => return self.columns.push((name.to_owned(), value)),
        }
        self.differing.push(name.to_owned());
    }
}
