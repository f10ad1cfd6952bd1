//! Linearizable reads: the leader names its last committed entry once a majority has confirmed that
//! it still leads, and this member waits until it has applied that (Ongaro, "Consensus: Bridging
//! Theory and Practice", 6.4).
//!
//! All readers that arrived before a request to the leader share the answer to that request.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::ReadPolicy;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::message::Message;
use super::node::{Node, PATIENCE};
use super::{contacts, election, locked};
use crate::error::QueueError;

/// How often a member checks that it is up to date when no reader asks. Also the timeout for each
/// step of a check.
const CHECK_EVERY: Duration = Duration::from_secs(1);

type Reader = oneshot::Sender<Result<(), QueueError>>;

#[derive(Debug)]
pub(super) struct Reads {
    readers: mpsc::UnboundedSender<Reader>,
    /// When this member was last known to be up to date.
    confirmed: Mutex<Option<Instant>>,
    is_cut_off: watch::Sender<bool>,
}

impl Reads {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Reader>) {
        let (readers, receiver) = mpsc::unbounded_channel();
        (
            Self { readers, confirmed: Mutex::default(), is_cut_off: watch::Sender::new(false) },
            receiver,
        )
    }

    pub(super) async fn catch_up(&self, node: &Node) -> Result<(), QueueError> {
        let (reader, answer) = oneshot::channel();
        let _ = self.readers.send(reader);
        answer.await.map_err(|_| node.replica.engine.stopped())?
    }

    pub(super) async fn cut_off(&self) {
        let _ = self.is_cut_off.subscribe().wait_for(|is_cut_off| *is_cut_off).await;
    }

    pub(super) fn staleness(&self) -> Option<Duration> {
        locked(&self.confirmed).map(|confirmed| confirmed.elapsed())
    }
}

pub(super) async fn run(node: Arc<Node>, mut asked: mpsc::UnboundedReceiver<Reader>) {
    let mut readers = Vec::new();
    let mut failing_since = None;
    loop {
        readers.extend(std::iter::from_fn(|| asked.try_recv().ok()));
        let begin = Instant::now();
        let leader = node.leader();
        if check(&node).await.is_some() {
            node.reads.is_cut_off.send_if_modified(std::mem::take);
            (*locked(&node.reads.confirmed), failing_since) = (Some(begin), None);
            readers.drain(..).for_each(|reader| drop(reader.send(Ok(()))));
            readers.extend(timeout(CHECK_EVERY, asked.recv()).await.ok().flatten());
            continue;
        }
        if failing_since.get_or_insert(begin).elapsed()
            >= node.pace.stretch(node.pace.with_election(PATIENCE))
        {
            node.reads.is_cut_off.send_replace(true);
            let outage = contacts::outage(&node);
            readers.drain(..).for_each(|reader| drop(reader.send(Err(outage.clone()))));
        }
        node.pause(leader).await;
    }
}

async fn check(node: &Node) -> Option<()> {
    let index: u64 = node.ask_leader(Message::ReadIndex {}).await?.ok()?;
    election::served(node);
    let mut applied = node.replica.applied.subscribe();
    let caught_up = applied.wait_for(|applied| *applied >= index);
    timeout(node.pace.stretch(CHECK_EVERY), caught_up).await.ok()?.ok().map(drop)
}

/// Runs on the leader: returns the index that a reader must wait for, once a majority has confirmed
/// the leadership.
pub(super) async fn read_index(node: &Node) -> io::Result<u64> {
    let linearizer = node.raft.get_read_linearizer(ReadPolicy::ReadIndex);
    let linearizer =
        node.with_timeout((CHECK_EVERY, 0), linearizer).await.ok_or(io::ErrorKind::TimedOut)?;
    Ok(linearizer.map_err(io::Error::other)?.read_log_id().index())
}
