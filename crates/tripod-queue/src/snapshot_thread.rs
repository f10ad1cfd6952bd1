//! The thread that writes snapshots of the table while the writer continues.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;

use tokio::sync::oneshot;

use crate::shared::{Engine, WriterRequest};
use crate::snapshot::{SnapshotError, SnapshotWriter};

/// The number of bytes to copy from the table at a time. Each copy holds up the writer for about
/// 100 µs.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// Writes a snapshot for each request, until all senders are gone.
pub(crate) fn run(engine: &Engine, directory: &Path, asked: &Receiver<()>) {
    while asked.recv().is_ok() {
        if let Err(error) = take(engine, directory, true) {
            engine.state().table.cancel_snapshot();
            tracing::warn!(%error, "cannot write a snapshot; the log grows until one succeeds");
        }
    }
}

/// Writes a snapshot. With `is_open`, the writer is running, and closing the queue stops the
/// snapshot.
pub(crate) fn take(engine: &Engine, directory: &Path, is_open: bool) -> Result<(), SnapshotError> {
    let (index, first) = {
        let mut state = engine.state();
        (state.applied, state.table.freeze())
    };
    let is_tight = engine.disk.is_tight();
    let mut snapshot = SnapshotWriter::create(directory, index)?;
    snapshot.push(&first)?;
    let mut bytes = first.len() as u64;
    loop {
        let block = engine.state().table.next_block(BLOCK_BYTES);
        let Some(block) = block else { break };
        if is_open && engine.is_closed() {
            engine.state().table.cancel_snapshot();
            return Ok(());
        }
        bytes += block.len() as u64;
        snapshot.push(&block)?;
    }
    // The snapshot must not contain entries that the log could still lose.
    if is_open {
        let (reply, synced) = oneshot::channel();
        engine.post(WriterRequest::Sync(reply));
        if synced.blocking_recv().is_err() {
            return Ok(());
        }
    }
    let oldest = snapshot.finish_on_disk(is_tight)?;
    engine.snapshot_bytes.store(bytes, Ordering::Relaxed);
    engine.post(WriterRequest::Release(oldest + 1));
    Ok(())
}
