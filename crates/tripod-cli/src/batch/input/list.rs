//! One list of arguments: from the command line, a file or standard input.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, IsTerminal, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use tripod_os::exec::argument_bytes_max;

use super::lines::{self, LineCleaner};
use super::{columns, words};

/// Where a list is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ListOrigin {
    Given(Vec<OsString>),
    Stdin,
    File(PathBuf),
}

/// How a file is divided into arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Items {
    Lines,
    /// Each ends with this byte.
    EndingIn(u8),
    /// Separated by blanks, with quotes, as for `xargs`.
    Words,
    /// Lines of such words, as for `xargs -L`. Blank lines do not count, and a line that ends in a blank continues
    /// in the next.
    LinesOfWords,
    /// Lines with quoted fields, which may contain line ends.
    Csv {
        separator: u8,
    },
}

#[derive(Debug)]
pub(super) enum List {
    Given(std::vec::IntoIter<OsString>),
    Read(Box<StreamedList>),
}

/// A list that is read while commands run.
#[derive(Debug)]
pub(super) struct StreamedList {
    reader: BufReader<InputFile>,
    items: Items,
    lines: LineCleaner,
    /// The byte that ends a line; unknown before the first one.
    line_end: Option<u8>,
    /// Blank lines that were read. At the end of the list, they are not arguments.
    blank: usize,
    /// The items after those blank lines, in reverse order.
    next: Vec<OsString>,
}

/// A file or standard input.
#[derive(Debug)]
pub(super) enum InputFile {
    Stdin(io::Stdin),
    File(File, PathBuf),
    #[cfg(test)]
    Bytes(io::Cursor<Vec<u8>>),
    #[cfg(test)]
    Pipe(io::PipeReader),
}

impl List {
    pub(super) fn open(origin: ListOrigin, items: Items) -> io::Result<Self> {
        match origin {
            ListOrigin::Given(arguments) => Ok(Self::Given(arguments.into_iter())),
            origin => Ok(Self::Read(Box::new(StreamedList::new(
                InputFile::open(origin)?,
                1 << 16,
                items,
            )))),
        }
    }

    /// Whether the user types the arguments.
    pub(super) fn is_terminal(&self) -> bool {
        match self {
            Self::Read(reading) => {
                matches!(reading.reader.get_ref(), InputFile::Stdin(stdin) if stdin.is_terminal())
            }
            Self::Given(_) => false,
        }
    }

    pub(super) fn next(&mut self) -> io::Result<Option<OsString>> {
        match self {
            Self::Given(arguments) => Ok(arguments.next()),
            Self::Read(reading) => reading.next(),
        }
    }

    /// Whether the next argument may have to be waited for.
    pub(super) fn may_wait(&self) -> bool {
        match self {
            Self::Given(_) => false,
            Self::Read(reading) => reading.may_wait(),
        }
    }
}

impl StreamedList {
    fn new(reader: InputFile, capacity: usize, items: Items) -> Self {
        let reader = BufReader::with_capacity(capacity, reader);
        Self {
            reader,
            items,
            lines: LineCleaner::default(),
            line_end: None,
            blank: 0,
            next: Vec::new(),
        }
    }

    fn next(&mut self) -> io::Result<Option<OsString>> {
        loop {
            if self.blank > 0 && !self.next.is_empty() {
                self.blank -= 1;
                return Ok(Some(OsString::new()));
            }
            if let Some(item) = self.next.pop() {
                return Ok(Some(item));
            }
            let Some(item) = self.read_item()? else { return Ok(None) };
            match self.items {
                Items::Words => self.next = words::split(item.as_encoded_bytes())?,
                Items::LinesOfWords if words::split(item.as_encoded_bytes())?.is_empty() => {}
                Items::EndingIn(_) | Items::LinesOfWords => return Ok(Some(item)),
                Items::Lines | Items::Csv { .. } if item.is_empty() => self.blank += 1,
                Items::Lines | Items::Csv { .. } => self.next.push(item),
            }
        }
    }

    /// Reads up to the next separator; a CSV record up to the end of its last field.
    fn read_item(&mut self) -> io::Result<Option<OsString>> {
        if self.line_end.is_none() {
            let is_csv = matches!(self.items, Items::Csv { .. });
            match self.reader.fill_buf()? {
                // A terminal reports its end only once.
                [] => return Ok(None),
                start => self.line_end = Some(lines::end_of(start, is_csv)),
            }
        }
        let end = self.separator();
        let Some(mut item) = next_item(&mut self.reader, end)? else { return Ok(None) };
        if matches!(self.items, Items::EndingIn(separator) if separator != b'\n') {
            return Ok(Some(item));
        }
        self.lines.clean(&mut item)?;
        while self.items == Items::LinesOfWords
            && words::is_continued(item.as_encoded_bytes())
            && let Some(mut line) = next_item(&mut self.reader, end)?
        {
            self.lines.clean(&mut line)?;
            // The blank before it may be escaped.
            item.push(" ");
            item.push(line);
        }
        if let Items::Csv { separator } = self.items {
            while columns::is_open(item.as_encoded_bytes(), separator) {
                let Some(mut line) = next_item(&mut self.reader, end)? else {
                    let error =
                        "a quoted field does not end; quote a quotation mark by another one";
                    return Err(io::Error::new(ErrorKind::InvalidData, error));
                };
                self.lines.clean(&mut line)?;
                item.push("\n");
                item.push(line);
            }
        }
        Ok(Some(item))
    }

    fn separator(&self) -> u8 {
        match self.items {
            Items::EndingIn(separator) => separator,
            Items::Lines | Items::Words | Items::LinesOfWords | Items::Csv { .. } => {
                self.line_end.unwrap_or(b'\n')
            }
        }
    }

    fn may_wait(&self) -> bool {
        let separator = self.separator();
        let buffered = self.reader.buffer();
        // Blank lines alone are no argument yet.
        let text_start = buffered.iter().position(|b| *b != separator).unwrap_or(buffered.len());
        self.next.is_empty() && !buffered[text_start..].contains(&separator)
    }
}

/// Reads one item, or `None` at the end.
///
/// An argument that is too long for the kernel is cut, but stays too long. Its command then fails
/// with the reason, and a file without separators does not fill the memory.
fn next_item(reader: &mut BufReader<InputFile>, separator: u8) -> io::Result<Option<OsString>> {
    let kept_max = argument_bytes_max() + 1;
    let mut item = Vec::new();
    // A buffer is far smaller than the address space, so no length is lost here.
    let len = reader.by_ref().take(kept_max as u64).read_until(separator, &mut item)?;
    if item.last() == Some(&separator) {
        item.pop();
    } else if len == kept_max {
        reader.skip_until(separator)?;
        // The vector may have twice the capacity that it needs.
        item.shrink_to_fit();
    }
    Ok((len > 0).then(|| OsString::from_vec(item)))
}

impl InputFile {
    pub(super) fn open(origin: ListOrigin) -> io::Result<Self> {
        let path = match origin {
            ListOrigin::Given(_) => return Err(ErrorKind::Unsupported.into()),
            ListOrigin::Stdin => return Ok(Self::Stdin(io::stdin())),
            ListOrigin::File(path) => path,
        };
        let file = File::open(&path)?;
        if file.metadata()?.is_dir() {
            return Err(ErrorKind::IsADirectory.into());
        }
        Ok(Self::File(file, path))
    }
}

impl Read for InputFile {
    /// The errors name the file.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Stdin(stdin) => stdin.read(buffer),
            Self::File(file, path) => file.read(buffer).map_err(|error| {
                io::Error::new(error.kind(), format!("{}: {error}", path.display()))
            }),
            #[cfg(test)]
            Self::Bytes(bytes) => bytes.read(buffer),
            #[cfg(test)]
            Self::Pipe(pipe) => pipe.read(buffer),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A list that is read from `text`, in pieces of `capacity`.
    pub(in super::super) fn list(text: &[u8], capacity: usize, items: Items) -> List {
        let reader = InputFile::Bytes(io::Cursor::new(text.to_vec()));
        List::Read(Box::new(StreamedList::new(reader, capacity, items)))
    }

    pub(in super::super) fn piped(pipe: io::PipeReader) -> List {
        List::Read(Box::new(StreamedList::new(InputFile::Pipe(pipe), 1 << 16, Items::Lines)))
    }

    fn read_all(text: &[u8], items: Items) -> Vec<OsString> {
        let mut list = list(text, 16, items);
        std::iter::from_fn(|| list.next().unwrap()).collect()
    }

    #[test]
    fn each_line_is_an_argument_but_blank_ones_at_the_end() {
        assert_eq!(
            read_all(b"a\n\n b c \n\n\nlast", Items::Lines),
            ["a", "", " b c ", "", "", "last"]
        );
        assert_eq!(read_all(b"a\n", Items::Lines), ["a"]);
        assert_eq!(read_all(b"\na\n\n\r\n", Items::Lines), ["", "a", "", "\r"]);
        assert_eq!(read_all(b"a\r\n\r\nb\r\n\r\n", Items::Lines), ["a", "", "b"]);
        assert_eq!(read_all(b"\n\n", Items::Lines), Vec::<OsString>::new());
        assert_eq!(read_all(b"", Items::Lines), Vec::<OsString>::new());
    }

    #[test]
    fn with_nul_a_newline_is_part_of_the_argument() {
        let read = read_all(b"a\nb\0\xff\0\0", Items::EndingIn(0));
        assert_eq!(read, ["a\nb".into(), OsString::from_vec(vec![255]), "".into()]);
    }

    #[test]
    fn arguments_longer_than_the_buffer_are_whole() {
        let long = "x".repeat(100_000);
        assert_eq!(read_all(format!("{long}\nb\n").as_bytes(), Items::Lines), [&long, "b"]);
    }

    #[test]
    fn an_argument_that_is_too_long_is_cut_and_stays_too_long() {
        let text = format!("{}\nnext\n", "x".repeat(3 * argument_bytes_max()));
        let read = read_all(text.as_bytes(), Items::Lines);
        assert_eq!((read[0].len(), &read[1]), (argument_bytes_max() + 1, &OsString::from("next")));
    }

    #[test]
    fn words_are_read_from_line_after_line() {
        let read = read_all(b"one two\n'3 4'  \n\nfive", Items::Words);
        assert_eq!(read, ["one", "two", "3 4", "five"]);
    }

    #[test]
    fn a_record_goes_on_where_a_quoted_field_has_a_line_end() {
        let csv = Items::Csv { separator: b',' };
        let read = read_all(b"a,\"b\r\nc\"\r\nd,e\r\n", csv);
        assert_eq!(read, ["a,\"b\nc\"", "d,e"]);
        let error = list(b"a,\"b\nc", 16, csv).next().unwrap_err();
        assert!(error.to_string().contains("does not end"), "{error}");
    }

    #[test]
    fn blank_lines_alone_do_not_promise_an_argument() {
        let mut list = list(b"a\n\n\nb\n", 16, Items::Lines);
        assert!(list.may_wait(), "nothing was read");
        assert_eq!(list.next().unwrap().unwrap(), "a");
        assert!(!list.may_wait(), "b is there");
        let mut list = self::list(b"a\n\n\nb", 16, Items::Lines);
        list.next().unwrap();
        assert!(list.may_wait(), "b may go on");
    }
}
