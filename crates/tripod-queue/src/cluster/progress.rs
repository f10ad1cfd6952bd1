//! The leader's view of replication. It finds the members that save no new entries, even though
//! they may answer probes.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::node::{Node, STALE};
use super::pace::CROWDED_MAX;

/// For each member that lacks entries: how many entries it has, and since when that number is
/// unchanged.
#[derive(Debug, Default)]
pub(super) struct ReplicationProgress(BTreeMap<u64, (u64, Instant)>);

impl ReplicationProgress {
    /// The members that have made no progress for too long, each with the seconds since its last
    /// progress. Empty unless this member leads.
    pub(super) fn stalled(&mut self, node: &Node) -> Vec<(u64, u64)> {
        let metrics = node.raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.unwrap_or_default().into_iter();
        let lacking = matched.filter(|(_, last)| last.index() < metrics.last_log_index);
        let lacking = lacking.map(|(id, last)| {
            let same = self.0.get(&id).filter(|(count, _)| *count == last.next_index());
            (id, same.copied().unwrap_or((last.next_index(), Instant::now())))
        });
        self.0 = lacking.collect();
        let patience = node.pace.stretch(STALE);
        let is_stalled = |id: &u64, time: Duration| {
            let flow = node.pace.since_flow(metrics.membership_config.get_node(id));
            time >= patience && (flow.is_none_or(|age| age >= patience) || time >= CROWDED_MAX)
        };
        let times = self.0.iter().map(|(id, (_, since))| (*id, since.elapsed()));
        times
            .filter(|(id, time)| is_stalled(id, *time))
            .map(|(id, time)| (id, time.as_secs()))
            .collect()
    }
}
