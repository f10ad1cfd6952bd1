//! One list of arguments of `tripod parallel`: where it comes from, and how its arguments are read.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, IsTerminal};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use tripod_text::console::say;

use super::error::ParallelError;
use super::notation::{is_space, unescape};
use crate::getopt::GivenOptions;
use crate::replace_all;
use tripod_batch::input::splitter::{RECORD_BYTES_MAX, ReadError, SplitFormat, Splitter};
use tripod_batch::input::{ArgumentList, Csv, ListOrigin, ListSpec};

/// How arguments are written.
#[derive(Debug, Clone)]
pub(super) struct ListSyntax {
    /// The text between two arguments. It is never empty.
    delimiter: Vec<u8>,
    /// The argument at which a list ends.
    end: Option<Vec<u8>>,
    skips_blank: bool,
    /// Whether an argument that ends in a blank continues in the next one.
    continues: bool,
}

/// A list that is being read.
pub(super) struct ListReader {
    /// `None` for standard input, whose buffer several lists can share.
    reader: Option<Box<dyn BufRead + Send>>,
    /// The file, for error messages.
    path: Option<PathBuf>,
    splitter: Splitter,
    syntax: ListSyntax,
    /// The next argument, if it was read ahead.
    peeked: Option<OsString>,
    is_over: bool,
    is_first: bool,
    has_had_nul: bool,
}

/// Takes the lists from the end of `words`, and adds the lists of `-a`.
pub(super) fn split_off(
    words: &mut Vec<OsString>,
    given: &GivenOptions,
) -> Result<Vec<ListSpec>, ParallelError> {
    let separators = [("arg-sep", &b":::"[..]), ("arg-file-sep", b"::::")];
    let [of_words, of_files] = separators.map(|(name, text)| given.value(name).unwrap_or(text));
    // For a separator: whether files follow it, and whether it links lists.
    let separator = |word: &OsString| match word.as_bytes() {
        word if word == of_words || word == of_files => Some((word == of_files, false)),
        [word @ .., b'+'] if word == of_words || word == of_files => Some((word == of_files, true)),
        _ => None,
    };
    let start = words.iter().position(|word| separator(word).is_some()).unwrap_or(words.len());
    let rest = words.split_off(start);
    let file = |name: &OsStr, is_linked| {
        let origin = if name == "-" { ListOrigin::Stdin } else { ListOrigin::File(name.into()) };
        ListSpec { origin, is_linked }
    };
    let mut lists: Vec<_> =
        given.all("arg-file").map(|f| file(OsStr::from_bytes(f), false)).collect();
    // A lone separator begins no list, so standard input is read.
    for group in rest.chunk_by(|_, next| separator(next).is_none()).filter(|_| rest.len() > 1) {
        match separator(&group[0]).unwrap_or_default() {
            (true, is_linked) => lists.extend(group[1..].iter().map(|name| file(name, is_linked))),
            (false, is_linked) => {
                lists.push(ListSpec { origin: ListOrigin::Given(group[1..].to_vec()), is_linked });
            }
        }
    }
    if given.has("arg-file") && !given.has("link") && lists.iter().any(|list| list.is_linked) {
        return Err(ParallelError::Refused {
            reason: "with -a, it is unclear what :::+ links to",
            hint: "write `:::: FILE` instead",
        });
    }
    Ok(lists)
}

impl ListSyntax {
    /// Reads the syntax from the options. `continues` says that an argument that ends in a blank
    /// continues in the next one, as with `-L`.
    pub(super) fn from_options(
        given: &GivenOptions,
        continues: bool,
    ) -> Result<Self, ParallelError> {
        let usual = vec![if given.has("null") { 0 } else { b'\n' }];
        let delimiter = given.value("delimiter").map_or(usual, unescape);
        if delimiter.is_empty() {
            return Err(ParallelError::Refused {
                reason: "-d needs a text",
                hint: "-0 is for NUL, and -d '\\n\\n' for paragraphs",
            });
        }
        let end = given.iter().filter(|(name, _)| matches!(*name, "E" | "eof")).last();
        let end = end.and_then(|(_, end)| end).filter(|end| !matches!(*end, b"" | b"0"));
        let skips_blank = given.has("no-run-if-empty");
        Ok(Self { delimiter, end: end.map(<[u8]>::to_vec), skips_blank, continues })
    }

    fn format(&self, csv: Option<Csv>) -> SplitFormat {
        SplitFormat::Delimited { delimiter: self.delimiter.clone(), csv }
    }
}

impl ListReader {
    pub(super) fn open(origin: ListOrigin, syntax: ListSyntax) -> Result<Self, ParallelError> {
        let path = if let ListOrigin::File(path) = &origin { Some(path.clone()) } else { None };
        let reader: Option<Box<dyn BufRead + Send>> = match origin {
            // A word that contains the delimiter is several arguments, as in GNU parallel.
            ListOrigin::Given(words) => {
                let ended = |word: OsString| [word.into_vec(), syntax.delimiter.clone()].concat();
                Some(Box::new(Cursor::new(words.into_iter().flat_map(ended).collect::<Vec<_>>())))
            }
            ListOrigin::Stdin => None,
            ListOrigin::File(name) => Some(Box::new(BufReader::new(open(&name)?))),
        };
        if reader.is_none() && io::stdin().is_terminal() {
            say("reading arguments from the terminal, one per line; end with Ctrl-D");
        }
        Ok(Self {
            reader,
            path,
            splitter: Splitter::new(syntax.format(None), RECORD_BYTES_MAX),
            syntax,
            peeked: None,
            is_over: false,
            is_first: true,
            has_had_nul: false,
        })
    }

    /// Reads the further lines as rows of CSV, whose quoted fields may contain the delimiter.
    pub(super) fn set_csv(&mut self, csv: Csv) {
        self.splitter.set_format(self.syntax.format(Some(csv)));
    }

    /// Gives the list one empty argument if it has none, and returns whether the list was empty.
    pub(super) fn pad_if_empty(&mut self) -> io::Result<bool> {
        let first = self.read_argument()?;
        let is_empty = first.is_none();
        self.peeked = Some(first.unwrap_or_default());
        Ok(is_empty)
    }

    fn read_argument(&mut self) -> io::Result<Option<OsString>> {
        let mut value = Vec::new();
        while let Some(line) = self.line()? {
            let syntax = &self.syntax;
            if syntax.end.as_ref() == Some(&line) {
                self.is_over = true;
                break;
            }
            if syntax.skips_blank && value.is_empty() && line.iter().all(is_space) {
                continue;
            }
            self.splitter.join(&mut value, &line).map_err(|error| self.describe(error.into()))?;
            if !(syntax.continues && value.last().is_some_and(is_space)) {
                return Ok(Some(self.without_nul(value)));
            }
        }
        Ok((!value.is_empty()).then(|| self.without_nul(value)))
    }

    /// The raw text up to the next delimiter.
    pub(super) fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let record = match &mut self.reader {
            _ if self.is_over => Ok(None),
            Some(reader) => self.splitter.read(reader),
            None => self.splitter.read(&mut io::stdin().lock()),
        };
        let line = record.map_err(|error| self.describe(error))?.map(|record| record.text);
        if std::mem::take(&mut self.is_first) && self.syntax.delimiter == b"\n" {
            warn_of_windows(line.as_deref().unwrap_or_default());
        }
        Ok(line)
    }

    fn describe(&self, error: ReadError) -> io::Error {
        ParallelError::ReadArguments(error.in_file(self.path.as_deref())).into()
    }

    /// Replaces NUL bytes, which no program can receive in an argument.
    fn without_nul(&mut self, value: Vec<u8>) -> OsString {
        if value.contains(&0) && !std::mem::replace(&mut self.has_had_nul, true) {
            say("a NUL byte in an argument is passed as \\0; -0 reads arguments that end with NUL");
        }
        OsString::from_vec(replace_all(&value, b"\0", b"\\0"))
    }
}

impl ArgumentList for ListReader {
    fn next(&mut self) -> io::Result<Option<OsString>> {
        self.peeked.take().map_or_else(|| self.read_argument(), |peeked| Ok(Some(peeked)))
    }
}

/// Warns of a byte-order mark or CR, which GNU parallel leaves in the arguments.
fn warn_of_windows(first_line: &[u8]) {
    match first_line {
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            say("the first argument begins with a byte-order mark; save the list as plain UTF-8");
        }
        [.., b'\r'] => say("the arguments end with CR; -d '\\r\\n' reads lines from Windows"),
        _ => {}
    }
}

/// The file of a list as the command line names it; `None` for a list of words.
pub(super) fn file_name(list: &ListSpec) -> Option<&Path> {
    match &list.origin {
        ListOrigin::Given(_) => None,
        ListOrigin::Stdin => Some(Path::new("-")),
        ListOrigin::File(path) => Some(path),
    }
}

pub(super) fn open(name: &Path) -> Result<File, ParallelError> {
    File::open(name).map_err(ParallelError::file("open", name))
}
