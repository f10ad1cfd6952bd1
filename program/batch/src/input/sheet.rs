//! Reads a whole table from a file, as `tripod map --csv --header :` would.

use std::io;
use std::path::Path;

use super::list::List;
use super::{Columns, Csv, Header, Input, InputError, Lack, ListOrigin, table};

/// A table with names for its columns.
#[derive(Debug)]
pub(crate) struct Sheet {
    pub(crate) names: Vec<String>,
    /// The rows that are not blank, without blanks around their cells. They may be shorter or
    /// longer than `names`.
    pub(crate) rows: Vec<Vec<String>>,
}

impl Sheet {
    /// Reads up to one row more than `rows_max`. The header is the first line whose names
    /// satisfy `is_header`, or else the first line.
    pub(crate) fn read(
        path: &Path,
        rows_max: usize,
        is_header: impl Fn(&[String]) -> bool,
    ) -> io::Result<Self> {
        let columns = Some(Columns::Csv(Csv::new(b',')));
        let mut input = Input { columns, has_header: true, is_sheet: true, ..Input::default() };
        let opened = List::open(ListOrigin::File(path.to_owned()), &input);
        let mut lists = [(opened.map_err(without_path)?, false)];
        let lack = |header: &Header, _| {
            // Only the search for another separator finds that of `sample, reads`.
            let has_blanks = header.names.iter().any(|name| name.starts_with(b" "));
            (!is_header(&names_of(header)) || (has_blanks && !header.is_loose))
                .then_some(Lack::Name)
        };
        let names = names_of(&table::read_header(&mut lists, &mut input, lack)?);
        let mut rows = Vec::new();
        while rows.len() <= rows_max
            && let Some(line) = lists[0].0.next_text()?
        {
            let row = table::fields(input.columns.as_ref(), &line);
            let texts = row.iter().map(|value| Some(value.to_str()?.trim().to_owned()));
            let error = || io::Error::other("it is not UTF-8; save it as CSV UTF-8");
            rows.push(texts.collect::<Option<_>>().ok_or_else(error)?);
        }
        Ok(Self { names, rows })
    }
}

fn names_of(header: &Header) -> Vec<String> {
    header.names.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect()
}

fn without_path(error: InputError) -> io::Error {
    match error {
        InputError::File { error, .. } => error,
        other => io::Error::other(other),
    }
}
