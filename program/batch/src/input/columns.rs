//! Divides an argument into columns.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use regex::bytes::Regex;

use super::csv::Csv;
use super::remarks::warn_of_quotes;
use super::words;

/// The separator of columns.
#[derive(Debug, Clone)]
pub enum Columns {
    /// A regular expression.
    At(Regex),
    /// A character, unless it is in a quoted field (RFC 4180).
    Csv(Csv),
    /// Blanks, unless they are quoted, as for `xargs`.
    Words,
}

impl Columns {
    pub fn split(&self, line: &OsString) -> Vec<OsString> {
        let line = line.as_bytes();
        match self {
            Self::At(separator) => {
                let columns = separator.split(line).inspect(|column| warn_of_quotes(column));
                columns.map(|column| OsString::from_vec(column.to_vec())).collect()
            }
            Self::Csv(csv) => csv.fields(line),
            // Only an argument from the command line can be blank, or have an unclosed quote.
            Self::Words => words::split(line)
                .filter(|words| !words.is_empty())
                .unwrap_or_else(|| vec![OsString::from_vec(line.to_vec())]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(columns: &Columns, line: &str) -> Vec<OsString> {
        columns.split(&line.into())
    }

    #[test]
    fn columns_are_separated_by_a_regular_expression() {
        let tabs = Columns::At(Regex::new(r"\t").unwrap());
        assert_eq!(split(&tabs, "a b\t\tc"), ["a b", "", "c"]);
        let blanks = Columns::At(Regex::new(r"[ ,]+").unwrap());
        assert_eq!(split(&blanks, "a, b c"), ["a", "b", "c"]);
        assert_eq!(split(&blanks, ""), [""]);
    }

    #[test]
    fn quoted_fields_are_read_as_rfc_4180_has_them() {
        let csv = Columns::Csv(Csv::new(b','));
        for (line, expected) in [
            ("a,b c,", &["a", "b c", ""][..]),
            (r#""a, b","say ""hi""",c"#, &["a, b", r#"say "hi""#, "c"]),
            (r#"3.5" disk,"","#, &["3.5\" disk", "", ""]),
            ("\"two\nlines\",x", &["two\nlines", "x"]),
        ] {
            assert_eq!(split(&csv, line), expected, "{line}");
        }
    }
}
