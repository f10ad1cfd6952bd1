//! Combines the lists of `tripod parallel` to rows, and divides their arguments into columns.

use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::sync::Arc;

use regex::bytes::Regex;
use tripod_text::console::say;

use super::error::ParallelError;
use super::list::{ListArgument, ListReader, ListSource, ListSyntax};
use super::notation::regex;
use crate::batch::input::Columns;
use crate::verbs::front_end::getopt::GivenOptions;

/// An argument of each list, or its columns.
pub(super) type Row = Vec<Vec<u8>>;

pub(super) type Rows = Box<dyn Iterator<Item = io::Result<Row>> + Send>;

/// The names from `--header`, each with the position of its value, from 1. If a position has two names, the later
/// one counts.
pub(super) type Names = Vec<(usize, Vec<u8>)>;

/// Opens the lists, or standard input if there is none, and reads their headers.
pub(super) fn open(
    mut named: Vec<ListArgument>,
    given: &GivenOptions,
    syntax: ListSyntax,
) -> Result<(Rows, Names), ParallelError> {
    let files = named.iter().filter_map(|list| match &list.origin {
        ListSource::File(name) if given.has("header") => Some(name.as_bytes().to_vec()),
        _ => None,
    });
    let files: Vec<_> = files.collect();
    if named.is_empty() {
        named.push(ListArgument { origin: ListSource::File("-".into()), is_linked: false });
    }
    let syntax = Arc::new(syntax);
    let links = named.iter().map(|list| list.is_linked).collect();
    let opened = named.into_iter().map(|list| ListReader::open(list.origin, &syntax));
    let mut lists = opened.collect::<Result<Vec<_>, _>>()?;
    if given.has("skip-first-line") {
        lists[0].line()?;
    }
    let mut names: Names = (1..).zip(header(&mut lists, given)?).collect();
    names.extend((1..).zip(files));
    let rows: Rows = if given.has("link") && lists.len() > 1 {
        Box::new(paired(lists))
    } else {
        Box::new(combined(lists, links))
    };
    let Some(columns) = columns(given)? else { return Ok((rows, names)) };
    let divided =
        move |row: Row| row.into_iter().flat_map(|value| split(&columns, value)).collect();
    Ok((Box::new(rows.map(move |row| row.map(&divided))), names))
}

fn separator(given: &GivenOptions) -> Option<&[u8]> {
    let usual = if given.has("csv") {
        Some(&b","[..])
    } else {
        given.value("header").and(Some(&b"\t"[..]))
    };
    given.value("colsep").or(usual)
}

fn columns(given: &GivenOptions) -> Result<Option<Columns>, ParallelError> {
    Ok(match (separator(given), given.has("csv")) {
        (None, _) => None,
        (Some(pattern), false) => Some(Columns::At(regex(pattern)?)),
        (Some(&[separator]), true) => Some(Columns::Csv { separator }),
        (Some(_), true) => {
            return Err(ParallelError::CsvSeparator);
        }
    })
}

fn header(lists: &mut [ListReader], given: &GivenOptions) -> Result<Row, ParallelError> {
    let mut names = Vec::new();
    if given.value("header").is_some_and(|header| header != b"0") {
        let separator = regex(separator(given).unwrap_or_default())?;
        for list in lists {
            let line = list.line()?.unwrap_or_default();
            let mut own = split_at(&separator, line.strip_suffix(b"\r").unwrap_or(&line));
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

fn split(columns: &Columns, value: Vec<u8>) -> Row {
    match columns {
        _ if value.is_empty() => vec![value],
        Columns::At(separator) => split_at(separator, &value),
        _ => {
            let value = value.strip_suffix(b"\r").unwrap_or(&value).to_vec();
            let fields = columns.split(&OsStringExt::from_vec(value));
            fields.into_iter().map(OsStringExt::into_vec).collect()
        }
    }
}

/// Divides `text` as Perl's `split` does: the groups of a separator are columns too, and an empty match makes no empty
/// column before it.
fn split_at(separator: &Regex, text: &[u8]) -> Row {
    let (mut columns, mut start) = (Vec::new(), 0);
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

/// `--link`: the lists advance together, and short ones begin again until the longest ends.
fn paired(mut lists: Vec<ListReader>) -> impl Iterator<Item = io::Result<Row>> {
    let (mut seen, mut index) = (vec![Vec::new(); lists.len()], 0);
    let mut next = move || {
        for (list, seen) in lists.iter_mut().zip(&mut seen) {
            seen.extend(list.next()?);
        }
        if seen.iter().all(|values| values.len() <= index) {
            return Ok(None);
        }
        if seen.iter().any(Vec::is_empty) {
            return Err(io::Error::other("--link cannot pair an empty list with the others"));
        }
        index += 1;
        Ok(Some(seen.iter().map(|values| values[(index - 1) % values.len()].clone()).collect()))
    };
    std::iter::from_fn(move || next().transpose())
}

/// All combinations of the groups of linked lists. The first group changes slowest.
fn combined(lists: Vec<ListReader>, links: Vec<bool>) -> impl Iterator<Item = io::Result<Row>> {
    let mut groups: Vec<Vec<ListReader>> = Vec::new();
    for (list, is_linked) in lists.into_iter().zip(links) {
        match groups.last_mut().filter(|_| is_linked) {
            Some(group) => group.push(list),
            None => groups.push(vec![list]),
        }
    }
    let mut combinations = Combinations { groups, read: Vec::new(), positions: Vec::new() };
    std::iter::from_fn(move || combinations.next().transpose()).fuse()
}

/// Reads each group only as far as the next row needs it.
struct Combinations {
    groups: Vec<Vec<ListReader>>,
    /// The rows of each group so far; of the first group, only the current one.
    read: Vec<Vec<Row>>,
    /// The current row of each group.
    positions: Vec<usize>,
}

impl Combinations {
    fn next(&mut self) -> io::Result<Option<Row>> {
        let has_row = if self.read.is_empty() { self.begin()? } else { self.advance()? };
        let current =
            self.read.iter().zip(&self.positions).flat_map(|(rows, position)| &rows[*position]);
        Ok(has_row.then(|| current.cloned().collect()))
    }

    /// An empty list beside others counts as one empty argument.
    fn begin(&mut self) -> io::Result<bool> {
        let mut has_any = false;
        for group in &mut self.groups {
            let first = group.iter_mut().map(ListReader::next).collect::<io::Result<Vec<_>>>()?;
            has_any |= first.iter().any(Option::is_some);
            self.read.push(vec![first.into_iter().map(Option::unwrap_or_default).collect()]);
            self.positions.push(0);
        }
        Ok(has_any)
    }

    fn advance(&mut self) -> io::Result<bool> {
        for (index, group) in self.groups.iter_mut().enumerate().rev() {
            let (rows, position) = (&mut self.read[index], &mut self.positions[index]);
            if *position + 1 == rows.len() && !group.is_empty() {
                let row: io::Result<Option<Row>> = group.iter_mut().map(ListReader::next).collect();
                rows.extend(row?);
            }
            if *position + 1 < rows.len() {
                match index {
                    0 => drop(rows.remove(0)),
                    _ => *position += 1,
                }
                return Ok(true);
            }
            // Linked lists end with the shortest.
            group.clear();
            *position = 0;
        }
        Ok(false)
    }
}
