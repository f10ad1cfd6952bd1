//! The whole state of a member as a snapshot: a block with its machine, then those of its table.

use std::io;
use std::sync::Arc;

use super::host::Host;
use super::machine::Machine;
use super::raft::{bytes_of, foreign, parse};
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::snapshots::BLOCK_BYTES;
use crate::table::Table;

#[derive(Debug, Default)]
pub(super) struct Image {
    pub(super) machine: Machine,
    /// The number of the last command. An entry has many.
    pub(super) commands: u64,
    pub(super) table: Table,
    /// How much was loaded.
    pub(super) blocks: u64,
    pub(super) bytes: u64,
}

/// The contents of a snapshot.
#[derive(Debug)]
pub(super) enum Source {
    /// The file after this entry, which is opened once somebody is there to take it.
    Stored(Host, u64),
    Received(Box<Image>),
}

/// A snapshot that is on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) bytes: u64,
    /// The entry of the oldest snapshot that is kept.
    pub(super) oldest: u64,
}

impl Image {
    pub(super) fn read(mut reader: SnapshotReader) -> io::Result<Self> {
        let mut image = Self::default();
        while let Some(block) = reader.next_block().map_err(plain)? {
            image.load(block)?;
        }
        Ok(image)
    }

    /// Adds the next block.
    pub(super) fn load(&mut self, block: &[u8]) -> io::Result<()> {
        let foreign = |error| foreign("a snapshot", error);
        match self.blocks {
            0 => (self.commands, self.machine) = parse("a snapshot", block)?,
            1 => self.table = Table::restore(block).map_err(foreign)?,
            _ => self.table.load(block).map_err(foreign)?,
        }
        (self.blocks, self.bytes) = (self.blocks + 1, self.bytes + block.len() as u64);
        Ok(())
    }

    pub(super) fn write(&mut self, host: &Host) -> io::Result<Written> {
        let frozen = Frozen::new(&self.machine, self.commands, &mut self.table);
        frozen.write(host, false, || self.table.next_block(BLOCK_BYTES))
    }
}

/// The beginning of a snapshot, whose tasks the table keeps as they were.
#[derive(Debug)]
pub(super) struct Frozen {
    index: u64,
    blocks: [Vec<u8>; 2],
}

impl Frozen {
    pub(super) fn new(machine: &Machine, commands: u64, table: &mut Table) -> Self {
        let index = machine.meta.last_log_id.map_or(0, |id| id.index);
        Self { index, blocks: [bytes_of(&(commands, machine.clone())), table.freeze()] }
    }

    pub(super) fn write(
        self,
        host: &Host,
        is_disk_tight: bool,
        tasks: impl FnMut() -> Option<Vec<u8>>,
    ) -> io::Result<Written> {
        let mut file = SnapshotWriter::create_on(Arc::clone(&host.disk), &host.folder, self.index)
            .map_err(plain)?;
        let mut bytes = 0;
        for block in self.blocks.into_iter().chain(std::iter::from_fn(tasks)) {
            bytes += block.len() as u64;
            file.push(&block).map_err(plain)?;
        }
        Ok(Written { bytes, oldest: file.finish_on_disk(is_disk_tight).map_err(plain)? })
    }
}

pub(super) async fn open(host: &Host, index: u64) -> io::Result<SnapshotReader> {
    let own = host.clone();
    host.slowly(move || SnapshotReader::at(&*own.disk, &own.folder, index).map_err(plain)).await
}

pub(super) fn plain(error: SnapshotError) -> io::Error {
    match &error {
        SnapshotError::Io { source, .. } => io::Error::new(source.kind(), error),
        // The advice of a single queue, an old copy, would lack entries that this member has confirmed.
        SnapshotError::Damaged { file, .. } => {
            io::Error::other(format!("{} is damaged", file.display()))
        }
        SnapshotError::Missing { directory, .. } => {
            io::Error::other(format!("{} has no intact snapshot", directory.display()))
        }
        SnapshotError::Newer { .. } => io::Error::other(error),
    }
}
