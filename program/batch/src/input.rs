//! Reads the arguments: from the command line, files or standard input, one for each command or
//! several.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::{fs, io, iter};

use tokio::sync::mpsc;
use tripod_os::exec::argument_bytes_max;

use crate::output::ComposedCommand;
use crate::template::Values;
use blocks::BlockReader;
pub use blocks::{Block, RecordFormat};
pub use columns::Columns;
pub use combine::{ArgumentList, Combinations};
pub use csv::Csv;
pub use group::Grouping;
use group::Groups;
use list::List;
pub use list::{InputError, Items, ListOrigin};
pub use remarks::warn_of_quotes;
pub(crate) use sheet::Sheet;
pub use table::{Header, Lack};

mod blocks;
mod columns;
mod combine;
mod csv;
mod group;
mod lines;
mod list;
mod remarks;
mod sheet;
pub mod splitter;
mod table;
mod text;
mod utf16;
mod words;

/// The limits on reading ahead of the commands: the number of batches in flight, the arguments in
/// one batch, and the memory of all batches.
const BATCHES_AHEAD_MAX: usize = 128;
const BATCH_LEN_MAX: usize = 1024;
pub(crate) const READ_AHEAD_BYTES_MAX: usize = 32 << 20;
/// To choose the run to resume, at most this many batches of the input are read ahead and compared
/// with earlier runs.
const BATCHES_COMPARED_MAX: usize = 8;

/// The most memory that a batch takes, unless it has a long row: 256 KiB, or enough for two
/// arguments of the greatest length on a system with large pages.
fn batch_bytes_max() -> usize {
    (256 << 10).max(2 * (argument_bytes_max() + 1))
}

/// Where the arguments come from, and how they are divided among the commands.
#[derive(Debug, Default)]
pub struct Input {
    pub lists: Vec<ListSpec>,
    pub items: Items,
    pub columns: Option<Columns>,
    /// Whether the user has chosen the separator of the `columns`.
    pub has_own_separator: bool,
    /// Whether the first line of each list names its columns.
    pub has_header: bool,
    /// Whether all lists advance together, instead of giving all combinations.
    pub links_all: bool,
    pub skips_empty: bool,
    /// Whether the reader removes the blanks around values, so that they need no warning.
    pub trims_cells: bool,
    /// Whether the user may expect that blanks divide lines, as they do for xargs.
    pub suggests_words: bool,
    pub shuffles: bool,
    pub grouping: Grouping,
    /// Set if the input is data for the standard input of commands, and not their arguments.
    pub blocks: Option<BlockInput>,
}

/// Data for the standard input of commands.
#[derive(Debug)]
pub struct BlockInput {
    pub records: RecordFormat,
    /// The maximum number of blocks in memory. At this limit, reading waits until a command has
    /// finished with its block.
    pub count_max: NonZeroUsize,
}

impl Input {
    /// Whether all arguments come from standard input.
    pub fn reads_only_stdin(&self) -> bool {
        self.lists.iter().all(|list| list.origin == ListOrigin::Stdin)
    }

    /// Whether the lines of the lists are rows, of which the blank ones run no command.
    fn is_table(&self) -> bool {
        let has_columns = matches!(self.columns, Some(Columns::At(_) | Columns::Csv(_)));
        (has_columns || self.has_header) && self.items == Items::Lines
    }

    fn split_columns(&self, row: Vec<OsString>) -> Vec<OsString> {
        match &self.columns {
            Some(columns) => row.iter().flat_map(|value| columns.split(value)).collect(),
            None => row,
        }
    }
}

/// One list on the command line.
#[derive(Debug, PartialEq, Eq)]
pub struct ListSpec {
    pub origin: ListOrigin,
    /// Whether this list advances together with the one before it.
    pub is_linked: bool,
}

/// Arguments that were opened and not yet read, except for a header.
pub enum ArgumentSource {
    /// Arguments from lists, which are read far ahead and sent in batches.
    Lists(Box<ArgumentReader>),
    /// Blocks of data, or the commands that `tripod parallel` or `xargs` has composed. They are
    /// sent one at a time.
    Stream(Box<dyn Iterator<Item = io::Result<Argument>> + Send>),
}

/// Checks a batch of arguments before any of them runs. An error ends the input.
pub type BatchCheck = Box<dyn FnMut(&[Argument]) -> io::Result<()> + Send>;

/// The channel for batches of arguments. A batch may be empty.
pub type ArgumentChannel = mpsc::Receiver<io::Result<Vec<Argument>>>;

/// The values for one command, and the size of the files that they name, if any.
#[derive(Debug, Default)]
pub struct Argument {
    pub values: Values,
    pub size_bytes: Option<u64>,
    /// Whether the argument comes from a blank line.
    pub is_blank_line: bool,
    /// Whether the argument is a line that was probably meant as several words.
    pub has_words: bool,
    /// The standard input of the command, if it has one.
    pub stdin: Option<Arc<Block>>,
    /// The checksum of the header at the start of `stdin`. `values` identify the rest of that
    /// input.
    pub header_checksum: Option<u32>,
    /// The complete command, if `tripod parallel` or `xargs` has composed it.
    pub composed: Option<Arc<dyn ComposedCommand>>,
}

impl From<Values> for Argument {
    /// Looks up the sizes of the files, which may take long on a network file system.
    fn from(values: Values) -> Self {
        let metadata = values.iter().filter_map(|value| fs::metadata(value).ok());
        let sizes = metadata.filter(fs::Metadata::is_file).map(|file| file.len());
        Self { size_bytes: sizes.reduce(u64::saturating_add), values, ..Self::default() }
    }
}

impl ArgumentSource {
    /// A source that gives each of `arguments` to one command.
    pub fn given(arguments: Vec<OsString>) -> Self {
        let list = List::Given(arguments.into_iter());
        Self::Lists(Box::new(ArgumentReader::new(vec![(list, false)], Input::default())))
    }

    /// Opens all lists, and reads the names of the columns if there is a header.
    ///
    /// `need` says what the command lacks if it has this header and this number of values for each
    /// row.
    pub fn open(
        mut input: Input,
        need: impl Fn(&Header, usize) -> Option<Lack>,
    ) -> Result<(Self, Header), InputError> {
        if let Some(BlockInput { records, count_max }) = input.blocks.take() {
            let origin = input.lists.pop().map_or(ListOrigin::Stdin, |list| list.origin);
            let mut blocks = BlockReader::new(origin.open()?, records, count_max);
            let blocks = iter::from_fn(move || blocks.next().transpose());
            return Ok((Self::Stream(Box::new(blocks)), Header::default()));
        }
        let mut lists = Vec::new();
        for ListSpec { origin, is_linked } in std::mem::take(&mut input.lists) {
            lists.push((List::open(origin, &input)?, is_linked));
        }
        let header =
            table::read_header(&mut lists, &mut input, need).map_err(InputError::Header)?;
        Ok((Self::Lists(Box::new(ArgumentReader::new(lists, input))), header))
    }

    pub fn with_check(self, mut check: BatchCheck) -> Self {
        match self {
            Self::Lists(reader) => Self::Lists(Box::new(ArgumentReader { check, ..*reader })),
            Self::Stream(arguments) => Self::Stream(Box::new(arguments.map(move |argument| {
                argument.and_then(|one| check(std::slice::from_ref(&one)).map(|()| one))
            }))),
        }
    }

    /// Whether the user types the arguments.
    pub fn is_terminal(&self) -> bool {
        matches!(self, Self::Lists(reader) if reader.is_terminal)
    }

    /// Reads ahead, and returns the texts of the first arguments. There are fewer than `wanted`
    /// only at the end of the input, or if no more may be kept in memory.
    pub fn read_ahead(&mut self, wanted: usize) -> Vec<OsString> {
        let text = |argument: &Argument| argument.values.text().into_owned();
        match self {
            Self::Lists(reader) => reader.read_ahead(wanted).map(text).collect(),
            // Read only one item ahead, because there may be room for only one block.
            Self::Stream(arguments) => {
                let first = arguments.next();
                let texts = first.iter().flatten().map(text).collect();
                let rest = std::mem::replace(arguments, Box::new(iter::empty()));
                *arguments = Box::new(first.into_iter().chain(rest));
                texts
            }
        }
    }

    /// Starts to read on a separate thread. The channel closes after the last argument, or after an
    /// error.
    pub fn start(self) -> io::Result<ArgumentChannel> {
        let (batches, ahead): (Box<dyn Iterator<Item = io::Result<_>> + Send>, _) = match self {
            Self::Lists(reader) => {
                (reader, (READ_AHEAD_BYTES_MAX / batch_bytes_max()).clamp(1, BATCHES_AHEAD_MAX))
            }
            Self::Stream(arguments) => (Box::new(arguments.map(|one| Ok(vec![one?]))), 1),
        };
        let (sender, receiver) = mpsc::channel(ahead);
        std::thread::Builder::new().name("input".to_owned()).spawn(move || {
            for batch in batches {
                let has_failed = batch.is_err();
                // A batch with a long row takes several places in the channel, which empty batches
                // fill.
                let bytes: usize = batch.iter().flatten().map(|it| it.values.bytes()).sum();
                let filling = (0..bytes / batch_bytes_max()).map(|_| Ok(Vec::new()));
                let sent =
                    iter::once(batch).chain(filling).try_for_each(|it| sender.blocking_send(it));
                // The receiver is gone after an interrupt.
                if sent.is_err() || has_failed {
                    return;
                }
            }
        })?;
        Ok(receiver)
    }
}

/// Turns lists into batches of arguments.
pub struct ArgumentReader {
    rows: Combinations<List>,
    groups: Groups,
    check: BatchCheck,
    input: Input,
    is_terminal: bool,
    /// Whether any list comes from a file or a pipe, where an empty argument may be a mistake.
    is_streamed: bool,
    /// How the input has ended. An error waits here until the arguments before it are sent.
    end: Option<io::Result<()>>,
    /// Batches that were read before the run has started.
    ahead: VecDeque<Vec<Argument>>,
}

impl ArgumentReader {
    /// Creates a reader of `lists`. The flag beside each list says whether it is linked to the
    /// previous list.
    fn new(lists: Vec<(List, bool)>, input: Input) -> Self {
        Self {
            is_terminal: lists.iter().any(|(list, _)| list.is_terminal()),
            is_streamed: lists.iter().any(|(list, _)| matches!(list, List::Streamed(_))),
            rows: Combinations::new(lists, input.links_all),
            // A group may be as long as a single argument, which is far below the limit for all
            // arguments.
            groups: Groups::new(input.grouping, argument_bytes_max()),
            check: Box::new(|_| Ok(())),
            input,
            end: None,
            ahead: VecDeque::new(),
        }
    }

    /// Reads until it has `wanted` arguments, and continues for as long as reading does not block.
    fn read_ahead(&mut self, wanted: usize) -> impl Iterator<Item = &Argument> {
        let has_enough = |reader: &Self| {
            let arguments = || reader.ahead.iter().flatten();
            let bytes: usize = arguments().map(|it| it.values.bytes() + size_of_val(it)).sum();
            bytes >= batch_bytes_max() * BATCHES_COMPARED_MAX
                || arguments().count() >= wanted && reader.rows.may_wait(List::may_wait)
        };
        while self.end.is_none() && !has_enough(self) {
            let batch = self.next_arguments();
            self.ahead.extend(batch);
        }
        self.ahead.iter().flatten()
    }

    /// The next batch with the sizes of its files; `None` after the last argument.
    fn next_arguments(&mut self) -> Option<Vec<Argument>> {
        let batch = self.next_batch();
        let argument = |values: Values| Argument {
            is_blank_line: self.is_streamed && values.is_empty_text(),
            has_words: self.input.suggests_words && values.iter().any(words::has_several),
            ..Argument::from(values)
        };
        (!batch.is_empty()).then(|| batch.into_iter().map(argument).collect())
    }

    /// Reads one row, and adds the values of the commands that it completes to `batch`. Returns
    /// false at the end.
    fn read_row(&mut self, batch: &mut Vec<Values>) -> io::Result<bool> {
        self.rows.read_inner_lists()?;
        let Some(row) = self.rows.next_row()? else {
            batch.extend(self.groups.finish());
            return Ok(false);
        };
        let row = self.input.split_columns(row);
        let is_skipped = self.input.skips_empty && row.iter().all(|value| value.is_empty())
            || self.is_streamed && self.input.is_table() && table::is_blank_row(&row);
        if !is_skipped {
            batch.extend(Values::new(row).and_then(|row| self.groups.push(row)));
        }
        Ok(true)
    }

    /// Reads the arguments that are available without waiting, and at least one; for shuffling, all
    /// of them.
    fn next_batch(&mut self) -> Vec<Values> {
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        // The size of the next argument is unknown, so leave room for the largest one.
        let batch_bytes_enough = batch_bytes_max() - (argument_bytes_max() + 1);
        while self.end.is_none() {
            let len = batch.len();
            match self.read_row(&mut batch) {
                Ok(true) => batch_bytes += batch[len..].iter().map(Values::bytes).sum::<usize>(),
                Err(error) if self.input.shuffles => {
                    (batch, self.end) = (Vec::new(), Some(Err(error)));
                }
                end => self.end = Some(end.map(drop)),
            }
            let is_full = batch.len() == BATCH_LEN_MAX || batch_bytes >= batch_bytes_enough;
            // The buffer may end within a row, and reading that would wait; send the complete
            // groups first.
            let may_wait = !batch.is_empty() && self.rows.may_wait(List::may_wait);
            if (is_full || may_wait) && !self.input.shuffles {
                break;
            }
        }
        if self.input.shuffles {
            fastrand::shuffle(&mut batch);
        }
        batch
    }
}

impl Iterator for ArgumentReader {
    type Item = io::Result<Vec<Argument>>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.ahead.pop_front().or_else(|| self.next_arguments()) {
            Some(batch) => Some((self.check)(&batch).map(|()| batch)),
            None => self.end.replace(Ok(()))?.err().map(Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(from: impl io::Read + Send + 'static) -> ArgumentReader {
        let list =
            list::StreamedList::new(io::BufReader::with_capacity(4 << 20, from), &Input::default());
        let list = List::Streamed(Box::new(list));
        ArgumentReader::new(vec![(list, false)], Input::default())
    }

    #[test]
    fn a_batch_is_bounded_by_bytes() {
        let line = [&vec![b'x'; 100 << 10][..], b"\n"].concat();
        let batches: Vec<_> = reader(io::Cursor::new(line.repeat(20))).flatten().collect();
        for batch in &batches {
            assert!(batch.iter().map(|it| it.values.bytes()).sum::<usize>() <= batch_bytes_max());
        }
        assert_eq!(batches.iter().flatten().count(), 20);
        assert!(batches.len() <= 10, "{} batches for 20 lines", batches.len());
    }

    #[test]
    fn a_long_row_takes_places_in_the_channel_by_its_length() {
        let row = io::Cursor::new(vec![b'x'; 3 * batch_bytes_max()]);
        let mut channel = ArgumentSource::Lists(Box::new(reader(row))).start().unwrap();
        let lens = iter::from_fn(|| channel.blocking_recv()).map(|batch| batch.unwrap().len());
        assert_eq!(Vec::from_iter(lens), [1, 0, 0, 0]);
    }

    #[test]
    fn a_batch_is_sent_before_the_reader_would_wait() {
        let (pipe, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"one\ntwo\n\n\nthr").unwrap();
        let mut reader = reader(pipe);
        let text = |batch: Vec<Values>| -> Vec<_> {
            batch.iter().map(|values| values.text().into_owned()).collect()
        };
        assert_eq!(text(reader.next_batch()), ["one", "two"]);
        assert!(reader.end.is_none());
        io::Write::write_all(&mut writer, b"ee\n\n").unwrap();
        drop(writer);
        assert_eq!(text(reader.next_batch()), ["", "", "three"]);
    }

    #[test]
    fn a_complete_group_does_not_wait_for_the_next_one() {
        let (pipe, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"a\nb\nc\n").unwrap();
        let mut reader = reader(pipe);
        reader.groups = Groups::new(Grouping { count_max: NonZeroUsize::new(2), fits: None }, 0);
        assert_eq!(reader.next_batch(), [Values::new(["a".into(), "b".into()]).unwrap()]);
    }

    #[test]
    fn empty_rows_are_left_out_if_asked() {
        let mut reader = reader(&b"a\n\nb\n"[..]);
        reader.input.skips_empty = true;
        assert_eq!(reader.next_batch().len(), 2);
    }

    #[test]
    fn after_a_shuffle_each_argument_stays_once_and_few_keep_their_place() {
        let lines: Vec<_> = (1000..2000).map(|number| number.to_string()).collect();
        let mut reader = reader(io::Cursor::new(lines.join("\n")));
        reader.input.shuffles = true;
        let mut read: Vec<_> =
            reader.next_batch().iter().map(|it| it.text().into_owned()).collect();
        let kept = read.iter().zip(&lines).filter(|(read, line)| *read == line.as_str()).count();
        assert!(kept < 30, "{kept} of 1000 are where they were");
        read.sort_unstable();
        assert!(read.iter().eq(lines.iter().map(String::as_str)));
    }
}
