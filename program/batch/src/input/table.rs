//! Finds the separator and the header of a table as a spreadsheet or a person has saved it.
//!
//! The command decides. If the table has the columns that the command uses when it is read as the
//! options say, it is read that way. Only otherwise are other separators tried, and other lines as
//! the header. So no guess changes a run that works without it.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use regex::bytes::RegexBuilder;
use tripod_text::console::say;
use tripod_text::units::plural;

use super::columns::Columns;
use super::csv::Csv;
use super::list::{List, StreamedList};
use super::{Input, remarks};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header must be among the first lines of a table.
const TOP_LINES_MAX: usize = 30;
/// A sample sheet may have whole sections before its header.
const SHEET_TOP_LINES_MAX: usize = 1000;

/// The names of the columns of all lists.
#[derive(Debug, Default)]
pub struct Header {
    pub names: Vec<Vec<u8>>,
    /// Whether a placeholder may differ from its column's name in letter case, blanks and
    /// punctuation.
    pub is_loose: bool,
    /// How many of the names each list has.
    pub(super) widths: Vec<usize>,
}

/// What the command lacks if a table has certain columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    Name,
    Position,
}

/// Says what the command lacks if the first line of the table has these fields, and the names are
/// compared loosely or not.
type Need<'a> = &'a dyn Fn(Vec<OsString>, bool) -> Option<Lack>;

/// Finds the start and the columns of a table among `lists`, and takes the first line of each list
/// if it has names.
pub(super) fn read_header(
    lists: &mut [(List, bool)],
    input: &mut Input,
    need: impl Fn(&Header, usize) -> Option<Lack>,
) -> io::Result<Header> {
    let as_names = |fields: Vec<OsString>| fields.into_iter().map(OsString::into_vec).collect();
    let is_streamed = |(list, _): &(List, bool)| matches!(list, List::Streamed(_));
    let mut is_loose = false;
    let first_table = lists.iter().position(is_streamed).filter(|_| input.is_table());
    if let Some(index) = first_table {
        let mut first_rows = Vec::new();
        for (list, _) in lists.iter_mut() {
            let line = list.peek()?.unwrap_or_default();
            first_rows.push(fields(input.columns.as_ref(), &line));
        }
        // All lists share one separator, so it can change only for a single table.
        input.has_own_separator |= lists.iter().filter(|list| is_streamed(list)).count() > 1;
        let has_header = input.has_header;
        let need_of_table = |fields: Vec<OsString>, is_loose| {
            let row =
                [first_rows[..index].concat(), fields, first_rows[index + 1..].concat()].concat();
            let count = row.len();
            let names = if has_header { as_names(row) } else { Vec::new() };
            need(&Header { names, is_loose, ..Header::default() }, count)
        };
        if let Some(list) = lists[index].0.as_streamed() {
            is_loose = find(list, input, &need_of_table)?;
        }
        let tables = lists.iter_mut().filter_map(|(list, _)| list.as_streamed());
        tables.for_each(|list| list.set_table(input.columns.as_ref()));
    }
    let mut header = Header { is_loose, ..Header::default() };
    for (list, _) in lists.iter_mut().filter(|_| input.has_header) {
        let split = |line: OsString| {
            input.columns.as_ref().map_or(vec![line.clone()], |it| it.split(&line))
        };
        let names = list.next_text()?.map(split).unwrap_or_default();
        header.widths.push(names.len());
        header.names.extend(as_names(names));
    }
    Ok(header)
}

/// Sets the columns of `input`, and skips the lines of `list` above the table. Returns whether
/// names are compared loosely.
fn find(list: &mut StreamedList, input: &mut Input, need: Need<'_>) -> io::Result<bool> {
    let mut is_separator_known = input.has_own_separator;
    while let Some(line) = list.peek_line(0)? {
        match line.as_bytes().trim_ascii_end() {
            [] => {}
            [b'`', b'`', b'`', language @ ..] if language.iter().all(u8::is_ascii_alphanumeric) => {
                list.expect_fence();
            }
            // Excel follows such a line, and does not show it.
            [b's', b'e', b'p', b'=', separator]
                if matches!(input.columns, Some(Columns::Csv(_))) =>
            {
                if !std::mem::replace(&mut is_separator_known, true) {
                    input.columns = Some(Columns::Csv(Csv::new(*separator)));
                }
            }
            _ => break,
        }
        list.skip_lines(1);
    }
    let Some(first) = list.peek_line(0)? else { return Ok(false) };
    let others = SEPARATORS.into_iter().filter(|_| !is_separator_known);
    let others = others.map(|separator| Some(Columns::Csv(Csv::new(separator))));
    let mut candidates = Vec::from_iter([input.columns.clone()].into_iter().chain(others));
    let given = fields(input.columns.as_ref(), &first);
    let has_one_column = given.len() == 1 && input.columns.is_some();
    match need(given, false) {
        Some(Lack::Name) => return find_header(list, input, &candidates, need),
        Some(Lack::Position) if has_one_column => {
            candidates.retain(|columns| need(fields(columns.as_ref(), &first), false).is_none());
            if let [columns] = &candidates[..] {
                input.columns.clone_from(columns);
            }
        }
        _ => {}
    }
    if let Some(Columns::Csv(csv)) = input.columns
        && !input.is_quiet
        && (fields(input.columns.as_ref(), &first).len() == 1 || !is_separator_known)
    {
        remarks::warn_of_separator(&first, csv);
    }
    Ok(false)
}

/// Looks for the only line that names all columns of the command. Without such a line, the command
/// is refused for its unknown name.
fn find_header(
    list: &mut StreamedList,
    input: &mut Input,
    candidates: &[Option<Columns>],
    need: Need<'_>,
) -> io::Result<bool> {
    let mut headers = Vec::new();
    for index in 0..if input.is_sheet { SHEET_TOP_LINES_MAX } else { TOP_LINES_MAX } {
        // A line that ends within quotes is only a part of a row, and so is the next line.
        let is_whole =
            |line: &OsString| line.as_bytes().iter().filter(|it| **it == b'"').count() % 2 == 0;
        let Some(line) = list.peek_line(index)?.filter(is_whole) else { break };
        let fitting =
            candidates.iter().filter(|it| need(fields(it.as_ref(), &line), true).is_none());
        // Of equally good separators, the first one wins.
        let best = fitting.rev().max_by_key(|columns| fields(columns.as_ref(), &line).len());
        headers.extend(best.map(|columns| (index, with_blanks_of(&line, columns.clone()))));
        if input.is_sheet && !headers.is_empty() {
            break;
        }
    }
    if headers.is_empty() {
        // Unless the header has several lines, the command will be refused. With the best
        // separator, the message names the column that is really missing.
        let first = list.peek_line(0)?.unwrap_or_default();
        let best = candidates.iter().rev().max_by_key(|it| fields(it.as_ref(), &first).len());
        input.columns = best.cloned().flatten();
        return Ok(true);
    }
    let [(index, columns)] = &headers[..] else { return Ok(false) };
    if *index > 0 && !input.is_quiet && !input.is_sheet {
        say(format_args!("skipping {} above the names of the columns", plural(*index, "line")));
    }
    list.skip_lines(*index);
    input.columns.clone_from(columns);
    Ok(true)
}

/// Makes the blanks after a separator a part of the separator, if the `header` has a blank after
/// each.
fn with_blanks_of(header: &OsString, columns: Option<Columns>) -> Option<Columns> {
    let names = fields(columns.as_ref(), header);
    if names.len() == 1 || !names[1..].iter().all(|name| name.as_bytes().starts_with(b" ")) {
        return columns;
    }
    Some(match columns? {
        Columns::Csv(csv) => Columns::Csv(Csv { skips_blanks: true, ..csv }),
        Columns::At(pattern) => {
            let wider = RegexBuilder::new(&format!("(?:{pattern}) *")).unicode(false).build();
            Columns::At(wider.unwrap_or(pattern))
        }
        Columns::Words => Columns::Words,
    })
}

/// The fields of `line`. Unlike [`Columns::split`], this never warns.
pub(super) fn fields(columns: Option<&Columns>, line: &OsString) -> Vec<OsString> {
    match columns {
        Some(Columns::At(separator)) => {
            separator.split(line.as_bytes()).map(|it| OsString::from_vec(it.to_vec())).collect()
        }
        Some(columns) => columns.split(line),
        None => vec![line.clone()],
    }
}

/// Whether all `values` of a row are empty, or only blanks.
pub(super) fn is_blank_row(values: &[OsString]) -> bool {
    values.iter().all(|value| value.as_bytes().trim_ascii().is_empty())
}
