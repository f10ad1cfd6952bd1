//! Tells the samples of a sheet from its comments, headings, totals and other sections.
//!
//! A row that is clearly none is skipped. A row that may or may not be one is refused.

use std::collections::HashSet;

use crate::input::Sheet;

/// How the titles of the sections end that Illumina's sheets have beside their samples.
const OTHER_SECTIONS: [&str; 5] = ["data", "header", "manifests", "reads", "settings"];
const TOTALS: [&str; 7] = ["total", "totals", "subtotal", "grandtotal", "sum", "mean", "average"];

/// The position of the column for each of the variables with these `names`. As for `tripod map`,
/// letter case, blanks and punctuation may differ.
///
/// # Errors
/// What the sheet lacks, as a phrase that follows its name.
pub(super) fn positions(columns: &[String], names: &[String]) -> Result<Vec<usize>, String> {
    let find = |name: &String| {
        let exact = columns.iter().position(|column| column == name);
        let found = exact.or_else(|| columns.iter().position(|it| letters(it) == letters(name)));
        found.ok_or_else(|| format!("has no column `{name}`, but: {}", columns.join(", ")))
    };
    names.iter().map(find).collect()
}

/// The rows of `sheet` that are samples. The variables of the matrix have these `names`, and their
/// columns these `positions`. Each row has a cell for each column with a name.
///
/// # Errors
/// What is wrong with the sheet, as a phrase that follows its name.
pub(super) fn of_samples<'a>(
    sheet: &'a Sheet,
    names: &[String],
    positions: &[usize],
) -> Result<Vec<&'a [String]>, String> {
    let header = Header::of(sheet, names, positions);
    let lines = Vec::from_iter(sheet.rows.iter().map(Vec::as_slice).filter(|it| !is_comment(it)));
    let mut sections = lines.chunk_by(|_, next| title_of(next).is_none());
    let table = sections.next().filter(|rows| title_of(rows[0]).is_none()).unwrap_or_default();
    let rows = Vec::from_iter(table.iter().copied().filter(|row| !header.is_repeated_by(row)));
    if let Some((row, fault)) = rows.iter().find_map(|row| Some((row, header.fault_of(row)?))) {
        return Err(format!("has {fault}: {}", row.join(",")));
    }
    if let Some(row) = heading_among(&rows, header.width) {
        return Err(format!(
            "has a row that may be a heading; complete it, or begin it with `# `: {}",
            row.join(",")
        ));
    }
    if rows.is_empty() {
        return Err("has no rows".to_owned());
    }
    let samples = HashSet::from_iter(rows.iter().map(|row| values_at(row, positions)));
    match sections.find(|section| !is_beside(section, names, &samples)) {
        Some(section) => Err(format!(
            "has the heading {} between its rows; remove it, or begin it with `# `",
            section[0][0]
        )),
        None => Ok(rows),
    }
}

struct Header<'a> {
    /// The [letters] of the names of the columns.
    letters: Vec<String>,
    /// The number of columns, without those at the end that have no name.
    width: usize,
    /// The variables of the matrix, each with the position of its column.
    keys: Vec<(&'a String, usize)>,
}

impl<'a> Header<'a> {
    fn of(sheet: &Sheet, names: &'a [String], positions: &[usize]) -> Self {
        let width =
            sheet.names.iter().rposition(|name| !name.trim().is_empty()).map_or(0, |it| it + 1);
        let keys = names.iter().zip(positions.iter().copied()).collect();
        Self { letters: sheet.names.iter().map(|name| letters(name)).collect(), width, keys }
    }

    fn is_repeated_by(&self, row: &[String]) -> bool {
        let cells = row.iter().map(|cell| letters(cell)).take(self.width);
        cells.eq(self.letters[..self.width].iter().cloned()) && are_empty(&row[self.width..])
    }

    fn fault_of(&self, row: &[String]) -> Option<String> {
        let is_name = |cell: &&String| !cell.is_empty() && self.letters.contains(&letters(cell));
        let lacking = self.keys.iter().find(|(_, at)| row.get(*at).is_none_or(String::is_empty));
        Some(match lacking {
            _ if !are_empty(row.get(self.letters.len()..).unwrap_or_default()) => {
                "a row with more columns than the header; quote values with separators".to_owned()
            }
            _ if row.iter().any(|cell| cell.contains('\0')) => "a row with a NUL byte".to_owned(),
            _ if row[0].starts_with('#') => {
                "a row that may be a comment; write a blank after its #, or remove the #".to_owned()
            }
            Some((name, _)) => format!("a row without a `{name}`"),
            None if row.len() < self.width => {
                "a row with fewer columns than the header; write a separator before each empty cell too".to_owned()
            }
            None if 2 * row.iter().filter(is_name).count() > self.width
                || self.keys.iter().any(|(_, at)| letters(&row[*at]) == self.letters[*at]) =>
            {
                "a second header that differs from the first".to_owned()
            }
            None if is_total(row) => "a row that looks like a total; begin it with `# `, or rename the sample".to_owned(),
            None => return None,
        })
    }
}

fn letters(name: &str) -> String {
    name.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "")
}

fn are_empty(cells: &[String]) -> bool {
    cells.iter().all(String::is_empty)
}

fn values_at<'a>(row: &'a [String], positions: &[usize]) -> Vec<&'a str> {
    positions.iter().map(|position| row.get(*position).map_or("", String::as_str)).collect()
}

/// A cell such as `#12` may be a number instead, and `#N/A` is an error of a spreadsheet.
fn is_comment(row: &[String]) -> bool {
    let text = row.first().and_then(|cell| cell.strip_prefix('#'));
    let is_error =
        |text: &str| text == "N/A" || (text.ends_with(['!', '?']) && !text.contains(' '));
    text.is_some_and(|text| !text.starts_with(|it: char| it.is_ascii_digit()) && !is_error(text))
}

/// The text in the brackets, if `row` begins a section as `[Settings]` does.
fn title_of(row: &[String]) -> Option<&str> {
    let (first, rest) = row.split_first()?;
    first.strip_circumfix('[', ']').filter(|_| are_empty(rest))
}

/// Whether a later `section`, which begins with its title, surely has no further samples.
fn is_beside(section: &[&[String]], names: &[String], samples: &HashSet<Vec<&str>>) -> bool {
    let [title, first, rows @ ..] = section else { return true };
    match positions(first, names) {
        Ok(positions) => rows.iter().all(|row| samples.contains(&values_at(row, &positions))),
        Err(_) => {
            let last_word = title_of(title).and_then(|title| title.rsplit('_').next());
            last_word.is_some_and(|word| OTHER_SECTIONS.contains(&&*word.to_lowercase()))
        }
    }
}

/// Whether `row` has a word such as `Total`, and otherwise only numbers.
fn is_total(row: &[String]) -> bool {
    let is_number = |cell: &&String| {
        cell.starts_with(|it: char| it.is_ascii_digit() || it == '-') && !cell.contains('/')
    };
    let mut texts = row.iter().filter(|cell| !cell.is_empty() && !is_number(cell));
    texts.next().is_some_and(|text| TOTALS.contains(&&*letters(text))) && texts.next().is_none()
}

/// A row with a single cell among fuller ones, unless it looks like a sample whose other columns
/// are optional.
fn heading_among<'a>(rows: &[&'a [String]], width: usize) -> Option<&'a [String]> {
    let is_lone = |row: &&[String]| row.iter().filter(|cell| !cell.is_empty()).count() == 1;
    let (lone, full): (Vec<&[String]>, Vec<_>) = rows.iter().copied().partition(is_lone);
    let is_phrase = |cell: &String| {
        cell.contains([' ', ':']) || cell.starts_with(|letter: char| !letter.is_alphanumeric())
    };
    let is_always =
        |holds: &dyn Fn(&String) -> bool, at: usize| full.iter().all(|row| holds(&row[at]));
    let required = (0..width).filter(|at| is_always(&|cell| !cell.is_empty(), *at)).count();
    let has_only_words =
        Vec::from_iter((0..width).map(|at| is_always(&|cell| !is_phrase(cell), at)));
    let is_unlike =
        |row: &[String]| row.iter().zip(&has_only_words).any(|(it, only)| *only && is_phrase(it));
    // A sheet may well have one optional column that is filled in all other rows.
    let lacks_columns = width > 2 && required > 1 && lone.len() <= full.len();
    lone.into_iter().find(|row| !full.is_empty() && (lacks_columns || is_unlike(row)))
}
