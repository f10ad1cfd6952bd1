//! The whole state of a member as a snapshot: one block with its `ClusterState`, then the blocks of
//! its table.

use std::io;
use std::sync::Arc;

use super::host::Host;
use super::machine::ClusterState;
use super::raft::{bytes_of, foreign, parse};
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::snapshot_thread::BLOCK_BYTES;
use crate::table::Table;

#[derive(Debug, Default)]
pub(super) struct Image {
    pub(super) machine: ClusterState,
    /// The number of the last command. It differs from the index in Raft's log, where one entry
    /// holds many commands.
    pub(super) commands: u64,
    pub(super) table: Table,
    /// The number of blocks loaded so far.
    pub(super) blocks: u64,
    pub(super) bytes: u64,
}

/// The contents of a snapshot.
#[derive(Debug)]
pub(super) enum SnapshotSource {
    /// The file of the snapshot after the entry with this index. It is opened only once the
    /// receiver has answered.
    Stored(Host, u64),
    Received(Box<Image>),
}

/// A snapshot that is on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredSnapshot {
    pub(super) bytes: u64,
    /// The index of the oldest snapshot that is kept.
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

    pub(super) fn write(&mut self, host: &Host) -> io::Result<StoredSnapshot> {
        let frozen = Frozen::new(&self.machine, self.commands, &mut self.table);
        frozen.write(host, false, || self.table.next_block(BLOCK_BYTES))
    }
}

/// The first two blocks of a snapshot. Until the rest is written, the table keeps the old state of
/// each task that changes.
#[derive(Debug)]
pub(super) struct Frozen {
    index: u64,
    blocks: [Vec<u8>; 2],
}

impl Frozen {
    pub(super) fn new(machine: &ClusterState, commands: u64, table: &mut Table) -> Self {
        let index = machine.meta.last_log_id.map_or(0, |id| id.index);
        Self { index, blocks: [bytes_of(&(commands, machine.clone())), table.freeze()] }
    }

    pub(super) fn write(
        self,
        host: &Host,
        is_disk_tight: bool,
        tasks: impl FnMut() -> Option<Vec<u8>>,
    ) -> io::Result<StoredSnapshot> {
        let mut file = SnapshotWriter::create_on(Arc::clone(&host.disk), &host.folder, self.index)
            .map_err(plain)?;
        let mut bytes = 0;
        for block in self.blocks.into_iter().chain(std::iter::from_fn(tasks)) {
            bytes += block.len() as u64;
            file.push(&block).map_err(plain)?;
        }
        Ok(StoredSnapshot { bytes, oldest: file.finish_on_disk(is_disk_tight).map_err(plain)? })
    }
}

pub(super) async fn open(host: &Host, index: u64) -> io::Result<SnapshotReader> {
    let own = host.clone();
    host.run_blocking(move || SnapshotReader::at(&*own.disk, &own.folder, index).map_err(plain))
        .await
}

pub(super) fn plain(error: SnapshotError) -> io::Error {
    match &error {
        SnapshotError::Io { source, .. } => io::Error::new(source.kind(), error),
        // The error's own text advises restoring an old copy. That is wrong for a member, since the
        // copy would lack confirmed entries.
        SnapshotError::Damaged { file, .. } => {
            io::Error::other(format!("{} is damaged", file.display()))
        }
        SnapshotError::Missing { directory, .. } => {
            io::Error::other(format!("{} has no intact snapshot", directory.display()))
        }
        SnapshotError::Newer { .. } => io::Error::other(error),
    }
}
