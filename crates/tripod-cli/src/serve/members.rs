//! The routes and metrics of a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Method, StatusCode};
use serde_json::json;
use tripod::MetricsCollector;
use tripod::queue::cluster::{Cluster, MemberStatus};
use tripod_api::{Invitation, Member, Problem, ProblemKind};

use super::route::{AuthorizedRequest, Route};
use super::tokens::sessions::Sponsor;
use super::tokens::{self, Replacement, Role};
use super::wire;
use crate::cluster::invitation;

pub(super) fn routes() -> Vec<Route> {
    let named = |route: Route| {
        let name = json!({ "type": "string", "maxLength": 64 });
        route
            .parameter("path", "name", "The name of the member.", name)
            .status(StatusCode::NO_CONTENT)
    };
    let all = [
        Route::json(Method::GET, "/v1/cluster", Role::Read, show)
            .about("List the members, as this one sees them.")
            .local(),
        Route::json(Method::POST, "/v1/cluster/invitations", Role::Admin, invite)
            .about("Let one server join within an hour."),
        named(Route::json(Method::DELETE, "/v1/cluster/members/{name}", Role::Admin, remove))
            .about("Remove a member for good."),
        named(Route::json(Method::POST, "/v1/cluster/members/{name}/lead", Role::Admin, lead))
            .about("Make a member the leader."),
        Route::json(Method::GET, tokens::ROUTE, Role::Admin, show_tokens)
            .about("Get the hashes of all tokens, for `tripod token`; only through the socket."),
        Route::with_body(Method::PUT, tokens::ROUTE, Role::Admin, replace_tokens)
            .about("Replace the tokens, for `tripod token`; only through the socket."),
    ];
    all.into_iter().map(|route| route.errors(&[ProblemKind::Membership])).collect()
}

fn cluster(call: &AuthorizedRequest) -> Result<&Cluster, Problem> {
    let detail = "this server is not a member of a cluster; stop it, and run `tripod cluster new`";
    call.server.cluster().ok_or_else(|| Problem::new(ProblemKind::Membership, detail))
}

/// A member can run commands on all others, so a local connection is not enough to add one.
fn managed(call: &AuthorizedRequest) -> Result<&Cluster, Problem> {
    let detail =
        "members are changed through the socket of a server, or with a token for the role admin";
    call.caller
        .sponsor()
        .map_or_else(|| Err(Problem::new(ProblemKind::Forbidden, detail)), |_| cluster(call))
}

fn owned(call: &AuthorizedRequest) -> Result<&Cluster, Problem> {
    match call.caller.sponsor() {
        Some(Sponsor::Owner) => cluster(call),
        _ => Err(Problem::new(
            ProblemKind::Forbidden,
            "tokens are managed with `tripod token`, on the machine of a member",
        )),
    }
}

async fn show(call: AuthorizedRequest) -> Result<tripod_api::Cluster, Problem> {
    let cluster = cluster(&call)?;
    cluster.probe().await;
    let status = cluster.status();
    Ok(tripod_api::Cluster {
        member: cluster.own().name.to_string(),
        term: status.term,
        spare: status.spare().and_then(|spare| spare.try_into().ok()),
        members: status.members.into_iter().map(member).collect(),
    })
}

fn member(status: MemberStatus) -> Member {
    let role = match (status.leads, status.votes) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    };
    Member {
        name: status.member.name.to_string(),
        address: status.member.address.to_string(),
        role: role.to_owned(),
        behind: status.behind,
        clock_ahead_ms: status.clock_ahead_ms,
        version: status.version.to_string(),
        trouble: status.trouble,
    }
}

async fn invite(call: AuthorizedRequest) -> Result<Invitation, Problem> {
    let invitation =
        invitation::invite(managed(&call)?).await.map_err(|error| wire::problem(&error))?;
    Ok(Invitation { invitation })
}

async fn remove(call: AuthorizedRequest) -> Result<(), Problem> {
    managed(&call)?.remove(call.name()).await.map_err(|error| wire::problem(&error))
}

async fn lead(call: AuthorizedRequest) -> Result<(), Problem> {
    managed(&call)?.lead(call.name()).await.map_err(|error| wire::problem(&error))
}

async fn show_tokens(call: AuthorizedRequest) -> Result<String, Problem> {
    Ok(String::from_utf8_lossy(&owned(&call)?.settings()).into_owned())
}

async fn replace_tokens(call: AuthorizedRequest, tokens: Replacement) -> Result<(), Problem> {
    let cluster = owned(&call)?;
    tokens.check().map_err(|error| Problem::new(ProblemKind::Invalid, error))?;
    cluster
        .change_settings(tokens.old.as_bytes(), tokens.new.as_bytes())
        .await
        .map_err(|error| wire::problem(&error))
}

/// How a member sees itself.
pub(super) fn own_status(cluster: &Cluster) -> Option<MemberStatus> {
    cluster.status().members.into_iter().find(|own| own.member == *cluster.own())
}

/// Registers the metrics. The server also runs without them.
pub(super) fn report(metrics: &MetricsCollector, cluster: &Cluster) {
    let gauge = |name: &str, help: &str, read: fn(&Cluster) -> Option<f64>| {
        let (gauge, cluster) = (metrics.gauge(name, help).register(), cluster.clone());
        if !gauge.is_ok_and(|gauge| {
            gauge.observe(&[], move || Some(read(&cluster).unwrap_or(f64::NAN))).is_ok()
        }) {
            tracing::warn!("cannot report {name}");
        }
    };
    gauge("tripod_cluster_members", "Members of the cluster.", |own| {
        Some(own.status().members.len() as f64)
    });
    gauge(
        "tripod_cluster_spare_members",
        "How many more members may fail; -1 without a majority.",
        |own| Some(own.status().spare().map_or(-1.0, |spare| spare as f64)),
    );
    gauge("tripod_cluster_leader", "1 if this member leads, else 0.", |own| {
        Some(own_status(own)?.leads.into())
    });
    gauge("tripod_cluster_term", "The term of Raft, which grows with each election.", |own| {
        Some(own.status().term as f64)
    });
    gauge("tripod_cluster_changes_behind", "Changes that this member has yet to apply.", |own| {
        Some(own_status(own)?.behind as f64)
    });
    cluster.runtime().spawn(report_members(metrics.clone(), cluster.clone()));
}

/// Adds the series of each member that appears. Those of a removed one are omitted.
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
        [|own| own.behind as f64, |own| own.trouble.is_none().into()];
    let mut known = BTreeSet::new();
    loop {
        let names = cluster.status().members.into_iter().map(|own| own.member.name);
        for name in names.filter(|name| known.insert(Arc::clone(name))) {
            for (family, read) in [&behind, &healthy].into_iter().zip(reads) {
                let (cluster, own) = (cluster.clone(), Arc::clone(&name));
                let find =
                    move || cluster.status().members.into_iter().find(|it| it.member.name == own);
                // The collector counts a series that it has no room for.
                let _ = family.observe(&[&name], move || find().map(read));
            }
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}
