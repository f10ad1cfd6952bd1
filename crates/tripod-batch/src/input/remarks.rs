//! Warnings about lists that are probably not read as they were meant. Each is given once.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Once;

use tripod_text::console::say;
use tripod_text::printable::label;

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

/// Suggests `--colsep` if the first `line` of a CSV file contains a common separator, but not the `separator` in use.
pub(super) fn warn_of_separator(line: &[u8], separator: u8) {
    let usual = [(b',', ","), (b';', "';'"), (b'\t', r"'\t'")];
    let found = usual.into_iter().find(|(other, _)| line.contains(other));
    if let Some((_, other)) = found.filter(|_| !line.contains(&separator)) {
        say(format_args!("--csv finds only one column in the first line; add --colsep {other}"));
    }
}

/// Warns about a `line` that ends in a blank, which is invisible in an editor. There is no warning if a file has that
/// name.
pub(super) fn warn_of_last_blank(line: &OsStr) {
    static WARNING: Once = Once::new();
    if line.as_bytes().ends_with(b" ") && !WARNING.is_completed() && !Path::new(line).exists() {
        WARNING.call_once(|| {
            let line = label(line, 40);
            say(format_args!("the line \"{line}\" ends in a blank, which stays in the argument"));
        });
    }
}
