//! The data that commands of `tripod parallel` read: where they come from, and how they reach a
//! command.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Stdin, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::batches::RowGrouping;
use super::blocks::{BlockSplitter, RecordRules};
use super::error::ParallelError;
use super::list::open;
use super::notation::size;
use crate::getopt::GivenOptions;

/// The data of one command.
#[derive(Debug, Clone)]
pub(super) enum StdinData {
    Block(Arc<Vec<u8>>),
    Part {
        header: Arc<Vec<u8>>,
        file: Arc<File>,
        range: Range<u64>,
    },
    /// `--round-robin`: a first block, followed by any blocks that no other command has taken.
    RoundRobin {
        first: Arc<Vec<u8>>,
        rest: Arc<Mutex<BlockSplitter<Stdin>>>,
        is_read: Arc<AtomicBool>,
    },
}

pub(super) type StdinSource = Box<dyn Iterator<Item = io::Result<StdinData>> + Send>;

/// The length of the blocks of standard input.
pub(super) fn block_bytes(given: &GivenOptions) -> Result<usize, ParallelError> {
    let bytes =
        given.read("block", "a size such as 10M", |text| size(text).filter(|s| *s >= 1.0))?;
    Ok(bytes.map_or(1 << 20, |bytes| bytes as usize))
}

/// The blocks of standard input, one for each command. With `--round-robin`, up to `jobs` commands
/// share all blocks.
pub(super) fn of_stdin(
    given: &GivenOptions,
    grouping: RowGrouping,
    jobs: usize,
) -> Result<StdinSource, ParallelError> {
    let records = RecordRules::from_options(given)?;
    let skips_blank = given.has("no-run-if-empty");
    let mut blocks =
        BlockSplitter::new(io::stdin(), records, grouping, block_bytes(given)?, skips_blank);
    if !given.has("round-robin") {
        let next = move || blocks.next(true).transpose();
        return Ok(Box::new(
            std::iter::from_fn(next).map(|block| Ok(StdinData::Block(block?.into()))),
        ));
    }
    // Each command gets a first block before any can take a second.
    let shares = move || {
        let firsts: Vec<_> = (0..jobs).map_while(|_| blocks.next(true).transpose()).collect();
        let rest = Arc::new(Mutex::new(blocks));
        firsts.into_iter().map(move |first| {
            Ok(StdinData::RoundRobin {
                first: first?.into(),
                rest: rest.clone(),
                is_read: Arc::default(),
            })
        })
    };
    Ok(Box::new(std::iter::once_with(shares).flatten()))
}

/// Divides the files called `names` into parts for `--pipe-part`, one for each command.
pub(super) fn of_files(
    names: &[&Path],
    given: &GivenOptions,
    jobs: usize,
) -> Result<StdinSource, ParallelError> {
    let files = names.iter().map(|name| open(name)).collect::<Result<Vec<_>, _>>()?;
    let block =
        given.read("block", "a size such as 10M, or -1", size)?.filter(|block| *block != 0.0);
    let block_bytes = match if given.has("round-robin") { -1.0 } else { block.unwrap_or(-10.0) } {
        // A negative size is the number of parts for each job.
        parts @ ..0.0 => {
            let bytes: u64 =
                files.iter().filter_map(|mut file| file.seek(SeekFrom::End(0)).ok()).sum();
            1 + (bytes as f64 / jobs as f64 / -parts) as u64
        }
        bytes => (bytes as u64).max(1),
    };
    let records = RecordRules::from_options(given)?;
    let mut stdin = Vec::new();
    for (name, file) in names.iter().zip(files) {
        let (header, parts) = records
            .parts(&file, block_bytes)
            .map_err(|error| ParallelError::NotSeekable { path: name.into(), error })?;
        let header = Arc::new(header);
        let file = Arc::new(file);
        let part =
            |range| Ok(StdinData::Part { header: header.clone(), file: file.clone(), range });
        stdin.extend(parts.into_iter().map(part));
    }
    Ok(Box::new(stdin.into_iter()))
}

/// `--tee`: gives each command the whole of `file`. Without a file, standard input is first copied
/// to a temporary file in `folder`.
pub(super) fn whole(file: Option<File>, folder: PathBuf) -> StdinSource {
    let first = move || {
        let mut file = match file {
            Some(file) => file,
            None => {
                let mut copy = tempfile::tempfile_in(folder)?;
                io::copy(&mut io::stdin(), &mut copy)?;
                copy
            }
        };
        let range = 0..file.seek(SeekFrom::End(0))?;
        Ok(StdinData::Part { header: Arc::default(), file: Arc::new(file), range })
    };
    let again = |last: &io::Result<StdinData>| last.as_ref().ok().cloned().map(Ok);
    Box::new(
        std::iter::once_with(first)
            .flat_map(move |first| std::iter::successors(Some(first), again)),
    )
}

impl StdinData {
    /// The length of the data. For `--round-robin`, only the first block is known.
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Block(block) | Self::RoundRobin { first: block, .. } => block.len() as u64,
            Self::Part { header, range, .. } => header.len() as u64 + range.end - range.start,
        }
    }

    pub(super) fn write_to(&self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Self::Block(block) => out.write_all(block),
            Self::Part { header, file, range } => {
                out.write_all(header)?;
                let mut chunk = vec![0; 128 << 10];
                range.clone().step_by(chunk.len()).try_for_each(|start| {
                    let len = (range.end - start).min(chunk.len() as u64) as usize;
                    file.read_exact_at(&mut chunk[..len], start)?;
                    out.write_all(&chunk[..len])
                })
            }
            Self::RoundRobin { is_read, .. } if is_read.swap(true, Ordering::SeqCst) => {
                Err(ParallelError::BlocksConsumed.into())
            }
            Self::RoundRobin { first, rest, .. } => {
                out.write_all(first)?;
                let next = || rest.lock().unwrap_or_else(PoisonError::into_inner).next(false);
                std::iter::from_fn(|| next().transpose())
                    .try_for_each(|block| out.write_all(&block?))
            }
        }
    }
}
