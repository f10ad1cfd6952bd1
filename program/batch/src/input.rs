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
use crate::template::{UsedValues, Values};
use blocks::BlockReader;
pub use blocks::{Block, RecordFormat};
pub use columns::Columns;
pub use combine::{ArgumentList, Combinations};
pub use csv::Csv;
pub use group::Grouping;
use group::Groups;
use linked::Linked;
use list::{Entry, List};
pub use list::{InputError, Items, ListOrigin};
pub use remarks::warn_of_quotes;
use shape::Shape;
pub(crate) use sheet::Sheet;
pub use table::{Header, Lack};

mod blocks;
mod columns;
mod combine;
mod csv;
mod group;
mod lines;
mod linked;
mod list;
mod remarks;
mod shape;
mod sheet;
pub mod splitter;
mod table;
mod text;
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
#[derive(Debug, Clone, Default)]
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
    /// Whether blank lines are arguments.
    pub keeps_blank: bool,
    /// Whether even the empty arguments of the command line are skipped.
    pub skips_empty: bool,
    /// Whether to say nothing of how a table is read.
    pub is_quiet: bool,
    /// Whether the reader checks the rows itself: it removes the blanks around values, and knows
    /// what to do with a second header.
    pub is_sheet: bool,
    /// Whether the user may expect that blanks divide lines, as they do for xargs.
    pub suggests_words: bool,
    pub shuffles: bool,
    pub grouping: Grouping,
    /// Set if the input is data for the standard input of commands, and not their arguments.
    pub blocks: Option<BlockInput>,
}

/// Data for the standard input of commands.
#[derive(Debug, Clone)]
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

    /// Whether the lines of the lists are the rows of a table.
    fn is_table(&self) -> bool {
        let has_columns = matches!(self.columns, Some(Columns::At(_) | Columns::Csv(_)));
        (has_columns || self.has_header) && self.items == Items::Lines
    }
}

/// One list on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// Checks the values of a batch of commands before any of them runs. An error ends the input.
pub type BatchCheck = Box<dyn FnMut(&[&Values]) -> io::Result<()> + Send>;

/// The channel for batches of arguments. A batch may be empty.
pub type ArgumentChannel = mpsc::Receiver<io::Result<Vec<Argument>>>;

/// The values for one command, and the size of the files that they name, if any.
#[derive(Debug, Default)]
pub struct Argument {
    pub values: Values,
    pub size_bytes: Option<u64>,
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
        let lists = vec![(List::Given(arguments.into_iter(), 0), false)];
        Self::Lists(Box::new(ArgumentReader::new(lists, Input::default(), Vec::new())))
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
        let specs = std::mem::take(&mut input.lists);
        let copy = |it: &ListSpec| Some((List::open_copy(&it.origin, &input)?, it.is_linked));
        let rehearsal = specs.iter().map(copy).collect::<Option<_>>().map(|lists| {
            let input = Input { is_quiet: true, shuffles: false, ..input.clone() };
            ArgumentReader::below_header(lists, input, &need).map(|(reader, _)| Box::new(reader))
        });
        let rehearsal = rehearsal.transpose()?;
        let open = |it: ListSpec| Ok((List::open(it.origin, &input)?, it.is_linked));
        let lists = specs.into_iter().map(open).collect::<Result<_, _>>()?;
        let (reader, header) = ArgumentReader::below_header(lists, input, need)?;
        Ok((Self::Lists(Box::new(ArgumentReader { rehearsal, ..reader })), header))
    }

    /// Makes the input end with an error at the first command that lacks one of the `used` values,
    /// or that a check of `make_check` refuses.
    ///
    /// # Errors
    /// If the whole input is known already, and has such an error or any other.
    pub fn checked(
        self,
        used: UsedValues,
        make_check: impl Fn() -> Option<BatchCheck>,
    ) -> io::Result<Self> {
        match (self, make_check()) {
            (Self::Lists(mut reader), check) => {
                (reader.shape.used, reader.check) = (used, check);
                if let Some(mut rehearsal) = reader.rehearsal.take().filter(|_| reader.may_refuse())
                {
                    (rehearsal.shape.used, rehearsal.check) = (used, make_check());
                    rehearsal.rehearse()?;
                }
                Ok(Self::Lists(reader))
            }
            (Self::Stream(arguments), Some(mut check)) => {
                let mut checked = move |one: Argument| check(&[&one.values]).map(|()| one);
                Ok(Self::Stream(Box::new(arguments.map(move |one| one.and_then(&mut checked)))))
            }
            (stream, None) => Ok(stream),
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
    rows: Combinations<Linked, Vec<Entry>>,
    shape: Shape,
    groups: Groups,
    check: Option<BatchCheck>,
    /// A second reader of the same lists, if none of them is a stream.
    rehearsal: Option<Box<Self>>,
    input: Input,
    is_terminal: bool,
    has_links: bool,
    /// How the input has ended. An error waits here until the arguments before it are sent.
    end: Option<io::Result<()>>,
    /// Batches that were read before the run has started.
    ahead: VecDeque<Vec<Argument>>,
}

impl ArgumentReader {
    /// Creates a reader of `lists`. The flag beside each list says whether it is linked to the
    /// previous list. `widths` are the numbers of columns in their headers.
    fn new(lists: Vec<(List, bool)>, input: Input, widths: Vec<usize>) -> Self {
        let is_terminal = lists.iter().any(|(list, _)| list.is_terminal());
        let names = Vec::from_iter(lists.iter().map(|(list, _)| list.name().to_owned()));
        let linked = Linked::groups(lists, input.links_all);
        Self {
            is_terminal,
            has_links: linked.len() < names.len(),
            rows: Combinations::new(linked.into_iter().map(|it| (it, false)).collect(), false),
            shape: Shape::new(names, widths),
            // A group may be as long as a single argument, which is far below the limit for all
            // arguments.
            groups: Groups::new(input.grouping, argument_bytes_max()),
            check: None,
            rehearsal: None,
            input,
            end: None,
            ahead: VecDeque::new(),
        }
    }

    /// Reads the header of `lists`, and creates a reader of the rest.
    fn below_header(
        mut lists: Vec<(List, bool)>,
        mut input: Input,
        need: impl Fn(&Header, usize) -> Option<Lack>,
    ) -> Result<(Self, Header), InputError> {
        let header =
            table::read_header(&mut lists, &mut input, need).map_err(InputError::Header)?;
        Ok((Self::new(lists, input, header.widths.clone()), header))
    }

    /// Whether a row can be doubtful. Plain lines cannot, so a long list of them is read only once.
    fn may_refuse(&self) -> bool {
        self.has_links
            || self.check.is_some()
            || self.input.columns.is_some()
            || self.input.items == Items::Words
            || (self.shape.used.count_min > 1 && self.input.grouping.count() != Some(1))
    }

    /// Reads and checks all arguments, and keeps none.
    fn rehearse(mut self) -> io::Result<()> {
        while self.end.is_none() {
            let batch = self.next_batch();
            self.check(batch.iter())?;
        }
        self.end.unwrap_or(Ok(()))
    }

    fn check<'a>(&mut self, batch: impl Iterator<Item = &'a Values>) -> io::Result<()> {
        self.check.as_mut().map_or(Ok(()), |check| check(&Vec::from_iter(batch)))
    }

    /// Reads until it has `wanted` arguments, and continues for as long as reading does not block.
    fn read_ahead(&mut self, wanted: usize) -> impl Iterator<Item = &Argument> {
        let has_enough = |reader: &Self| {
            let arguments = || reader.ahead.iter().flatten();
            let bytes: usize = arguments().map(|it| it.values.bytes() + size_of_val(it)).sum();
            bytes >= batch_bytes_max() * BATCHES_COMPARED_MAX
                || arguments().count() >= wanted && reader.rows.may_wait(Linked::may_wait)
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
            has_words: self.input.suggests_words && values.iter().any(words::has_several),
            ..Argument::from(values)
        };
        (!batch.is_empty()).then(|| batch.into_iter().map(argument).collect())
    }

    /// Reads one row, and adds the values of the commands that it completes to `batch`. Returns
    /// false at the end.
    fn read_row(&mut self, batch: &mut Vec<Values>) -> io::Result<bool> {
        self.rows.read_inner_lists()?;
        let mut add = |shape: &Shape, values: Values| {
            shape.check_command(&values).map(|()| batch.push(values))
        };
        let Some(row) = self.rows.next_row()? else {
            self.groups.finish().try_for_each(|values| add(&self.shape, values))?;
            return Ok(false);
        };
        let row = self.shape.values(row.into_iter().flatten(), &self.input)?;
        let is_skipped = self.input.skips_empty && row.iter().all(|value| value.is_empty());
        if !is_skipped && let Some(values) = Values::new(row).and_then(|it| self.groups.push(it)) {
            add(&self.shape, values)?;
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
            let may_wait = !batch.is_empty() && self.rows.may_wait(Linked::may_wait);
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
            Some(batch) => Some(self.check(batch.iter().map(|it| &it.values)).map(|()| batch)),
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
        ArgumentReader::new(vec![(list, false)], Input::default(), Vec::new())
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
        assert_eq!(text(reader.next_batch()), ["three"]);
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
