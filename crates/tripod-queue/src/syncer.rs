//! The thread that syncs the log and then sends responses, while the writer continues.
//!
//! One sync covers everything that the writer has done since the last one, so the number of
//! commands per sync grows with the load. A sync may [wait](crate::group_commit) briefly for the
//! callers who just got a response.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tripod_metrics::Histogram;

use crate::group_commit::GroupCommit;
use crate::inbox::Inbox;
use crate::log::{LogError, Syncing};
use crate::shared::{Change, CommandResult, Engine, PANICKED, ReplySender};

/// The longest time that the syncer sleeps if nothing wakes it.
const PATIENCE: Duration = Duration::from_secs(3_600);

/// Responses to send once the entries before them are durable.
#[derive(Debug, Default)]
pub(crate) struct PendingResponses {
    pub(crate) answers: Vec<(ReplySender, CommandResult)>,
    pub(crate) syncs: Vec<oneshot::Sender<()>>,
    pub(crate) ended: Vec<oneshot::Sender<()>>,
    pub(crate) changes: Vec<Change>,
}

/// Groups, each with the sync that covers it.
pub(crate) type SyncInbox = Inbox<(Syncing, PendingResponses)>;

impl PendingResponses {
    /// Whether any caller waits for the entries of this group to become durable.
    pub(crate) fn is_awaited(&self) -> bool {
        self.callers() > 0
    }

    fn callers(&self) -> usize {
        self.answers.len() + self.syncs.len()
    }

    /// Sends all responses.
    pub(crate) fn tell(self, engine: &Engine) {
        self.answers.into_iter().for_each(|(reply, answer)| give(reply, answer));
        // Some receivers may be gone.
        for told in self.syncs.into_iter().chain(self.ended) {
            let _ = told.send(());
        }
        for change in self.changes {
            let _ = engine.changes.send(change);
        }
    }
}

/// Sends a response. Leases are released if the receiver is gone.
pub(crate) fn give(reply: ReplySender, answer: CommandResult) {
    let _ = reply.send(Ok(answer));
}

/// On drop, also after a panic, makes the callers stop waiting for the syncer.
struct StopGuard<'a>(&'a Engine, &'a SyncInbox);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail(PANICKED.to_owned());
        }
        self.1.leave();
    }
}

/// Syncs and responds until the inbox is closed and empty, or the disk fails.
pub(crate) fn run(engine: &Engine, inbox: &SyncInbox, seconds: &Histogram) {
    let _guard = StopGuard(engine, inbox);
    let mut group_commit = GroupCommit::default();
    let mut groups = Vec::new();
    loop {
        if groups.is_empty() {
            let Some(some) = inbox.receive(PATIENCE) else { return };
            groups = some;
            continue;
        }
        let have_waited = gather(&group_commit, inbox, &mut groups);
        group_commit.begin(callers(&groups), have_waited);
        let begun = Instant::now();
        let (syncs, covered) = groups.into_iter().unzip();
        let covered = match sync(engine, syncs, covered) {
            Ok(covered) => covered,
            Err(error) => return tracing::error!(%error, "the queue has stopped"),
        };
        let took = begun.elapsed();
        seconds.observe(took.as_secs_f64());
        // Count the callers before answering, so that a caller who returns at once is not counted
        // twice.
        groups = inbox.take(Duration::ZERO);
        let callers =
            covered.iter().map(PendingResponses::callers).sum::<usize>() + callers(&groups);
        covered.into_iter().for_each(|group| group.tell(engine));
        group_commit.end(Instant::now(), took, callers);
    }
}

fn callers(groups: &[(Syncing, PendingResponses)]) -> usize {
    groups.iter().map(|(_, group)| group.callers()).sum()
}

/// Collects more groups as long as waiting may pay off; returns whether it has waited.
fn gather(
    group_commit: &GroupCommit,
    inbox: &SyncInbox,
    groups: &mut Vec<(Syncing, PendingResponses)>,
) -> bool {
    let mut have_waited = false;
    while let Some(patience) = group_commit.patience(Instant::now(), callers(groups)) {
        have_waited = true;
        let more = inbox.take(patience);
        if more.is_empty() {
            break;
        }
        groups.extend(more);
    }
    have_waited
}

/// Returns the groups when all of them are durable.
fn sync(
    engine: &Engine,
    mut syncs: Vec<Syncing>,
    groups: Vec<PendingResponses>,
) -> Result<Vec<PendingResponses>, LogError> {
    // The last sync covers those before it.
    if let Some(last) = syncs.pop() {
        // Callers read the reason when their replies are dropped, so it must be set first.
        last.finish().inspect_err(|error| engine.fail(error.to_string()))?;
    }
    Ok(groups)
}
