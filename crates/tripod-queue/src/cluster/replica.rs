//! A member's copy of the state, as the state machine of `openraft`.
//!
//! `machine`, the `ClusterState`, is locked before the table. A thread that holds both locks sees
//! the state between two entries.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::{Stream, TryStreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, Semaphore, watch};
use tokio::time::Instant;

use super::host::{FULL_PAUSE, Host};
use super::image::{self, Frozen, Image, SnapshotSource, StoredSnapshot};
use super::locked;
use super::machine::{ClusterState, ProposalId};
use super::raft::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, weight};
use crate::applier::Applier;
use crate::shared::{CommandResult, Engine};
use crate::snapshot_thread::BLOCK_BYTES;
use crate::time::Timestamp;

/// After applying this many bytes of entries, a member that is catching up yields, so that it can
/// answer messages.
const TURN_BYTES: usize = 256 << 10;

/// A value for `logged_bytes` that forces a snapshot: more than any log has between two snapshots.
const OVERDUE: u64 = u64::MAX / 2;

#[derive(Debug)]
pub(super) struct Replica {
    pub(super) host: Host,
    pub(super) engine: Arc<Engine>,
    pub(super) machine: Mutex<ClusterState>,
    pub(super) applier: Mutex<Applier>,
    /// A copy of the settings in `machine`, so that readers need not wait while an entry is
    /// applied.
    pub(super) settings: Mutex<Arc<[u8]>>,
    /// The last entry that was applied.
    pub(super) applied: watch::Sender<u64>,
    pub(super) gaps: watch::Sender<()>,
    /// The results of this process's last proposal.
    pub(super) answers: Mutex<Option<(ProposalId, Vec<CommandResult>)>>,
    /// The time of the last round, and when it was applied.
    time: Mutex<(Timestamp, Instant)>,
    /// Held while a snapshot is written.
    writing: Arc<AsyncMutex<()>>,
    snapshot: Mutex<(SnapshotMeta, StoredSnapshot)>,
    /// The size of the entries since the last snapshot began.
    logged_bytes: AtomicU64,
}

impl Replica {
    pub(super) fn new(host: Host, image: Image, memory_bytes_max: u64) -> Self {
        let Image { machine, commands, table, bytes, .. } = image;
        let time = Mutex::new((table.now(), Instant::now()));
        let engine = Arc::new(Engine::new(table, commands, memory_bytes_max));
        engine.front.get_or_init(|| Semaphore::new(0));
        Self {
            host,
            applier: Mutex::new(Applier { engine: Arc::clone(&engine), telemetry: None }),
            engine,
            settings: Mutex::new(Arc::clone(&machine.settings)),
            applied: watch::Sender::new(machine.meta.last_log_id.map_or(0, |id| id.index)),
            gaps: watch::Sender::new(()),
            answers: Mutex::default(),
            time,
            writing: Arc::default(),
            snapshot: Mutex::new((machine.meta.clone(), StoredSnapshot { bytes, oldest: 0 })),
            machine: Mutex::new(machine),
            logged_bytes: AtomicU64::new(0),
        }
    }

    /// The time of the leader, estimated without the wall clock of this machine.
    pub(super) fn now(&self) -> Timestamp {
        let (time, since) = *locked(&self.time);
        time + since.elapsed()
    }

    /// Whether the log since the last snapshot has at least `bytes_min` bytes, and at least twice
    /// the size of that snapshot.
    pub(super) fn needs_snapshot(&self, bytes_min: u64) -> bool {
        self.logged_bytes.load(Ordering::Relaxed)
            >= bytes_min.max(2 * locked(&self.snapshot).1.bytes)
    }

    /// The last entry of the newest snapshot.
    pub(super) fn snapshot_last(&self) -> Option<LogId> {
        locked(&self.snapshot).0.last_log_id
    }

    /// Asks for a new snapshot, if the newest is the one that cannot be read.
    pub(super) fn replace_unreadable_snapshot(&self, index: u64, error: &io::Error) {
        if self.snapshot_last().is_some_and(|last| last.index == index)
            && self.logged_bytes.swap(OVERDUE, Ordering::Relaxed) < OVERDUE
        {
            tracing::warn!(%error, "cannot read the snapshot for another member; writing a new one");
        }
    }

    /// The last entry that neither of the snapshots on disk needs.
    pub(super) fn purgeable_index(&self) -> u64 {
        locked(&self.snapshot).1.oldest
    }

    fn apply_one(&self, entry: Entry) -> io::Result<()> {
        self.logged_bytes.fetch_add(weight(&entry) as u64, Ordering::Relaxed);
        let outcome =
            locked(&self.machine).apply(entry, &mut locked(&self.applier), self.host.session)?;
        if let Some(now) = outcome.now {
            *locked(&self.time) = (now, Instant::now());
        }
        if let Some(answers) = outcome.answers {
            let _unclaimed = locked(&self.answers).replace(answers);
        }
        self.publish();
        outcome.news.tell(&self.engine);
        Ok(())
    }

    fn publish(&self) {
        let machine = locked(&self.machine);
        *locked(&self.settings) = Arc::clone(&machine.settings);
        let index = machine.meta.last_log_id.map_or(0, |id| id.index);
        drop(machine);
        self.applied.send_replace(index);
        self.engine.wake_front();
    }

    /// Replaces this member's state with a snapshot from another member, and returns the old state.
    fn replace(&self, mut image: Image) -> Image {
        let queues: Vec<_> = image.table.queues().map(|queue| queue.name).collect();
        *locked(&self.time) = (image.table.now(), Instant::now());
        let mut machine = locked(&self.machine);
        let mut state = self.engine.state();
        let has_ended =
            |id: &_, _: &mut _| image.table.state_of(*id).is_none_or(|(_, state)| state.is_final());
        let ended: Vec<_> = state.ends.extract_if(.., has_ended).collect();
        std::mem::swap(&mut *machine, &mut image.machine);
        std::mem::swap(&mut state.table, &mut image.table);
        state.applied = image.commands;
        self.engine.memory.weigh(&state.table);
        drop((machine, state));
        // This wakes the callers that wait for those tasks.
        drop(ended);
        locked(&self.applier)
            .telemetry
            .iter_mut()
            .for_each(|telemetry| telemetry.show_all(&queues));
        self.logged_bytes.store(0, Ordering::Relaxed);
        self.gaps.send_replace(());
        self.publish();
        image
    }

    fn current(&self) -> Snapshot {
        let meta = locked(&self.snapshot).0.clone();
        Snapshot {
            snapshot: SnapshotSource::Stored(
                self.host.clone(),
                meta.last_log_id.map_or(0, |id| id.index),
            ),
            meta,
        }
    }
}

impl RaftStateMachine<Types> for Arc<Replica> {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let meta = locked(&self.machine).meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut bytes = 0;
        while let Some((entry, responder)) = entries.try_next().await? {
            bytes += weight(&entry);
            self.apply_one(entry).inspect_err(|error| self.engine.fail(error.to_string()))?;
            if let Some(responder) = responder {
                responder.send(());
            }
            if bytes >= TURN_BYTES {
                bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let writing = Arc::clone(&self.writing).lock_owned().await;
        self.logged_bytes.store(0, Ordering::Relaxed);
        let machine = locked(&self.machine);
        let mut state = self.engine.state();
        let frozen = Frozen::new(&machine, state.applied, &mut state.table);
        Builder { replica: Self::clone(self), begun: Some((machine.meta.clone(), frozen, writing)) }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        source: SnapshotSource,
    ) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let mut image = match source {
            SnapshotSource::Received(image) => *image,
            SnapshotSource::Stored(host, index) => Image::read(image::open(&host, index).await?)?,
        };
        let written = loop {
            let host = self.host.clone();
            let written;
            (written, image) =
                self.host.run_blocking(move || Ok((image.write(&host), image))).await?;
            match written {
                Err(error) if crate::log::is_full(&error) => tokio::time::sleep(FULL_PAUSE).await,
                written => break written?,
            }
        };
        *locked(&self.snapshot) = (meta.clone(), written);
        let old = self.replace(image);
        // Free the old table on another thread, since a million tasks take a while to free.
        self.host
            .run_blocking(move || {
                drop(old);
                Ok(())
            })
            .await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(Some(self.current()).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

/// Writes a snapshot while further entries are applied.
#[derive(Debug)]
pub(super) struct Builder {
    replica: Arc<Replica>,
    begun: Option<(SnapshotMeta, Frozen, OwnedMutexGuard<()>)>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotSource;

    /// Returns the previous snapshot if the new one cannot be written, since an error would end the
    /// member.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Some((meta, frozen, _writing)) = self.begun.take() else {
            return Ok(self.replica.current());
        };
        let own = Arc::clone(&self.replica);
        let write = move || {
            let next_block = || own.engine.state().table.next_block(BLOCK_BYTES);
            frozen.write(&own.host, own.engine.disk.is_tight(), next_block)
        };
        match self.replica.host.run_blocking(write).await {
            Ok(written) => *locked(&self.replica.snapshot) = (meta, written),
            Err(error) => {
                self.replica.engine.state().table.cancel_snapshot();
                tracing::warn!(%error, "cannot write a snapshot; the log grows until one succeeds");
            }
        }
        Ok(self.replica.current())
    }
}
