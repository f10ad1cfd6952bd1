//! Divides rows into their columns, and refuses a row whose values would be lost, missing or in
//! the wrong place.

use std::ffi::OsString;
use std::io;

use tripod_text::printable::label;
use tripod_text::units::plural;

use super::list::Entry;
use super::{Columns, Input, table};
use crate::template::{UsedValues, Values};

/// The columns that the rows of all lists must have.
#[derive(Debug)]
pub(super) struct Shape {
    pub(super) used: UsedValues,
    /// The name of each list, for messages.
    names: Vec<String>,
    /// The number of columns of each list: that of its header, or else of its first row.
    widths: Vec<usize>,
}

#[derive(Debug, thiserror::Error)]
enum ShapeError {
    #[error(
        "{row} has {count} columns, but the first row has {width}; with --csv, quotes protect a separator"
    )]
    Wide { row: String, count: usize, width: usize },
    #[error("{row} has {}, but the command needs {needed}", plural(*count, "column"))]
    Narrow { row: String, count: usize, needed: usize },
    #[error("the command for \"{text}\" gets {}, but needs {needed}", plural(*count, "value"))]
    FewValues { text: String, count: usize, needed: usize },
}

impl Shape {
    /// `widths` are those of the headers, if the lists have any.
    pub(super) fn new(names: Vec<String>, widths: Vec<usize>) -> Self {
        Self { used: UsedValues::default(), names, widths }
    }

    /// The values of a row, which has an entry of each list.
    pub(super) fn values(
        &mut self,
        row: impl Iterator<Item = Entry>,
        input: &Input,
    ) -> io::Result<Vec<OsString>> {
        let Some(columns) = &input.columns else {
            return Ok(row.map(|entry| entry.text).collect());
        };
        let mut values = Vec::new();
        for (list, entry) in row.enumerate() {
            let mut cells = columns.split(&entry.text);
            if self.widths.len() == list {
                self.widths.push(cells.len());
            }
            self.fit(&mut cells, list, &entry, input).map_err(io::Error::other)?;
            values.append(&mut cells);
        }
        Ok(values)
    }

    /// Checks that a command has a value for each of its placeholders.
    pub(super) fn check_command(&self, values: &Values) -> io::Result<()> {
        let (count, needed) = (values.len(), self.used.count_min);
        if count >= needed {
            return Ok(());
        }
        let text = label(values.text(), 60);
        Err(io::Error::other(ShapeError::FewValues { text, count, needed }))
    }

    /// Checks the `cells` of an `entry` of the `list` with this index. Blank cells beyond the last
    /// column are removed.
    fn fit(
        &self,
        cells: &mut Vec<OsString>,
        list: usize,
        entry: &Entry,
        input: &Input,
    ) -> Result<(), ShapeError> {
        let UsedValues { count_min, has_all } = self.used;
        let (count, width) = (cells.len(), self.widths[list]);
        let row = || entry.describe(&self.names[list]);
        // A command that takes whatever a line has loses nothing, and has no columns to confuse.
        let is_table = input.has_header || matches!(input.columns, Some(Columns::Csv(_)));
        let has_width = is_table || (count_min > 0 && !has_all);
        let is_whole_command = self.names.len() == 1 && input.grouping.count() == Some(1);
        let needed = match (has_width, is_whole_command) {
            (true, true) if has_all => count_min.max(width),
            (_, true) => count_min,
            // A missing cell would shift the values that follow it.
            (true, false) => width,
            (false, false) => 0,
        };
        if count < needed {
            return Err(ShapeError::Narrow { row: row(), count, needed });
        }
        if has_width && count > width {
            if !table::is_blank_row(&cells[width..]) {
                return Err(ShapeError::Wide { row: row(), count, width });
            }
            cells.truncate(width);
        }
        Ok(())
    }
}
