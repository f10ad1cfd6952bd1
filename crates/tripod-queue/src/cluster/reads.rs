//! Linearizable reads: the leader names its last committed entry once a majority has confirmed that it still leads, and
//! this member waits until it has applied that (Ongaro, "Consensus: Bridging Theory and Practice", 6.4).
//!
//! All readers that came before a question share its answer.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::ReadPolicy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::message::Message;
use super::node::{Node, PATIENCE};
use super::{contacts, locked};
use crate::error::QueueError;

/// How often to check without a reader, and how long one check may take.
const CHECK_EVERY: Duration = Duration::from_secs(1);

type Reader = oneshot::Sender<Result<(), QueueError>>;

#[derive(Debug)]
pub(super) struct Reads {
    readers: mpsc::UnboundedSender<Reader>,
    /// When this member was last known to be up to date.
    confirmed: Mutex<Option<Instant>>,
}

impl Reads {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Reader>) {
        let (readers, receiver) = mpsc::unbounded_channel();
        (Self { readers, confirmed: Mutex::default() }, receiver)
    }

    pub(super) async fn catch_up(&self, node: &Node) -> Result<(), QueueError> {
        let (reader, answer) = oneshot::channel();
        let _ = self.readers.send(reader);
        answer.await.map_err(|_| node.replica.engine.stopped())?
    }

    pub(super) fn staleness(&self) -> Option<Duration> {
        locked(&self.confirmed).map(|confirmed| confirmed.elapsed())
    }
}

pub(super) async fn run(node: Arc<Node>, mut asked: mpsc::UnboundedReceiver<Reader>) {
    let (mut readers, mut failing_since) = (Vec::new(), None);
    loop {
        readers.extend(std::iter::from_fn(|| asked.try_recv().ok()));
        let (begin, leader) = (Instant::now(), node.leader());
        if timeout(CHECK_EVERY, check(&node)).await == Ok(Some(())) {
            (*locked(&node.reads.confirmed), failing_since) = (Some(begin), None);
            readers.drain(..).for_each(|reader| drop(reader.send(Ok(()))));
            readers.extend(timeout(CHECK_EVERY, asked.recv()).await.ok().flatten());
            continue;
        }
        if failing_since.get_or_insert(begin).elapsed() >= PATIENCE && !readers.is_empty() {
            let outage = contacts::outage(&node);
            readers.drain(..).for_each(|reader| drop(reader.send(Err(outage.clone()))));
        }
        node.pause(leader).await;
    }
}

async fn check(node: &Node) -> Option<()> {
    let index: u64 = node.ask_leader(Message::ReadIndex {}).await?.ok()?;
    node.replica.applied.subscribe().wait_for(|applied| *applied >= index).await.ok().map(drop)
}

/// The leader's part.
pub(super) async fn read_index(node: &Node) -> io::Result<u64> {
    let linearizer = node.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
    Ok(linearizer.map_err(io::Error::other)?.read_log_id().index())
}
