//! Tables that fit the terminal.

use std::fmt;
use std::io::{self, IsTerminal, Write};

use console::{Alignment, Style, Term};

use crate::printable::one_line;

/// The space between two columns.
const GAP: &str = "  ";

/// The maximum width of a cell, except the last of its line.
const CELL_WIDTH_MAX: usize = 30;

/// A text and its colour.
#[derive(Clone, Debug)]
pub struct Cell {
    text: String,
    style: Style,
}

impl Cell {
    pub fn styled(text: impl Into<String>, style: Style) -> Self {
        Self { text: text.into(), style }
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    /// The text may come from another user.
    fn from(text: T) -> Self {
        Self { text: one_line(text.as_ref()), style: Style::new() }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.style.apply_to(&self.text).fmt(f)
    }
}

/// A table whose columns are as wide as its first rows need.
#[derive(Debug)]
pub struct Table<const N: usize> {
    widths: [usize; N],
    /// The maximum width of a line; unlimited if the output is not a terminal.
    width_max: usize,
}

impl<const N: usize> Table<N> {
    /// Writes the header of a table; `rows` determine the widths.
    pub fn begin(out: &mut dyn Write, head: [&str; N], rows: &[[Cell; N]]) -> io::Result<Self> {
        let width_max =
            if io::stdout().is_terminal() { Term::stdout().size().1.into() } else { usize::MAX };
        let table = Self::new(width_max, head, rows);
        table.write_row(out, &head.map(|name| Cell::styled(name, Style::new().dim())))?;
        Ok(table)
    }

    fn new(width_max: usize, head: [&str; N], rows: &[[Cell; N]]) -> Self {
        let mut widths = head.map(str::len);
        for row in rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(console::measure_text_width(&cell.text).min(CELL_WIDTH_MAX));
            }
        }
        Self { widths, width_max }
    }

    pub fn write_row(&self, out: &mut dyn Write, row: &[Cell; N]) -> io::Result<()> {
        let mut left = self.width_max;
        for (index, (cell, width)) in row.iter().zip(self.widths).enumerate() {
            let is_last = index + 1 == N;
            let room = if is_last { left } else { width.min(left) };
            let text = console::truncate_str(&cell.text, room, "\u{2026}");
            let text = if is_last {
                text
            } else {
                console::pad_str(&text, room, Alignment::Left, None).into_owned().into()
            };
            write!(out, "{}", cell.style.apply_to(text))?;
            left = left.saturating_sub(room + GAP.len());
            if is_last || left == 0 {
                break;
            }
            out.write_all(GAP.as_bytes())?;
        }
        writeln!(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_truncated_to_the_terminal() {
        let rows = [["1", "convert", "a long story\nof \u{1b}[31mfailure"].map(Cell::from)];
        let check = |width_max, expected: &str| {
            let table = Table::new(width_max, ["TASK", "KIND", "NOTE"], &rows);
            let mut line = Vec::new();
            table.write_row(&mut line, &rows[0]).unwrap();
            assert_eq!(String::from_utf8(line).unwrap(), expected);
        };
        check(usize::MAX, "1     convert  a long story of \\u{1b}[31mfailure\n");
        check(25, "1     convert  a long st\u{2026}\n");
        check(15, "1     convert\n");
        check(9, "1     co\u{2026}\n");
    }
}
