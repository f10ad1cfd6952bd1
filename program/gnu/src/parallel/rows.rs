//! Combines the lists of `tripod parallel` into rows, and divides their arguments into columns.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::{io, iter};

use regex::bytes::Regex;
use tripod_text::console::say;

use super::error::ParallelError;
use super::list::{self, ListReader, ListSyntax};
use super::notation::regex;
use crate::getopt::GivenOptions;
use tripod_batch::input::{Columns, Combinations, Csv, ListOrigin, ListSpec, warn_of_quotes};

/// One argument from each list. If arguments are divided into columns, the row has the columns
/// instead.
pub(super) type Row = Vec<Vec<u8>>;

pub(super) type Rows = Box<dyn Iterator<Item = io::Result<Row>> + Send>;

/// The names from `--header`, each with the position of its value, from 1. If a position has two
/// names, the later one counts.
pub(super) type Names = Vec<(usize, Vec<u8>)>;

/// Opens the lists, or standard input if there is none, and reads their headers.
pub(super) fn open(
    mut specs: Vec<ListSpec>,
    given: &GivenOptions,
    syntax: &ListSyntax,
) -> Result<(Rows, Names), ParallelError> {
    let files = specs.iter().filter_map(list::file_name).filter(|_| given.has("header"));
    let files: Vec<_> = files.map(|name| name.as_os_str().as_bytes().to_vec()).collect();
    if specs.is_empty() {
        specs.push(ListSpec { origin: ListOrigin::Stdin, is_linked: false });
    }
    let mut lists = Vec::new();
    for ListSpec { origin, is_linked } in specs {
        lists.push((ListReader::open(origin, syntax.clone())?, is_linked));
    }
    if given.has("skip-first-line") {
        lists[0].0.line()?;
    }
    let names = (1..).zip(header(&mut lists, given)?).chain((1..).zip(files)).collect();
    let columns = columns(given)?;
    if let Some(Columns::Csv(csv)) = columns {
        lists.iter_mut().for_each(|(list, _)| list.set_csv(csv));
    }
    let links_all = given.has("link");
    let rows = iter::once_with(move || combine(lists, links_all)).flatten();
    let divide = move |row: io::Result<Vec<OsString>>| {
        Ok(row?.into_iter().flat_map(|value| split(columns.as_ref(), value.into_vec())).collect())
    };
    Ok((Box::new(rows.map(divide)), names))
}

/// Waits for the first argument of each list, and returns the rows. An empty list beside others
/// counts as one empty argument, except with `--link`.
fn combine(
    mut lists: Vec<(ListReader, bool)>,
    links_all: bool,
) -> Box<dyn Iterator<Item = io::Result<Vec<OsString>>> + Send> {
    let padded = lists.iter_mut().map(|(list, _)| list.pad_if_empty().map(usize::from));
    let error = match padded.sum::<io::Result<usize>>() {
        Ok(empty) if empty == lists.len() => return Box::new(iter::empty()),
        Ok(1..) if links_all => ParallelError::EmptyLinked.into(),
        Ok(_) => {
            let mut rows = Combinations::new(lists, links_all);
            return Box::new(iter::from_fn(move || rows.next_row().transpose()).fuse());
        }
        Err(error) => error,
    };
    Box::new(iter::once(Err(error)))
}

fn separator(given: &GivenOptions) -> Option<&[u8]> {
    let of_csv = given.has("csv").then_some(&b","[..]);
    given.value("colsep").or(of_csv).or(given.has("header").then_some(b"\t"))
}

fn columns(given: &GivenOptions) -> Result<Option<Columns>, ParallelError> {
    Ok(match (separator(given), given.has("csv")) {
        (None, _) => None,
        (Some(pattern), false) => Some(Columns::At(regex(pattern)?)),
        (Some(&[separator]), true) => Some(Columns::Csv(Csv::new(separator))),
        (Some(_), true) => return Err(ParallelError::CsvSeparator),
    })
}

fn header(lists: &mut [(ListReader, bool)], given: &GivenOptions) -> Result<Row, ParallelError> {
    let mut names = Vec::new();
    if given.value("header").is_some_and(|header| header != b"0") {
        let separator = regex(separator(given).unwrap_or_default())?;
        for (list, _) in lists {
            let line = list.line()?.unwrap_or_default();
            let mut own = split_at(&separator, line.trim_suffix(b"\r"));
            while own.pop_if(|name| name.is_empty()).is_some() {}
            names.extend(own);
        }
    }
    if let Some(name) = names.iter().find(|name| name.iter().any(|b| br"\^$|?*+()[]{}".contains(b)))
    {
        let name = String::from_utf8_lossy(name);
        say(format_args!(
            "the column name {name} is plain text here, and a pattern in GNU parallel"
        ));
    }
    Ok(names)
}

fn split(columns: Option<&Columns>, value: Vec<u8>) -> Row {
    match columns.filter(|_| !value.is_empty()) {
        None => vec![value],
        Some(Columns::At(separator)) => {
            let columns = split_at(separator, &value);
            columns.iter().for_each(|column| warn_of_quotes(column));
            columns
        }
        Some(columns) => {
            let value = value.trim_suffix(b"\r").to_vec();
            let fields = columns.split(&OsStringExt::from_vec(value));
            fields.into_iter().map(OsStringExt::into_vec).collect()
        }
    }
}

/// Divides `text` as Perl's `split` does: the groups of a separator are columns too, and an empty
/// match makes no empty column before it.
fn split_at(separator: &Regex, text: &[u8]) -> Row {
    let mut columns = Vec::new();
    let mut start = 0;
    for groups in separator.captures_iter(text) {
        let whole = groups.get_match();
        if whole.end() > start {
            columns.push(text[start..whole.start()].to_vec());
            let inner = groups.iter().skip(1);
            columns.extend(inner.map(|group| group.map_or(Vec::new(), |g| g.as_bytes().to_vec())));
            start = whole.end();
        }
    }
    columns.push(text[start..].to_vec());
    columns
}
