//! The segmented log as the store of `openraft`. Entry `n` of Raft is entry `n + 1` of the
//! segmented log.
//!
//! An append returns at once, and a task syncs. Votes, truncations and purges first wait for the
//! syncs under way. A full disk makes the store wait, since `openraft` would end at an error. To
//! avoid that wait, a follower with a full disk refuses entries, and a leader hands over.

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{LogIdOptionExt, LogState, RaftLogReader};
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio::time::Instant;

use super::confirmed::{Confirmed, Promises, VoteRestriction};
use super::host::{FULL_PAUSE, Host};
use super::locked;
use super::marks::{MarksFile, PersistentState};
use super::pace::Delays;
use super::raft::{Entry, LogId, StoredMembership, Types, Vote, parse, weight};
use crate::codec::Encode;
use crate::log::{self, Batch, Log, LogError, LogOptions, SegmentLog, Syncing};
use crate::room::{DiskNeed, Room};

/// The approximate number of bytes of entries to send to another member in one message.
const SENT_BYTES: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Store {
    host: Host,
    log: Arc<AsyncMutex<SegmentLog>>,
    file: MarksFile,
    marks: Mutex<PersistentState>,
    pub(super) confirmed: Arc<Confirmed>,
    /// The contents of the files `marks` and `confirmed` at their last sync.
    synced: Mutex<Option<(Option<LogId>, Promises)>>,
    pub(super) delays: Arc<Delays>,
    /// A cache of the newest entries. `older` caches the entries that were last read from the disk.
    recent: Mutex<Window>,
    older: Mutex<Window>,
    /// The size of each of the two caches. A read scans a segment from its start, so this size is a
    /// fixed fraction of a segment.
    window_bytes: usize,
    syncs: mpsc::UnboundedSender<Flush>,
    is_full: AtomicBool,
}

/// A sync, the last entry that it makes durable, and the callback for its result.
type Flush = (Syncing, Option<LogId>, IOFlushed<Types>);

/// Consecutive entries in memory.
#[derive(Debug, Default)]
struct Window {
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Window {
    fn get(&self, index: u64) -> Option<Entry> {
        let place = index.checked_sub(self.entries.front()?.log_id.index)?;
        self.entries.get(usize::try_from(place).ok()?).cloned()
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += weight(&entry);
        self.entries.push_back(entry);
    }

    fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes && self.entries.len() > 1 {
            self.bytes -= self.entries.pop_front().as_ref().map_or(0, weight);
        }
    }

    /// Reads about `bytes` from entry `from` on.
    fn read(log: &mut SegmentLog, from: u64, bytes: usize) -> Result<Self, LogError> {
        let mut window = Self::default();
        let read = log.read((from + 1).max(log.first()), &mut |_, entry| {
            window.push(parse("an entry of the log", entry)?);
            // `log.read` can only be stopped by an error, so return a dummy one when the window is
            // full.
            if window.bytes < bytes { Ok(()) } else { Err(LogError::Broken(String::new())) }
        });
        if window.bytes < bytes { read.map(|()| window) } else { Ok(window) }
    }
}

impl Store {
    pub(super) fn new(
        host: &Host,
        options: &LogOptions,
        log: SegmentLog,
        (file, marks): (MarksFile, PersistentState),
        confirmed: Confirmed,
    ) -> Arc<Self> {
        let confirmed = Arc::new(confirmed);
        let delays = Arc::default();
        let (syncs, asked) = mpsc::unbounded_channel();
        Types::spawn(sync_all(host.clone(), Arc::clone(&confirmed), Arc::clone(&delays), asked));
        Arc::new(Self {
            host: host.clone(),
            log: Arc::new(AsyncMutex::new(log)),
            file,
            marks: Mutex::new(marks),
            confirmed,
            synced: Mutex::default(),
            delays,
            recent: Mutex::default(),
            older: Mutex::default(),
            window_bytes: usize::try_from(options.segment_bytes / 4).unwrap_or(usize::MAX),
            syncs,
            is_full: AtomicBool::new(false),
        })
    }

    /// The last vote that is durable.
    pub(super) fn vote(&self) -> Option<Vote> {
        locked(&self.marks).vote
    }

    pub(super) fn doubt(&self) -> Option<VoteRestriction> {
        self.confirmed.doubt()
    }

    pub(super) fn note_members(&self, members: &StoredMembership) -> io::Result<()> {
        *locked(&self.synced) = None;
        self.confirmed.note_members(members)
    }

    /// Syncs the files `marks` and `confirmed` if they have changed, and returns how long that
    /// took.
    pub(super) async fn sync_notes(&self) -> io::Result<Duration> {
        let begin = Instant::now();
        let notes = (self.file.committed(), self.confirmed.promises());
        if locked(&self.synced).replace(notes) != Some(notes) {
            let confirmed = Arc::clone(&self.confirmed);
            let file = self.file.clone();
            self.host.run_blocking(move || confirmed.sync().and_then(|()| file.sync())).await?;
        }
        Ok(begin.elapsed())
    }

    /// The index of the first entry that was not purged.
    pub(super) fn first(&self) -> u64 {
        locked(&self.marks).purged.next_index()
    }

    /// Whether the disk was full when the log last needed room.
    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    pub(super) async fn room(&self, need: DiskNeed) -> Room {
        self.log.lock().await.room(need)
    }

    /// Ensures that entries of this size can be appended without waiting.
    pub(super) async fn make_room(&self, bytes: usize) -> io::Result<()> {
        let has_room = self.log.lock().await.has_room(bytes);
        let made =
            if has_room { Ok(()) } else { self.with_log(move |log| log.make_room(bytes)).await };
        self.is_full.store(made.as_ref().is_err_and(log::is_full), Ordering::Relaxed);
        made
    }

    async fn with_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut SegmentLog) -> Result<T, LogError> + Send + 'static,
    ) -> io::Result<T> {
        let mut log = Arc::clone(&self.log).lock_owned().await;
        self.host.run_blocking(move || work(&mut log).map_err(plain)).await
    }

    /// Truncates or empties the log by calling `cut`, and clears the caches of entries. If the disk
    /// has no room for a new segment, waits until it has.
    async fn cut(
        &self,
        cut: impl Fn(&mut SegmentLog) -> Result<(), LogError> + Copy + Send + 'static,
    ) -> io::Result<()> {
        self.settle().await?;
        loop {
            match self.with_log(cut).await {
                Err(error) if log::is_full(&error) => self.wait_for_room().await,
                done => {
                    *locked(&self.recent) = Window::default();
                    *locked(&self.older) = Window::default();
                    return done;
                }
            }
        }
    }

    async fn wait_for_room(&self) {
        self.is_full.store(true, Ordering::Relaxed);
        tokio::time::sleep(FULL_PAUSE).await;
    }

    /// Waits for the syncs under way.
    async fn settle(&self) -> io::Result<()> {
        let (tell, told) = Types::oneshot();
        self.sync_soon((Syncing::default(), None, IOFlushed::signal(tell)))?;
        told.await.map_err(io::Error::other)?
    }

    fn sync_soon(&self, flush: Flush) -> io::Result<()> {
        self.syncs.send(flush).map_err(|_| io::Error::other("the log has failed"))
    }

    async fn mark(&self, change: impl FnOnce(&mut PersistentState)) -> io::Result<()> {
        // `openraft` takes a saved vote to mean that all entries before it are durable.
        self.settle().await?;
        let file = self.file.clone();
        let mut marks = *locked(&self.marks);
        change(&mut marks);
        self.delays.measure(self.host.run_blocking(move || file.save(marks))).await?;
        *locked(&self.marks) = marks;
        self.confirmed.change(|promises| promises.vote = marks.vote)
    }

    /// The entries of a range that the log has, up to about `bytes_max`.
    async fn entries(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut found = Window::default();
        let mut index = range.start.max(self.first());
        // Once an entry must be read from the disk, the log stays locked until the end, so that it
        // cannot be truncated in between.
        let mut held = None;
        while index < range.end && found.bytes < bytes_max {
            let known = locked(&self.recent).get(index).or_else(|| locked(&self.older).get(index));
            if let Some(entry) = known {
                found.push(entry);
                index += 1;
                continue;
            }
            let Some(mut log) = held.take() else {
                held = Some(Arc::clone(&self.log).lock_owned().await);
                (found, index) = (Window::default(), range.start.max(self.first()));
                continue;
            };
            let bytes = self.window_bytes;
            let read = move || Ok((Window::read(&mut log, index, bytes).map_err(plain)?, log));
            let (window, log) = self.host.run_blocking(read).await?;
            let Some(first) = window.entries.front() else { break };
            (index, held) = (first.log_id.index, Some(log));
            *locked(&self.older) = window;
        }
        Ok(found.entries.into())
    }

    async fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        Ok(self.entries(index..index + 1, 1).await?.first().map(|entry| entry.log_id))
    }
}

/// Completes the syncs in their order, until one fails.
async fn sync_all(
    host: Host,
    confirmed: Arc<Confirmed>,
    delays: Arc<Delays>,
    mut asked: mpsc::UnboundedReceiver<Flush>,
) {
    while let Some((sync, last, callback)) = asked.recv().await {
        let synced = delays.measure(host.run_blocking(move || sync.finish().map_err(plain))).await;
        let synced = synced.and_then(|()| confirmed.reach(last));
        let has_failed = synced.is_err();
        callback.io_completed(synced);
        if has_failed {
            return;
        }
    }
}

/// The ID of an entry, if the log has it.
pub(super) fn id_in(log: &mut SegmentLog, index: u64) -> io::Result<Option<LogId>> {
    if !(log.first()..log.next()).contains(&(index + 1)) {
        return Ok(None);
    }
    Ok(Window::read(log, index, 1).map_err(plain)?.get(index).map(|entry| entry.log_id))
}

pub(super) fn plain(error: LogError) -> io::Error {
    match error {
        LogError::Full(error) | LogError::Io(error) => error,
        // The error's own text advises a repair. That is wrong for a member, since it would drop
        // confirmed entries.
        LogError::Damaged(damage) => io::Error::other(format!(
            "{} is damaged at byte {}; start this member again, and it gets the rest from the others",
            damage.file.display(),
            damage.offset
        )),
        other => io::Error::other(other),
    }
}

impl RaftLogReader<Types> for Arc<Store> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.entries(start..end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.entries(start..end, SENT_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }
}

impl RaftLogStorage<Types> for Arc<Store> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last = self.log.lock().await.next().saturating_sub(2);
        let last = self.id_at(last).await?;
        let purged = locked(&self.marks).purged;
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        Self::clone(self)
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.mark(|marks| marks.vote = Some(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.file.note_committed(committed)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(committed) = self.file.committed() else { return Ok(None) };
        // The log may end before the committed entry, and the member is then in doubt. Earlier
        // entries of the same term are committed too.
        let last = self.get_log_state().await?.last_log_id.map_or(0, |id| id.index);
        Ok(self
            .id_at(committed.index.min(last))
            .await?
            .filter(|own| own.leader_id == committed.leader_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
    {
        let entries = Vec::from_iter(entries);
        let mut batch = Batch::default();
        entries.iter().for_each(|entry| batch.push(|out| entry.encode(out)));
        let next = self.log.lock().await.next();
        // The new entries do not continue the log, because a snapshot has replaced the entries in
        // between.
        if let Some(first) =
            entries.first().map(|entry| entry.log_id.index + 1).filter(|first| *first != next)
        {
            self.cut(move |log| log.restart(first)).await?;
        }
        let sync = loop {
            let mut log = self.log.lock().await;
            match log.append(&mut batch) {
                Err(LogError::Full(_)) => drop(log),
                appended => break appended.and_then(|()| log.begin_sync()).map_err(plain)?,
            }
            self.wait_for_room().await;
        };
        self.is_full.store(false, Ordering::Relaxed);
        let last = entries.last().map(|entry| entry.log_id);
        let mut recent = locked(&self.recent);
        entries.into_iter().for_each(|entry| recent.push(entry));
        recent.shrink_to(self.window_bytes);
        drop(recent);
        self.sync_soon((sync, last, callback))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // Withdraw the promise before truncating. Otherwise, after a crash, the truncation would
        // look like a loss of entries.
        self.settle().await?;
        self.confirmed.withdraw(last)?;
        let confirmed = Arc::clone(&self.confirmed);
        self.host.run_blocking(move || confirmed.sync()).await?;
        self.cut(move |log| log.truncate(last.next_index() + 1)).await
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        self.mark(|marks| marks.purged = Some(last)).await?;
        self.confirmed.reach(Some(last))?;
        self.with_log(move |log| log.release(last.index + 2)).await
    }
}
