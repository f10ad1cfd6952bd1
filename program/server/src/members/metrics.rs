//! The metrics of a cluster, as one member sees it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tripod::MetricsCollector;
use tripod::queue::cluster::{Cluster, MemberStatus};

use super::own_status;

/// Registers the metrics. A failure is only logged, since the server can run without them.
pub(crate) fn register(metrics: &MetricsCollector, cluster: &Cluster) {
    let gauge = |name: &str, help: &str, read: fn(&Cluster) -> Option<f64>| {
        let gauge = metrics.gauge(name, help).register();
        let cluster = cluster.clone();
        if !gauge.is_ok_and(|gauge| {
            gauge.set_observer(&[], move || Some(read(&cluster).unwrap_or(f64::NAN))).is_ok()
        }) {
            tracing::warn!("cannot report {name}");
        }
    };
    gauge("tripod_cluster_members", "Members of the cluster.", |cluster| {
        Some(cluster.status().members.len() as f64)
    });
    gauge(
        "tripod_cluster_spare_members",
        "How many more members may fail; -1 without a majority.",
        |cluster| Some(cluster.status().spare().map_or(-1.0, |spare| spare as f64)),
    );
    gauge("tripod_cluster_leader", "1 if this member leads, else 0.", |cluster| {
        Some(own_status(cluster)?.leads.into())
    });
    gauge("tripod_cluster_term", "The term of Raft, which grows with each election.", |cluster| {
        Some(cluster.status().term as f64)
    });
    gauge(
        "tripod_cluster_changes_behind",
        "Changes that this member has yet to apply.",
        |cluster| Some(own_status(cluster)?.behind as f64),
    );
    cluster.runtime().spawn(report_members(metrics.clone(), cluster.clone()));
}

/// Adds series for each new member. The series of a removed member have no value, so they are
/// omitted.
async fn report_members(metrics: MetricsCollector, cluster: Cluster) {
    let family = |name, help| metrics.gauge(name, help).labels(["member"]).register();
    let behind =
        family("tripod_cluster_member_changes_behind", "Changes that a member has yet to apply.");
    let healthy =
        family("tripod_cluster_member_healthy", "1 if a member answers and saves changes, else 0.");
    let (Ok(behind), Ok(healthy)) = (behind, healthy) else {
        return tracing::warn!("cannot report the members");
    };
    let reads: [fn(MemberStatus) -> f64; 2] =
        [|status| status.behind as f64, |status| status.trouble.is_none().into()];
    let mut known = BTreeSet::new();
    loop {
        let names = cluster.status().members.into_iter().map(|status| status.member.name);
        for name in names.filter(|name| known.insert(Arc::clone(name))) {
            for (family, read) in [&behind, &healthy].into_iter().zip(reads) {
                let cluster = cluster.clone();
                let wanted = Arc::clone(&name);
                let find = move || {
                    cluster.status().members.into_iter().find(|status| status.member.name == wanted)
                };
                // The error can be ignored: the collector counts the series that it refuses.
                let _ = family.set_observer(&[&name], move || find().map(read));
            }
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}
