//! The [room](crate::room) on the disks of the members.
//!
//! New tasks are refused once no majority has room for them. A single member with a full disk thus
//! drops out, and the others go on. That member cannot take the entries that it has missed, so the
//! leader replaces them by a snapshot as soon as one fits there.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;

use super::message::Message;
use super::node::Node;
use super::{Member, locked};
use crate::codec::record;
use crate::room::{DiskNeed, Room};

const ASK_EVERY: Duration = Duration::from_secs(1);

record!(Room {
    tasks_bytes_max,
    forgets_above_bytes,
    history_bytes_min,
    free_bytes,
    takes_large_results,
    is_tight,
    wants_snapshot
});

/// A member's report of the room on its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskReport {
    room: Room,
    /// Whether the disk is so full that the member accepts no more entries.
    is_out: bool,
}

record!(DiskReport { room, is_out });

impl Default for DiskReport {
    fn default() -> Self {
        Self { room: Room::PLENTY, is_out: false }
    }
}

#[derive(Debug, Default)]
pub(super) struct Rooms {
    own: Mutex<DiskReport>,
    /// The latest reports of the other members that answer.
    others: Mutex<BTreeMap<u64, DiskReport>>,
}

impl Rooms {
    pub(super) fn own(&self) -> DiskReport {
        *locked(&self.own)
    }
}

fn report_of(node: &Node, id: u64) -> Option<DiskReport> {
    if id == node.own.id() {
        return Some(node.rooms.own());
    }
    locked(&node.rooms.others).get(&id).copied()
}

/// Whether a member is known to have no room for new tasks.
pub(super) fn is_short(node: &Node, id: u64) -> bool {
    let tasks_bytes = node.replica.engine.memory.bytes();
    report_of(node, id).is_some_and(|report| report.room.is_full(tasks_bytes))
}

/// Asks the other members for their disk reports, once a second.
pub(super) async fn run(node: Arc<Node>) {
    let ask = async |member: &Member| {
        let report = node.ask(member, Message::Room {}).await.ok()?;
        Some((member.id(), report))
    };
    loop {
        let members = node.members();
        let others = members.nodes().filter(|(id, _)| **id != node.own.id());
        let questions = Vec::from_iter(others.map(|(_, member)| ask(member)));
        let reports = join_all(questions).await;
        *locked(&node.rooms.others) = reports.into_iter().flatten().collect();
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Looks at this member's disk, and publishes the room that a majority of the cluster has. Returns
/// whether to write a snapshot.
pub(super) async fn review(node: &Node) -> bool {
    let engine = &node.replica.engine;
    let need = DiskNeed::of(&engine.state().table);
    let own = node.store.room(need).await;
    *locked(&node.rooms.own) = DiskReport { room: own, is_out: node.store.is_full() };

    let voters = Vec::from_iter(node.members().voter_ids());
    let mut rooms = Vec::from_iter(voters.iter().filter_map(|id| Some(report_of(node, *id)?.room)));
    rooms.sort_by_key(|room| std::cmp::Reverse((room.takes_large_results, room.tasks_bytes_max)));
    rooms.truncate(voters.len() / 2 + 1);
    let of_majority = rooms.pop().unwrap_or(Room::PLENTY);

    let helps_another = would_a_snapshot_help_another(node, need);
    engine.disk.publish(Room { is_tight: own.is_tight || helps_another, ..of_majority });
    own.wants_snapshot || helps_another
}

/// Whether this member leads, and sends entries to a member that has room only for a snapshot.
fn would_a_snapshot_help_another(node: &Node, need: DiskNeed) -> bool {
    let metrics = node.raft.metrics();
    let metrics = metrics.borrow_watched();
    let in_log = node.store.first()..metrics.last_applied.index().unwrap_or(0);
    let others = locked(&node.rooms.others);
    metrics.replication.iter().flatten().any(|(id, last)| {
        let fits = |report: &DiskReport| need.snapshot_bytes <= report.room.free_bytes;
        in_log.contains(&last.next_index())
            && others.get(id).is_some_and(|report| report.is_out && fits(report))
    })
}
