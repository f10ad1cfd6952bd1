//! The routes that show and change a cluster.

use axum::http::StatusCode;
use tripod::queue::cluster::{Cluster, MemberStatus};
use tripod_api::{Invitation, Member, Problem, ProblemKind};

use crate::access::tokens::sessions::SessionCreator;
use crate::access::tokens::{Replacement, Role};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::members::invitation;
use crate::problems::{forbidden, invalid};

const TOKENS: &str = "/v1/cluster/tokens";

pub(crate) fn routes() -> Vec<Route> {
    let all = [
        Route::get("/v1/cluster", Role::Read, show)
            .about("List the members, as this one sees them.")
            .local(),
        Route::post("/v1/cluster/invitations", Role::Admin, invite)
            .about("Let one server join within an hour."),
        Route::delete("/v1/cluster/members/{name}", Role::Admin, remove)
            .status(StatusCode::NO_CONTENT)
            .about("Remove a member for good."),
        Route::post("/v1/cluster/members/{name}/lead", Role::Admin, lead)
            .status(StatusCode::NO_CONTENT)
            .about("Make a member the leader."),
        Route::get(TOKENS, Role::Admin, show_tokens)
            .about("Get the hashes of all tokens, for `tripod token`; only through the socket."),
        Route::put(TOKENS, Role::Admin, replace_tokens)
            .about("Replace the tokens, for `tripod token`; only through the socket."),
    ];
    all.into_iter().map(|route| route.errors(&[ProblemKind::Membership])).collect()
}

fn cluster(call: &AuthorizedCall) -> Result<&Cluster, Problem> {
    let detail = "this server is not a member of a cluster; stop it, and run `tripod cluster new`";
    call.server.cluster().ok_or_else(|| Problem::new(ProblemKind::Membership, detail))
}

/// The cluster, if the caller may change its members. A member can run commands on all others, so a
/// loopback connection without a token is not enough.
fn for_admin(call: &AuthorizedCall) -> Result<&Cluster, Problem> {
    let detail =
        "members are changed through the socket of a server, or with a token for the role admin";
    call.caller.sponsor().ok_or_else(|| forbidden(detail))?;
    cluster(call)
}

fn for_owner(call: &AuthorizedCall) -> Result<&Cluster, Problem> {
    match call.caller.sponsor() {
        Some(SessionCreator::Owner) => cluster(call),
        _ => Err(forbidden("tokens are managed with `tripod token`, on the machine of a member")),
    }
}

async fn show(call: AuthorizedCall) -> ApiResult<tripod_api::Cluster> {
    let cluster = cluster(&call)?;
    cluster.probe().await;
    Ok(describe(cluster))
}

/// The cluster as this member sees it.
pub(super) fn describe(cluster: &Cluster) -> tripod_api::Cluster {
    let status = cluster.status();
    tripod_api::Cluster {
        member: cluster.own().name.to_string(),
        term: status.term,
        spare: status.spare().and_then(|spare| spare.try_into().ok()),
        members: status.members.into_iter().map(member).collect(),
    }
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

async fn invite(call: AuthorizedCall) -> ApiResult<Invitation> {
    let invitation = invitation::invite(for_admin(&call)?).await?;
    Ok(Invitation { invitation })
}

async fn remove(call: AuthorizedCall) -> ApiResult<()> {
    Ok(for_admin(&call)?.remove(&call.path_parameter).await?)
}

async fn lead(call: AuthorizedCall) -> ApiResult<()> {
    Ok(for_admin(&call)?.lead(&call.path_parameter).await?)
}

async fn show_tokens(call: AuthorizedCall) -> ApiResult<String> {
    Ok(String::from_utf8_lossy(&for_owner(&call)?.settings()).into_owned())
}

async fn replace_tokens(call: AuthorizedCall, tokens: Replacement) -> ApiResult<()> {
    let cluster = for_owner(&call)?;
    tokens.check().map_err(invalid)?;
    Ok(cluster.change_settings(tokens.old.as_bytes(), tokens.new.as_bytes()).await?)
}
