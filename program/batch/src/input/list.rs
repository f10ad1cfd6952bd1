//! One list of arguments: from the command line, a file or standard input.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, IsTerminal, Read};
use std::mem;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use tripod_text::printable::one_line;

use super::columns::Columns;
use super::lines::{self, LineCleaner};
use super::splitter::{
    RECORD_BYTES_MAX, ReadError, Record, RecordEnd, SplitError, SplitFormat, Splitter,
};
use super::text::{InputText, LineEnd};
use super::{ArgumentList, Input, remarks, table, words};

/// Where a list of arguments comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListOrigin {
    Given(Vec<OsString>),
    Stdin,
    File(PathBuf),
}

/// Why the arguments cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("cannot read arguments from the command line: {}", ErrorKind::Unsupported)]
    NoFile,
    #[error("cannot read arguments from {}: {error}", one_line(path))]
    File { path: PathBuf, error: io::Error },
    #[error("cannot read arguments from the header: {0}")]
    Header(io::Error),
}

/// How a file is divided into arguments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Items {
    /// Lines, or the rows of a table.
    #[default]
    Lines,
    /// Each argument ends with this byte.
    EndingIn(u8),
    /// Arguments are separated by blanks and may be quoted, as for `xargs`.
    Words,
    /// Lines of words that may be quoted, as for `xargs -L`. Blank lines do not count, and a line
    /// that ends in a blank continues in the next.
    LinesOfWords,
}

pub(super) enum List {
    Given(std::vec::IntoIter<OsString>),
    Streamed(Box<StreamedList>),
}

/// A list that is read while commands run.
pub(super) struct StreamedList {
    text: InputText,
    splitter: Splitter,
    /// The file, for error messages.
    path: Option<PathBuf>,
    is_terminal: bool,
    items: Items,
    cleaner: LineCleaner,
    /// Lines that were read to find the start of a table.
    peeked: VecDeque<Vec<u8>>,
    /// Whether the list began with a Markdown fence whose end is still to come.
    is_fenced: bool,
    /// Whether the list is a table whose rows are skipped if all their `columns` are blank.
    skips_blank_rows: bool,
    is_trimmed: bool,
    columns: Option<Columns>,
    /// The words of an unfinished line, quoted for [`Columns::Words`].
    words: Vec<u8>,
    /// The blank lines that were read and not yet returned, each with how often it is repeated.
    /// Blank lines at the end of the list are not arguments.
    blank: VecDeque<(OsString, usize)>,
    /// The memory that `blank` has taken since it was last empty.
    blank_bytes: usize,
    /// The argument, or the error, that follows the pending blank lines.
    next: Option<Result<OsString, SplitError>>,
}

impl List {
    pub(super) fn open(origin: ListOrigin, input: &Input) -> Result<Self, InputError> {
        let (path, is_terminal) = match origin {
            ListOrigin::Given(arguments) => return Ok(Self::Given(arguments.into_iter())),
            ListOrigin::Stdin => (None, io::stdin().is_terminal()),
            ListOrigin::File(ref path) => (Some(path.clone()), false),
        };
        let list = StreamedList::new(BufReader::with_capacity(64 << 10, origin.open()?), input);
        Ok(Self::Streamed(Box::new(StreamedList { path, is_terminal, ..list })))
    }

    /// The next argument or line, without taking it.
    pub(super) fn peek(&mut self) -> io::Result<Option<OsString>> {
        match self {
            Self::Given(arguments) => Ok(arguments.as_slice().first().cloned()),
            Self::Streamed(list) => list.peek_line(0),
        }
    }

    pub(super) fn as_streamed(&mut self) -> Option<&mut StreamedList> {
        if let Self::Streamed(list) = self { Some(list) } else { None }
    }

    /// Whether the user types the arguments.
    pub(super) fn is_terminal(&self) -> bool {
        matches!(self, Self::Streamed(list) if list.is_terminal)
    }

    /// Whether reading the next argument may block.
    pub(super) fn may_wait(&self) -> bool {
        matches!(self, Self::Streamed(list) if list.next.is_none() && !list.text.is_over())
    }
}

impl ArgumentList for List {
    fn next(&mut self) -> io::Result<Option<OsString>> {
        match self {
            Self::Given(arguments) => Ok(arguments.next()),
            Self::Streamed(list) => list.next(),
        }
    }
}

impl StreamedList {
    pub(super) fn new(reader: impl BufRead + Send + 'static, input: &Input) -> Self {
        let is_csv = matches!(input.columns, Some(Columns::Csv(_)));
        let unknown = LineEnd::Unknown { is_csv, is_quoted: false };
        let (format, line_end) = match input.items {
            Items::Lines => (SplitFormat::ending_in(b'\n'), unknown),
            Items::EndingIn(delimiter) => (SplitFormat::ending_in(delimiter), LineEnd::AsWritten),
            Items::Words | Items::LinesOfWords => (words::FORMAT, unknown),
        };
        Self {
            text: InputText::new(Box::new(reader), input.items != Items::EndingIn(0), line_end),
            splitter: Splitter::new(format, RECORD_BYTES_MAX),
            path: None,
            is_terminal: false,
            items: input.items,
            cleaner: LineCleaner::default(),
            peeked: VecDeque::new(),
            is_fenced: false,
            skips_blank_rows: false,
            is_trimmed: input.trims_cells,
            columns: None,
            words: Vec::new(),
            blank: VecDeque::new(),
            blank_bytes: 0,
            next: None,
        }
    }

    /// Reads the further lines, including the peeked ones, as rows with these `columns`.
    pub(super) fn set_table(&mut self, columns: Option<&Columns>, skips_blank_rows: bool) {
        let csv = if let Some(Columns::Csv(csv)) = columns { Some(*csv) } else { None };
        self.splitter.set_format(SplitFormat::Delimited { delimiter: vec![b'\n'], csv });
        self.splitter.rewind(self.peeked.len());
        let lines = self.peeked.drain(..).flat_map(|line| line.into_iter().chain(*b"\n"));
        self.text.unread(lines.collect());
        (self.columns, self.skips_blank_rows) = (columns.cloned(), skips_blank_rows);
    }

    /// The line that comes after `index` further lines, without taking any of them. Only for use
    /// before [`set_table`](Self::set_table).
    pub(super) fn peek_line(&mut self, index: usize) -> io::Result<Option<OsString>> {
        while self.peeked.len() <= index
            && let Some(line) = self.read_record()?
        {
            self.peeked.push_back(line.text);
        }
        Ok(self.peeked.get(index).map(|line| self.cleaner.clean(line.clone())))
    }

    /// Drops lines that were [peeked](Self::peek_line).
    pub(super) fn skip_lines(&mut self, count: usize) {
        self.peeked.drain(..count);
    }

    pub(super) fn expect_fence(&mut self) {
        self.is_fenced = true;
    }

    fn next(&mut self) -> io::Result<Option<OsString>> {
        while self.next.is_none() {
            let Some(record) = self.read_record()? else { return Ok(self.take_words()) };
            self.next = self.argument_of(record).transpose();
        }
        if let Some(line) = self.take_blank_line() {
            return Ok(Some(line));
        }
        let next = self.next.take().transpose().map_err(|error| self.describe(error.into()))?;
        self.next = self.next_in_buffer().transpose();
        Ok(next)
    }

    fn read_record(&mut self) -> io::Result<Option<Record>> {
        self.splitter.read(&mut self.text).map_err(|error| self.describe(error))
    }

    /// The next argument, if it has arrived whole.
    fn next_in_buffer(&mut self) -> Result<Option<OsString>, SplitError> {
        loop {
            let (len, record) = self.splitter.push(self.text.buffered())?;
            self.text.consume(len);
            let Some(record) = record else { return Ok(None) };
            if let Some(argument) = self.argument_of(record)? {
                return Ok(Some(argument));
            }
        }
    }

    /// The argument that `record` completes, if any.
    fn argument_of(
        &mut self,
        Record { text, end }: Record,
    ) -> Result<Option<OsString>, SplitError> {
        let is_verbatim = self.items == Items::EndingIn(0) || end == RecordEnd::Blank;
        let item = if is_verbatim { OsString::from_vec(text) } else { self.cleaner.clean(text) };
        Ok(match self.items {
            Items::Lines => self.argument_of_line(item),
            Items::EndingIn(0 | b'\n') | Items::Words => Some(item),
            Items::EndingIn(_) if end == RecordEnd::Input => lines::without_line_ends(item),
            Items::EndingIn(_) => Some(item),
            Items::LinesOfWords => {
                self.splitter.join(&mut self.words, &words::quoted(&item))?;
                if end == RecordEnd::Delimiter { self.take_words() } else { None }
            }
        })
    }

    fn argument_of_line(&mut self, line: OsString) -> Option<OsString> {
        let is_blank_row = |list: &Self| {
            !line.as_encoded_bytes().iter().any(u8::is_ascii_alphanumeric)
                && table::is_blank_row(&table::fields(list.columns.as_ref(), &line))
        };
        if self.is_fenced && line.as_encoded_bytes().trim_ascii() == b"```" {
            self.is_fenced = false;
            return None;
        }
        if self.skips_blank_rows && is_blank_row(self) {
            return None;
        }
        if lines::is_blank(&line) {
            return self.hold_blank_line(line);
        }
        let line = match self.columns {
            None => lines::without_stray_blanks(line),
            Some(Columns::Csv(_)) => lines::with_plain_line_ends(line),
            Some(_) => line,
        };
        if !self.is_trimmed {
            remarks::warn_of_last_blank(&line);
        }
        Some(line)
    }

    /// Holds `line` back until a line with text follows. If the blank lines take too much memory,
    /// returns it instead.
    fn hold_blank_line(&mut self, line: OsString) -> Option<OsString> {
        match self.blank.back_mut() {
            Some((last, count)) if *last == line => *count += 1,
            _ if self.blank_bytes > RECORD_BYTES_MAX => return Some(line),
            _ => {
                self.blank_bytes += line.len() + size_of::<(OsString, usize)>();
                self.blank.push_back((line, 1));
            }
        }
        None
    }

    fn take_blank_line(&mut self) -> Option<OsString> {
        self.blank_bytes = 0;
        let (line, count) = self.blank.pop_front()?;
        if count > 1 {
            self.blank.push_front((line.clone(), count - 1));
        }
        Some(line)
    }

    fn take_words(&mut self) -> Option<OsString> {
        (!self.words.is_empty()).then(|| OsString::from_vec(mem::take(&mut self.words)))
    }

    fn describe(&self, error: ReadError) -> io::Error {
        error.in_file(self.path.as_deref())
    }
}

impl ListOrigin {
    /// Opens the file or standard input.
    pub(super) fn open(self) -> Result<Box<dyn Read + Send>, InputError> {
        let path = match self {
            Self::Given(_) => return Err(InputError::NoFile),
            Self::Stdin => return Ok(Box::new(io::stdin())),
            Self::File(path) => path,
        };
        match File::open(&path).and_then(|file| Ok((file.metadata()?.is_dir(), file))) {
            Ok((false, file)) => Ok(Box::new(NamedFile(file, path))),
            Ok(_) => Err(InputError::File { path, error: ErrorKind::IsADirectory.into() }),
            Err(error) => Err(InputError::File { path, error }),
        }
    }
}

/// A file whose read errors include its path.
struct NamedFile(File, PathBuf);

impl Read for NamedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer);
        read.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.1.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::Csv;
    use crate::input::splitter::reference::Pieces;

    const CSV: Option<Columns> = Some(Columns::Csv(Csv::new(b',')));

    fn list(from: impl Read + Send + 'static, items: Items, columns: Option<Columns>) -> List {
        let input = Input { items, columns, ..Input::default() };
        let mut list = StreamedList::new(BufReader::new(from), &input);
        if input.is_table() {
            list.peek_line(1).unwrap();
            list.set_table(input.columns.as_ref(), true);
        }
        List::Streamed(Box::new(list))
    }

    /// The arguments in `text`, which must be the same whether it arrives at once or in pieces.
    #[track_caller]
    fn read_with(text: &[u8], items: Items, columns: Option<Columns>) -> Vec<OsString> {
        let [whole, in_pieces @ ..] = [usize::MAX, 1, 2, 5].map(|len| {
            let mut list = list(Pieces::new(text, len), items, columns.clone());
            Vec::from_iter(std::iter::from_fn(|| list.next().unwrap()))
        });
        assert!(in_pieces.iter().all(|read| *read == whole), "{whole:?}, but {in_pieces:?}");
        whole
    }

    #[track_caller]
    fn read_all(text: &[u8], items: Items) -> Vec<OsString> {
        read_with(text, items, None)
    }

    #[test]
    fn each_line_is_an_argument_but_blank_ones_at_the_end() {
        for (text, expected) in [
            ("a\n\n b c \n\n\nlast", &["a", "", " b c ", "", "", "last"][..]),
            ("a\n", &["a"]),
            ("\na\nb\r\n \n \nc\n\r\n  \n", &["", "a", "b", " ", " ", "c"]),
            ("a\r\n\r\nb\r\n\r\n", &["a", "", "b"]),
            ("\n\n", &[]),
            ("", &[]),
        ] {
            assert_eq!(read_all(text.as_bytes(), Items::Lines), expected);
        }
    }

    #[test]
    fn with_nul_a_newline_is_part_of_the_argument() {
        let read = read_all(b"a\nb\0\xff\0\0", Items::EndingIn(0));
        assert_eq!(read, ["a\nb".into(), OsString::from_vec(vec![255]), "".into()]);
    }

    #[test]
    fn a_long_line_is_whole_even_if_it_has_a_cr() {
        let long = format!("a\r{}", "x".repeat(140_000));
        assert_eq!(read_all(format!("{long}\nb\n").as_bytes(), Items::Lines), [&long, "b"]);
    }

    #[test]
    fn a_list_may_be_saved_in_any_usual_way() {
        for (text, items, columns, expected) in [
            ("a b\n\n\u{e9}\n", Items::Lines, None, &["a b", "", "\u{e9}"][..]),
            ("a 'b c' \n\n\u{e9}\n", Items::Words, None, &["a", "b c", "\u{e9}"]),
            ("a \nb\nc\n", Items::LinesOfWords, None, &["a b ", "c "]),
            ("\"a\nb\",c\n,\nd,\"e\"\n", Items::Lines, CSV, &["\"a\nb\",c", "d,\"e\""]),
            ("a,b,\n", Items::EndingIn(b','), None, &["a", "b"]),
        ] {
            for line_end in ["\n", "\r\n", "\r"] {
                let text = text.replace('\n', line_end);
                let marked = format!("\u{feff}{text}");
                let utf16 = [u16::to_le_bytes, u16::to_be_bytes]
                    .map(|order| marked.encode_utf16().flat_map(order).collect());
                for bytes in [text.into_bytes(), marked.into_bytes()].into_iter().chain(utf16) {
                    assert_eq!(read_with(&bytes, items, columns.clone()), expected, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn an_error_counts_the_peeked_lines_once_and_follows_the_arguments_before_it() {
        let mut list = list(&b"a\nb\n\"c\nd\n"[..], Items::Lines, CSV);
        assert_eq!([(); 2].map(|()| list.next().unwrap().unwrap()), ["a", "b"]);
        let error = list.next().unwrap_err().to_string();
        assert!(error.starts_with("a quoted field in line 3 does not end"), "{error}");
    }

    #[test]
    fn blank_lines_are_not_held_back_without_limit() {
        let [spaces, tabs] = [" ", "\t"].map(|blank| blank.repeat(RECORD_BYTES_MAX / 16));
        let text = io::Cursor::new(format!("{spaces}\n{tabs}\n").repeat(9));
        assert_eq!(list(text, Items::Lines, None).next().unwrap(), Some(spaces.into()));
    }

    #[test]
    fn only_a_whole_argument_is_available_without_waiting() {
        for (text, items, columns, may_wait) in [
            ("a\n\n\nb\n", Items::Lines, None, false),
            ("a\n\n\nb", Items::Lines, None, true),
            ("a\n,\n\"b\nc", Items::Lines, CSV, true),
            ("a b ", Items::Words, None, false),
            ("a\nb \n", Items::LinesOfWords, None, true),
        ] {
            let mut list = list(text.as_bytes(), items, columns);
            list.next().unwrap();
            assert_eq!(list.may_wait(), may_wait, "{text:?}");
        }
    }
}
