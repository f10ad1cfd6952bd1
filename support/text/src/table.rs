//! Tables that fit the terminal.

use std::io::{self, IsTerminal, Write};
use std::{array, fmt};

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
    /// Escapes the text, which may come from another user.
    fn from(text: T) -> Self {
        Self { text: one_line(text.as_ref()), style: Style::new() }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.style.apply_to(&self.text).fmt(f)
    }
}

/// A table that can be written in parts. Its columns are as wide as the first part needs.
#[derive(Debug)]
pub struct Table<const N: usize> {
    head: [&'static str; N],
    /// `None` until the header has been written.
    widths: Option<[usize; N]>,
    /// The maximum width of a line; unlimited if the output is not a terminal.
    width_max: usize,
}

impl<const N: usize> Table<N> {
    pub fn new(head: [&'static str; N]) -> Self {
        let width_max =
            if io::stdout().is_terminal() { Term::stdout().size().1.into() } else { usize::MAX };
        Self { head, widths: None, width_max }
    }

    /// Writes `rows`, and the header before the first row. A table without rows has no header.
    pub fn write(
        &mut self,
        out: &mut dyn Write,
        rows: impl IntoIterator<Item = [Cell; N]>,
    ) -> io::Result<()> {
        let rows = Vec::from_iter(rows);
        if self.widths.is_none() && !rows.is_empty() {
            self.widths = Some(array::from_fn(|column| {
                let widths = rows.iter().map(|row| console::measure_text_width(&row[column].text));
                widths.max().unwrap_or(0).min(CELL_WIDTH_MAX).max(self.head[column].len())
            }));
            self.write_row(out, &self.head.map(|name| Cell::styled(name, Style::new().dim())))?;
        }
        rows.iter().try_for_each(|row| self.write_row(out, row))
    }

    fn write_row(&self, out: &mut dyn Write, row: &[Cell; N]) -> io::Result<()> {
        let mut left = self.width_max;
        for (index, (cell, width)) in row.iter().zip(self.widths.iter().flatten()).enumerate() {
            let is_last = index + 1 == N;
            let room = if is_last { left } else { left.min(*width) };
            let text = console::truncate_str(&cell.text, room, "\u{2026}");
            let text =
                console::pad_str(&text, if is_last { 0 } else { room }, Alignment::Left, None);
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
            let mut table = Table { width_max, ..Table::new(["TASK", "KIND", "NOTE"]) };
            let mut text = Vec::new();
            table.write(&mut text, rows.clone()).unwrap();
            assert_eq!(str::from_utf8(&text).unwrap().split_once('\n').unwrap().1, expected);
        };
        check(usize::MAX, "1     convert  a long story of \\u{1b}[31mfailure\n");
        check(25, "1     convert  a long st\u{2026}\n");
        check(15, "1     convert\n");
        check(9, "1     co\u{2026}\n");
    }
}
