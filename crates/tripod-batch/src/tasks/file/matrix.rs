//! The field `matrix`: the combinations of values for which a task is run.

use serde_json::Value;

use super::error::FieldError;
use super::value::{self, Pairs};
use super::vars::Scope;

/// The most combinations that a matrix may have. More are surely a mistake, and a short file could fill the memory with
/// them.
pub(super) const COMBINATIONS_MAX: usize = 100_000;

/// All combinations of the values in a table of lists. For several such tables, the combinations of each table follow one
/// another.
pub(super) fn combinations(matrix: &Value, scope: Scope<'_>) -> Result<Vec<Pairs>, FieldError> {
    let matrix = scope.fill(matrix)?;
    let tables = match &matrix {
        Value::Array(tables) if !tables.is_empty() => &tables[..],
        table => std::slice::from_ref(table),
    };
    let mut all = Vec::new();
    for table in tables {
        all.extend(product(table, COMBINATIONS_MAX - all.len())?);
    }
    Ok(all)
}

/// The name of a task for one combination: `test:linux:3.12`.
pub(super) fn name(task: &str, combination: &[(String, String)]) -> String {
    combination.iter().fold(task.to_owned(), |name, (_, value)| name + ":" + value)
}

fn product(table: &Value, count_max: usize) -> Result<Vec<Pairs>, FieldError> {
    let Some(table) = table.as_object().filter(|table| !table.is_empty()) else {
        return Err(FieldError::NotMatrix);
    };
    let mut lists: Vec<_> = table.iter().collect();
    lists.sort_by_key(|(name, _)| *name);
    let mut product = vec![Pairs::new()];
    for (name, list) in lists {
        let list = list.as_array().map_or(std::slice::from_ref(list), Vec::as_slice);
        let list = list.iter().map(|value| value::variable(name, value));
        let list = list.collect::<Result<Pairs, _>>()?;
        if list.is_empty() {
            return Err(FieldError::NoValues(name.clone()));
        }
        if product.len().saturating_mul(list.len()) > count_max {
            return Err(FieldError::TooManyCombinations);
        }
        let extend = |start: Pairs| {
            list.iter().map(move |pair| start.iter().chain([pair]).cloned().collect::<Pairs>())
        };
        product = product.into_iter().flat_map(extend).collect();
    }
    Ok(product)
}
