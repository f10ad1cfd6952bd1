//! Reads the arguments: from the command line, files or standard input, one for each command or
//! several.

use std::ffi::OsString;
use std::fmt;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::sync::Arc;

use tokio::sync::mpsc;
use tripod_os::exec::argument_bytes_max;
use tripod_text::printable::one_line;

use crate::batch::output::Composed;
use crate::batch::template::Values;
use blocks::BlockReader;
pub(crate) use blocks::{Block, RecordFormat};
pub(crate) use columns::Columns;
use combine::{Combinations, Linked};
pub(crate) use group::Grouping;
use group::Groups;
use list::List;
pub(crate) use list::{Items, ListOrigin};
pub(crate) use shuffle::shuffle;

mod blocks;
mod columns;
mod combine;
mod group;
mod lines;
mod list;
mod shuffle;
mod words;

/// How far to read ahead of the commands, by number and by memory: the limits of a batch, times the
/// number of batches in flight.
const BATCHES_AHEAD_MAX: usize = 128;
const BATCH_LEN_MAX: usize = 1024;
const READ_AHEAD_BYTES_MAX: usize = 32 << 20;

/// The memory of a batch: 256 KiB, or two of the longest arguments where pages are large.
fn batch_bytes_max() -> usize {
    (256 << 10).max(2 * (argument_bytes_max() + 1))
}

/// Where the arguments come from, and how they are divided among the commands.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) lists: Vec<ListSpec>,
    pub(crate) items: Items,
    pub(crate) columns: Option<Columns>,
    /// Whether the first line of each list names its columns.
    pub(crate) has_header: bool,
    /// Whether all lists advance together, instead of giving all combinations.
    pub(crate) links_all: bool,
    pub(crate) skips_empty: bool,
    /// Whether the user may expect that blanks divide lines, as they do for xargs.
    pub(crate) suggests_words: bool,
    pub(crate) shuffles: bool,
    pub(crate) grouping: Grouping,
    /// Set if the input is data for the standard input of commands, and not their arguments.
    pub(crate) blocks: Option<BlockInput>,
}

/// Data for the standard input of commands.
#[derive(Debug)]
pub(crate) struct BlockInput {
    pub(crate) records: RecordFormat,
    /// The maximum number of blocks in memory.
    pub(crate) count_max: usize,
}

impl Input {
    /// Whether standard input has all arguments.
    pub(crate) fn reads_only_stdin(&self) -> bool {
        self.lists.iter().all(|list| list.origin == ListOrigin::Stdin)
    }
}

/// One list on the command line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ListSpec {
    pub(crate) origin: ListOrigin,
    /// Whether this list advances together with the one before it.
    pub(crate) is_linked: bool,
}

/// Why the arguments cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read arguments from {name}: {error}")]
pub(crate) struct InputError {
    name: String,
    error: io::Error,
}

/// Arguments that were opened and not yet read, except for a header.
#[derive(Debug)]
pub(crate) struct Source {
    composer: Option<ArgumentStream>,
    blocks: Option<BlockReader<list::InputFile>>,
    rows: Combinations,
    is_terminal: bool,
    skips_empty: bool,
    shuffles: bool,
    grouping: Grouping,
    /// Whether any list is read from a file or a pipe, where an empty argument may be a mistake.
    is_read: bool,
    suggests_words: bool,
}

/// Makes the commands of a front end.
struct ArgumentStream(Box<dyn Iterator<Item = io::Result<Argument>> + Send>);

impl fmt::Debug for ArgumentStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Composer")
    }
}

/// The channel for batches of arguments.
pub(crate) type ArgumentChannel = mpsc::Receiver<io::Result<Vec<Argument>>>;

/// The values for one command, and the size of the files that they name, if any.
#[derive(Debug)]
pub(crate) struct Argument {
    pub(crate) values: Values,
    pub(crate) size_bytes: Option<u64>,
    /// Whether the argument comes from a blank line.
    pub(crate) is_blank_line: bool,
    /// Whether the argument is a line that was probably meant as several words.
    pub(crate) has_words: bool,
    /// The standard input of the command, if it has one.
    pub(crate) stdin: Option<Arc<Block>>,
    /// The command, if a front end has made it.
    pub(crate) composed: Option<Arc<dyn Composed>>,
}

impl Argument {
    pub(crate) fn without_size(values: Values) -> Self {
        Self {
            values,
            size_bytes: None,
            is_blank_line: false,
            has_words: false,
            stdin: None,
            composed: None,
        }
    }
}

impl From<Values> for Argument {
    /// Looks up the sizes of the files, which may take long on a network file system.
    fn from(values: Values) -> Self {
        let metadata = values.iter().filter_map(|value| fs::metadata(value).ok());
        let sizes = metadata.filter(fs::Metadata::is_file).map(|file| file.len());
        let size_bytes = sizes.reduce(u64::saturating_add);
        Self { size_bytes, ..Self::without_size(values) }
    }
}

impl Source {
    /// One argument for each command, as given.
    pub(crate) fn given(arguments: Vec<OsString>) -> Self {
        let list = Linked::new(vec![List::Given(arguments.into_iter())], false);
        Self {
            composer: None,
            blocks: None,
            rows: Combinations::new(list, Vec::new(), None),
            is_terminal: false,
            skips_empty: false,
            shuffles: false,
            grouping: Grouping::SINGLE,
            is_read: false,
            suggests_words: false,
        }
    }

    /// The commands of a front end.
    pub(crate) fn composed(
        commands: impl Iterator<Item = io::Result<Argument>> + Send + 'static,
    ) -> Self {
        Self { composer: Some(ArgumentStream(Box::new(commands))), ..Self::given(Vec::new()) }
    }

    /// Opens all lists, and reads the names of the columns if there is a header.
    pub(crate) fn open(mut input: Input) -> Result<(Self, Vec<Vec<u8>>), InputError> {
        if let Some(BlockInput { records, count_max }) = input.blocks.take() {
            let origin = input.lists.pop().map_or(ListOrigin::Stdin, |list| list.origin);
            let name = name_of(&origin);
            let reader =
                list::InputFile::open(origin).map_err(|error| InputError { name, error })?;
            let blocks = Some(BlockReader::new(reader, records, count_max));
            return Ok((Self { blocks, ..Self::given(Vec::new()) }, Vec::new()));
        }
        let is_read = input.lists.iter().any(|list| !matches!(list.origin, ListOrigin::Given(_)));
        let mut groups: Vec<Vec<List>> = Vec::new();
        let mut is_terminal = false;
        for ListSpec { origin, is_linked } in input.lists {
            let name = name_of(&origin);
            let list =
                List::open(origin, input.items).map_err(|error| InputError { name, error })?;
            is_terminal |= list.is_terminal();
            match groups.last_mut().filter(|_| is_linked || input.links_all) {
                Some(group) => group.push(list),
                None => groups.push(vec![list]),
            }
        }
        let mut groups = groups.into_iter().map(|lists| Linked::new(lists, input.links_all));
        let first = groups.next().unwrap_or_else(|| Linked::new(Vec::new(), false));
        let mut rows = Combinations::new(first, groups.collect(), input.columns);
        let names = if input.has_header {
            rows.take_header()
                .map_err(|error| InputError { name: "the header".to_owned(), error })?
        } else {
            Vec::new()
        };
        let Input { skips_empty, shuffles, grouping, suggests_words, .. } = input;
        let source = Self {
            composer: None,
            blocks: None,
            rows,
            is_terminal,
            skips_empty,
            shuffles,
            grouping,
            is_read,
            suggests_words,
        };
        Ok((source, names.into_iter().map(OsString::into_vec).collect()))
    }

    /// Whether the user types the arguments.
    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Starts to read on a separate thread. The channel closes after the last argument.
    pub(crate) fn start(mut self) -> io::Result<ArgumentChannel> {
        let input = std::thread::Builder::new().name("input".to_owned());
        let blocks = self.blocks.take().map(|blocks| ArgumentStream(Box::new(of_blocks(blocks))));
        if let Some(ArgumentStream(arguments)) = self.composer.take().or(blocks) {
            let (sender, batches) = mpsc::channel(1);
            input.spawn(move || send_each(arguments, &sender))?;
            return Ok(batches);
        }
        let batches_ahead = BATCHES_AHEAD_MAX.min(READ_AHEAD_BYTES_MAX / batch_bytes_max());
        let (sender, batches) = mpsc::channel(batches_ahead.max(1));
        let read =
            move || ArgumentReader { source: self, groups: Groups::default() }.send_all(&sender);
        input.spawn(read)?;
        Ok(batches)
    }

    fn next_row(&mut self) -> io::Result<Option<Vec<OsString>>> {
        loop {
            match self.rows.next()? {
                Some(row) if self.skips_empty && row.iter().all(|value| value.is_empty()) => {}
                row => return Ok(row),
            }
        }
    }
}

fn of_blocks(
    mut blocks: BlockReader<list::InputFile>,
) -> impl Iterator<Item = io::Result<Argument>> {
    std::iter::from_fn(move || blocks.next().transpose()).map(|block| {
        let (values, block) = block?;
        let (size_bytes, stdin) = (Some(block.len), Some(Arc::new(block)));
        Ok(Argument { size_bytes, stdin, ..Argument::without_size(values) })
    })
}

fn send_each(
    arguments: impl Iterator<Item = io::Result<Argument>>,
    sender: &mpsc::Sender<io::Result<Vec<Argument>>>,
) {
    for argument in arguments {
        let is_over = argument.is_err();
        // The receiver is gone after an interrupt.
        if sender.blocking_send(argument.map(|argument| vec![argument])).is_err() || is_over {
            return;
        }
    }
}

fn name_of(origin: &ListOrigin) -> String {
    match origin {
        ListOrigin::Given(_) => "the command line".to_owned(),
        ListOrigin::Stdin => "standard input".to_owned(),
        ListOrigin::File(path) => one_line(path),
    }
}

/// A source while it is read.
#[derive(Debug)]
struct ArgumentReader {
    source: Source,
    groups: Groups,
}

impl ArgumentReader {
    fn send_all(mut self, sender: &mpsc::Sender<io::Result<Vec<Argument>>>) {
        if self.source.shuffles {
            // The receiver is gone after an interrupt.
            let all: io::Result<Vec<_>> = std::iter::from_fn(|| self.next().transpose()).collect();
            let _ = match all {
                Ok(mut all) => {
                    shuffle(&mut all);
                    sender.blocking_send(Ok(self.arguments(all)))
                }
                Err(error) => sender.blocking_send(Err(error)),
            };
            return;
        }
        loop {
            let (batch, end) = self.next_batch();
            if !batch.is_empty() && sender.blocking_send(Ok(self.arguments(batch))).is_err() {
                return;
            }
            match end {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    let _ = sender.blocking_send(Err(error));
                    return;
                }
            }
        }
    }

    fn arguments(&self, batch: Vec<Values>) -> Vec<Argument> {
        let argument = |values: Values| {
            let is_blank_line = self.source.is_read && values.is_empty_text();
            let has_words = self.source.suggests_words && values.iter().any(words::are_in);
            Argument { is_blank_line, has_words, ..Argument::from(values) }
        };
        batch.into_iter().map(argument).collect()
    }

    fn next(&mut self) -> io::Result<Option<Values>> {
        let Self { source, groups } = self;
        // A group may be as long as a single argument, which is far below the limit for all arguments.
        groups.next(source.grouping, argument_bytes_max(), || source.next_row())
    }

    /// Reads the arguments that are available without waiting. Also returns whether the input has ended.
    fn next_batch(&mut self) -> (Vec<Values>, io::Result<bool>) {
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        // The size of the next argument is unknown, so leave room for the largest one.
        let batch_bytes_enough = batch_bytes_max() - (argument_bytes_max() + 1);
        loop {
            match self.next() {
                Ok(None) => return (batch, Ok(true)),
                Ok(Some(values)) => {
                    batch_bytes += values.bytes();
                    batch.push(values);
                }
                Err(error) => return (batch, Err(error)),
            }
            // The buffer may end within an argument, and reading that would wait; send the complete ones first.
            if batch.len() == BATCH_LEN_MAX
                || batch_bytes >= batch_bytes_enough
                || (self.source.rows.may_wait() && !self.groups.is_ready())
            {
                return (batch, Ok(false));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(list: List) -> ArgumentReader {
        let mut source = Source::given(Vec::new());
        source.rows = Combinations::new(Linked::new(vec![list], false), Vec::new(), None);
        ArgumentReader { source, groups: Groups::default() }
    }

    #[test]
    fn a_batch_is_bounded_by_bytes() {
        let line = [&vec![b'x'; 100 << 10][..], b"\n"].concat();
        let list = list::tests::list(&line.repeat(20), 4 << 20, Items::Lines);
        let mut reader = reader(list);
        let (mut lines, mut batches) = (0, 0);
        loop {
            let (batch, end) = reader.next_batch();
            assert!(batch.iter().map(Values::bytes).sum::<usize>() <= batch_bytes_max());
            lines += batch.len();
            batches += 1;
            if end.unwrap() {
                break;
            }
        }
        assert_eq!(lines, 20);
        assert!(batches <= 11, "{batches} batches for 20 lines");
    }

    #[test]
    fn a_batch_is_sent_before_the_reader_would_wait() {
        let (pipe, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"one\ntwo\n\n\nthr").unwrap();
        let mut reader = reader(list::tests::piped(pipe));
        let (batch, end) = reader.next_batch();
        let text = |batch: Vec<Values>| -> Vec<_> {
            batch.iter().map(|values| values.text().into_owned()).collect()
        };
        assert_eq!((text(batch), end.unwrap()), (vec!["one".into(), "two".into()], false));
        io::Write::write_all(&mut writer, b"ee\n\n").unwrap();
        drop(writer);
        assert_eq!(text(reader.next_batch().0), ["", "", "three"]);
    }

    #[test]
    fn empty_rows_are_left_out_if_asked() {
        let mut source = Source::given(["a", "", "b"].map(OsString::from).to_vec());
        source.skips_empty = true;
        let mut reader = ArgumentReader { source, groups: Groups::default() };
        assert_eq!(reader.next_batch().0.len(), 2);
    }
}
