//! Warnings about lists that are probably not read as they were meant. Each is given once.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Once;

use tripod_text::console::say;
use tripod_text::printable::label;

use super::columns::Columns;
use super::csv::Csv;

/// Suggests `--csv` if `--colsep` has produced a `column` that begins like a quoted field.
pub fn warn_of_quotes(column: &[u8]) {
    static WARNING: Once = Once::new();
    if column.trim_ascii_start().starts_with(b"\"") {
        WARNING.call_once(|| {
            let column = label(OsStr::from_bytes(column), 40);
            say(format_args!("--colsep ignores quotes, and has made the column {column}; add --csv to read quoted fields"));
        });
    }
}

/// Suggests `--colsep` if another common separator divides the first `line` of a CSV file as often
/// as `csv` does. That is so with semicolons, even if a number has a decimal comma.
pub(super) fn warn_of_separator(line: &OsString, csv: Csv) {
    let columns = |csv| Columns::Csv(csv).split(line).len();
    let usual = [(b',', ","), (b';', "';'"), (b'\t', r"'\t'")];
    let found = columns(csv);
    let is_better = |other: u8| other != csv.separator && columns(Csv::new(other)) >= found.max(2);
    if let Some((_, other)) = usual.into_iter().find(|(other, _)| is_better(*other)) {
        let found =
            if found == 1 { "only one column".to_owned() } else { format!("{found} columns") };
        say(format_args!(
            "--csv finds {found} in the first line; if that is wrong, add --colsep {other}"
        ));
    }
}

/// Warns about a `line` that ends in a blank, which is invisible in an editor. There is no warning
/// if a file has that name.
pub(super) fn warn_of_last_blank(line: &OsStr) {
    static WARNING: Once = Once::new();
    if line.as_bytes().ends_with(b" ") && !WARNING.is_completed() && !Path::new(line).exists() {
        WARNING.call_once(|| {
            let line = label(line, 40);
            say(format_args!("the line \"{line}\" ends in a blank, which stays in the argument"));
        });
    }
}
