//! One list of arguments: from the command line, a file or standard input.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, IsTerminal, Read, Seek};
use std::mem;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use tripod_text::printable::{label, one_line};

use super::columns::Columns;
use super::lines::{self, LineCleaner};
use super::splitter::{
    InputPosition, RECORD_BYTES_MAX, ReadError, Record, RecordEnd, SplitError, SplitFormat,
    Splitter,
};
use super::text::{InputText, LineEnd};
use super::{Input, remarks, table, words};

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

/// An argument of a list, or a row of a table.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) text: OsString,
    /// Whether the entry is a blank line, and the user has not asked for those.
    pub(super) is_blank: bool,
    position: InputPosition,
}

pub(super) enum List {
    /// The remaining arguments, and how many were taken.
    Given(std::vec::IntoIter<OsString>, u64),
    Streamed(Box<StreamedList>),
}

/// A list that is read while commands run.
pub(super) struct StreamedList {
    text: InputText,
    splitter: Splitter,
    /// The file, for error messages.
    path: Option<PathBuf>,
    name: String,
    is_terminal: bool,
    items: Items,
    cleaner: LineCleaner,
    /// Lines that were read to find the start of a table.
    peeked: VecDeque<Vec<u8>>,
    /// Whether the list began with a Markdown fence whose end is still to come.
    is_fenced: bool,
    keeps_blank: bool,
    is_trimmed: bool,
    columns: Option<Columns>,
    /// The words of an unfinished line, quoted for [`Columns::Words`].
    words: Vec<u8>,
    /// The next entry or error, if it has arrived.
    next: Option<Result<Entry, SplitError>>,
}

impl Entry {
    /// Names the entry in a message, given the name of its `list`.
    pub(super) fn describe(&self, list: &str) -> String {
        format!("{} of {list} (\"{}\")", self.position, label(&self.text, 60))
    }
}

impl List {
    pub(super) fn open(origin: ListOrigin, input: &Input) -> Result<Self, InputError> {
        if let ListOrigin::Given(arguments) = origin {
            return Ok(Self::Given(arguments.into_iter(), 0));
        }
        Ok(Self::streamed(origin.clone().open()?, origin, input))
    }

    /// Opens the list for a reader that takes nothing away from other readers. Returns `None` for a
    /// list that can be read only once, such as a pipe.
    pub(super) fn open_copy(origin: &ListOrigin, input: &Input) -> Option<Self> {
        let mut file = match origin {
            ListOrigin::Given(_) => return Self::open(origin.clone(), input).ok(),
            ListOrigin::Stdin => File::from(io::stdin().as_fd().try_clone_to_owned().ok()?),
            // Merely to open a named pipe would disturb its writer.
            ListOrigin::File(path) if !fs::metadata(path).ok()?.is_file() => return None,
            ListOrigin::File(path) => File::open(path).ok()?,
        };
        file.metadata().ok().filter(fs::Metadata::is_file)?;
        let offset = file.stream_position().ok()?;
        Some(Self::streamed(Box::new(FileFrom { file, offset }), origin.clone(), input))
    }

    fn streamed(reader: Box<dyn Read + Send>, origin: ListOrigin, input: &Input) -> Self {
        let mut list = StreamedList::new(BufReader::with_capacity(64 << 10, reader), input);
        match origin {
            ListOrigin::File(path) => {
                list.name = one_line(&path);
                list.path = Some(path);
            }
            _ => list.is_terminal = io::stdin().is_terminal(),
        }
        Self::Streamed(Box::new(list))
    }

    /// The name of the list in messages.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Given(..) => "a list after :::",
            Self::Streamed(list) => &list.name,
        }
    }

    /// The next entry; `None` at the end of the list.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        match self {
            Self::Given(arguments, count) => {
                *count += 1;
                let position = InputPosition::Item(*count);
                Ok(Iterator::next(arguments).map(|text| Entry { text, is_blank: false, position }))
            }
            Self::Streamed(list) => list.next(),
        }
    }

    /// The text of the next entry that is not blank.
    pub(super) fn next_text(&mut self) -> io::Result<Option<OsString>> {
        loop {
            match self.next()? {
                Some(entry) if entry.is_blank => {}
                entry => return Ok(entry.map(|entry| entry.text)),
            }
        }
    }

    /// The next argument or line, without taking it.
    pub(super) fn peek(&mut self) -> io::Result<Option<OsString>> {
        match self {
            Self::Given(arguments, _) => Ok(arguments.as_slice().first().cloned()),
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
        let Self::Streamed(list) = self else { return false };
        matches!(list.next, None | Some(Ok(Entry { is_blank: true, .. }))) && !list.text.is_over()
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
            name: "standard input".to_owned(),
            is_terminal: false,
            items: input.items,
            cleaner: LineCleaner::default(),
            peeked: VecDeque::new(),
            is_fenced: false,
            keeps_blank: input.keeps_blank,
            is_trimmed: input.is_sheet,
            columns: None,
            words: Vec::new(),
            next: None,
        }
    }

    /// Reads the further lines, including the peeked ones, as rows with these `columns`.
    pub(super) fn set_table(&mut self, columns: Option<&Columns>) {
        let csv = if let Some(Columns::Csv(csv)) = columns { Some(*csv) } else { None };
        self.splitter.set_format(SplitFormat::Delimited { delimiter: vec![b'\n'], csv });
        self.splitter.rewind(self.peeked.len());
        let lines = self.peeked.drain(..).flat_map(|line| line.into_iter().chain(*b"\n"));
        self.text.unread(lines.collect());
        self.columns = columns.cloned();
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

    fn next(&mut self) -> io::Result<Option<Entry>> {
        while self.next.is_none() {
            let Some(record) = self.read_record()? else {
                return Ok(self.take_words().map(|words| self.entry(words)));
            };
            self.next = self.entry_of(record).transpose();
        }
        let next = self.next.take().transpose().map_err(|error| self.describe(error.into()))?;
        self.next = self.next_in_buffer().transpose();
        Ok(next)
    }

    fn read_record(&mut self) -> io::Result<Option<Record>> {
        self.splitter.read(&mut self.text).map_err(|error| self.describe(error))
    }

    /// The next entry, if it has arrived whole.
    fn next_in_buffer(&mut self) -> Result<Option<Entry>, SplitError> {
        loop {
            let (len, record) = self.splitter.push(self.text.buffered())?;
            self.text.consume(len);
            let Some(record) = record else { return Ok(None) };
            if let Some(entry) = self.entry_of(record)? {
                return Ok(Some(entry));
            }
        }
    }

    /// The entry that `record` completes, if any.
    fn entry_of(&mut self, Record { text, end }: Record) -> Result<Option<Entry>, SplitError> {
        let is_verbatim = self.items == Items::EndingIn(0) || end == RecordEnd::Blank;
        let item = if is_verbatim { OsString::from_vec(text) } else { self.cleaner.clean(text) };
        let text = match self.items {
            Items::Lines => self.argument_of_line(item),
            Items::EndingIn(0 | b'\n') | Items::Words => Some(item),
            Items::EndingIn(_) if end == RecordEnd::Input => lines::without_line_ends(item),
            Items::EndingIn(_) => Some(item),
            Items::LinesOfWords => {
                self.splitter.join(&mut self.words, &words::quoted(&item))?;
                if end == RecordEnd::Delimiter { self.take_words() } else { None }
            }
        };
        Ok(text.map(|text| self.entry(text)))
    }

    fn entry(&self, text: OsString) -> Entry {
        let is_blank = !self.keeps_blank && self.is_blank(&text);
        Entry { text, is_blank, position: self.splitter.position() }
    }

    fn is_blank(&self, text: &OsString) -> bool {
        match self.items {
            // An empty word was written as a pair of quotes.
            Items::Words | Items::LinesOfWords => false,
            Items::EndingIn(0) => text.is_empty(),
            _ if self.columns.is_none() => lines::is_blank(text),
            _ => {
                !text.as_encoded_bytes().iter().any(u8::is_ascii_alphanumeric)
                    && table::is_blank_row(&table::fields(self.columns.as_ref(), text))
            }
        }
    }

    fn argument_of_line(&mut self, line: OsString) -> Option<OsString> {
        if self.is_fenced && line.as_encoded_bytes().trim_ascii() == b"```" {
            self.is_fenced = false;
            return None;
        }
        let line = match self.columns {
            None => lines::without_stray_blanks(line),
            Some(Columns::Csv(_)) => lines::with_plain_line_ends(line),
            Some(_) => line,
        };
        if !self.is_trimmed && !self.is_blank(&line) {
            remarks::warn_of_last_blank(&line);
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

/// Reads a file from an offset of its own, so that the position of the open file stays.
struct FileFrom {
    file: File,
    offset: u64,
}

impl Read for FileFrom {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read_at(buffer, self.offset)?;
        self.offset += len as u64;
        Ok(len)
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
            list.set_table(input.columns.as_ref());
        }
        List::Streamed(Box::new(list))
    }

    /// The arguments in `text`, which must be the same whether it arrives at once or in pieces.
    #[track_caller]
    fn read_with(text: &[u8], items: Items, columns: Option<Columns>) -> Vec<OsString> {
        let [whole, in_pieces @ ..] = [usize::MAX, 1, 2, 5].map(|len| {
            let mut list = list(Pieces::new(text, len), items, columns.clone());
            Vec::from_iter(std::iter::from_fn(|| list.next_text().unwrap()))
        });
        assert!(in_pieces.iter().all(|read| *read == whole), "{whole:?}, but {in_pieces:?}");
        whole
    }

    #[track_caller]
    fn read_all(text: &[u8], items: Items) -> Vec<OsString> {
        read_with(text, items, None)
    }

    #[test]
    fn each_line_with_text_is_an_argument() {
        for (text, expected) in [
            ("a\n\n b c \n\n\nlast", &["a", " b c ", "last"][..]),
            ("a\n", &["a"]),
            ("\na\nb\r\n \n \nc\n\r\n  \n", &["a", "b", "c"]),
            ("a\r\n\r\nb\r\n\r\n", &["a", "b"]),
            ("\n\n", &[]),
            ("", &[]),
        ] {
            assert_eq!(read_all(text.as_bytes(), Items::Lines), expected);
        }
    }

    #[test]
    fn with_nul_a_newline_is_part_of_the_argument() {
        let read = read_all(b"a\nb\0\xff\0\0 \0", Items::EndingIn(0));
        assert_eq!(read, ["a\nb".into(), OsString::from_vec(vec![255]), " ".into()]);
    }

    #[test]
    fn a_long_line_is_whole_even_if_it_has_a_cr() {
        let long = format!("a\r{}", "x".repeat(140_000));
        assert_eq!(read_all(format!("{long}\nb\n").as_bytes(), Items::Lines), [&long, "b"]);
    }

    #[test]
    fn a_list_may_be_saved_in_any_usual_way() {
        for (text, items, columns, expected) in [
            ("a b\n\n\u{e9}\n", Items::Lines, None, &["a b", "\u{e9}"][..]),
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
                for bytes in [text.into_bytes(), marked.into_bytes()] {
                    assert_eq!(read_with(&bytes, items, columns.clone()), expected, "{bytes:?}");
                }
                // No terminal sends UTF-16, so its end may be read twice.
                for bytes in utf16 {
                    let mut list = list(io::Cursor::<Vec<u8>>::new(bytes), items, columns.clone());
                    let read = std::iter::from_fn(|| list.next_text().unwrap());
                    assert_eq!(Vec::from_iter(read), expected);
                }
            }
        }
    }

    #[test]
    fn an_error_counts_the_peeked_lines_once_and_follows_the_arguments_before_it() {
        let mut list = list(&b"a\nb\n\"c\nd\n"[..], Items::Lines, CSV);
        assert_eq!([(); 2].map(|()| list.next_text().unwrap().unwrap()), ["a", "b"]);
        let error = list.next().unwrap_err().to_string();
        assert!(error.starts_with("a quoted field in line 3 does not end"), "{error}");
    }

    #[test]
    fn only_a_whole_argument_is_available_without_waiting() {
        for (text, items, columns, may_wait) in [
            ("a\nb\n", Items::Lines, None, false),
            ("a\nb", Items::Lines, None, true),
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
