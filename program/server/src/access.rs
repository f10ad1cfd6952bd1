//! Decides who may send a request, by its listener and its token, and for how long.
//!
//! Only the owner can open the socket, so clients of the socket may do everything. Until there
//! are tokens, the owner needs none on the loopback address either. So the pages in the owner's
//! browser must be kept out: DNS rebinding is detected by `Host`, and other sites by `Origin`.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::body::{Body, HttpBody};
use axum::http::header::{AUTHORIZATION, HOST, HeaderName, ORIGIN};
use axum::http::{HeaderMap, HeaderValue};
use futures_util::{StreamExt, stream};
use tripod_api::{Problem, ProblemKind};

use crate::problems::forbidden;
use origin::{is_from, is_loopback};
use tokens::sessions::SessionCreator;
use tokens::{Role, Token, Tokens};

mod origin;
pub mod tokens;

/// The header in which a browser reports how the page that sent the request is related to the
/// server.
const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The header that carries the token of a client that cannot use `Authorization`.
const TOKEN: HeaderName = HeaderName::from_static("x-tripod-token");

const NO_TOKEN: &str =
    "send the header `Authorization: Bearer TOKEN`; `tripod token add` creates a token";
const OTHER_USER: &str = "without a token, the server answers only connections that it knows to \
     be of its own user; `tripod token add` creates a token";
const UNKNOWN_TOKEN: &str =
    "the token is unknown or was removed; `tripod token add` creates a new one";
pub(crate) const ALL_REMOVED: &str = "the last token was removed, and requests still need one; `tripod token add` creates a new \
     one, and `tripod token open` allows requests without";

/// The listener that a request came through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListenerKind {
    /// The Unix socket.
    Socket,
    /// An address that only this machine can reach, with a client of the server's own user.
    Loopback,
    /// The same address, with any other client: every request needs a token.
    OtherUser,
    /// An address that other machines can reach: every request needs a token.
    Network,
    /// Any address, if the owner has allowed requests without tokens and TLS.
    Insecure,
}

/// The sender of a request.
///
/// Tokens can change while a request is open. So the rights of a caller are looked up each time,
/// and [`expired`](Self::expired) completes when the request is no longer allowed.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    tokens: Arc<Tokens>,
    credential: Credential,
    /// The role that the request needs; `None` if every client may send it.
    needed: Option<Role>,
}

#[derive(Clone, Debug)]
enum Credential {
    /// The owner of the server, through the socket.
    Owner,
    /// A client without a token.
    Anonymous,
    /// The client with this token, which may have changed since the request arrived.
    Token(Arc<Token>),
    /// A browser that has signed in to the dashboard, identified by the hash of its session token.
    Session(Arc<str>),
}

impl Caller {
    /// Checks whether the sender has the role `needed`.
    pub(crate) fn admit(
        listener_kind: ListenerKind,
        tokens: &Arc<Tokens>,
        headers: &HeaderMap,
        needed: Role,
    ) -> Result<Self, Problem> {
        let credential = match bearer(headers) {
            _ if listener_kind == ListenerKind::Socket => Credential::Owner,
            Some(text) => match tokens.find_session(text) {
                Some(hash) => Credential::Session(hash),
                None => {
                    Credential::Token(tokens.find(text).ok_or_else(|| unauthorized(UNKNOWN_TOKEN))?)
                }
            },
            None if listener_kind == ListenerKind::Network => return Err(unauthorized(NO_TOKEN)),
            None if listener_kind == ListenerKind::OtherUser => {
                return Err(unauthorized(if tokens.is_open() { OTHER_USER } else { NO_TOKEN }));
            }
            None => Credential::Anonymous,
        };
        let caller = Self { tokens: Arc::clone(tokens), credential, needed: Some(needed) };
        caller.check()?;
        if matches!(caller.credential, Credential::Anonymous) {
            refuse_cross_site(listener_kind, headers)?;
        }
        Ok(caller)
    }

    /// The sender of a request that needs no role.
    pub(crate) fn anonymous(tokens: &Arc<Tokens>) -> Self {
        Self { tokens: Arc::clone(tokens), credential: Credential::Anonymous, needed: None }
    }

    /// Whether the caller may run commands on the server's machine. That takes the socket, a token
    /// with the role admin, or a dashboard session. A connection to the loopback address without a
    /// token is not enough.
    pub(crate) fn may_run_commands(&self) -> bool {
        !matches!(self.credential, Credential::Anonymous) && self.has(Role::Admin)
    }

    /// Whether the caller may send requests that need this role.
    pub(crate) fn has(&self, needed: Role) -> bool {
        match &self.credential {
            Credential::Owner | Credential::Anonymous | Credential::Session(_) => true,
            Credential::Token(token) => self.check_token(token, needed).is_ok(),
        }
    }

    /// The sponsor of a dashboard session that this caller creates; `None` unless it uses the
    /// socket or a token with the role admin. The routes for backups and for changes of the cluster
    /// also use this as their access check.
    ///
    /// A session may run commands, so a loopback connection without a token is not enough. A
    /// session cannot sponsor another, since it could then stay signed in for ever.
    pub(crate) fn sponsor(&self) -> Option<SessionCreator> {
        match &self.credential {
            Credential::Owner => Some(SessionCreator::Owner),
            Credential::Token(token) if self.may_run_commands() => {
                Some(SessionCreator::Token(token.sha256[..].into()))
            }
            _ => None,
        }
    }

    /// The owner of the leases that this caller takes; `None` for a TCP client without a token,
    /// since such callers cannot be told apart.
    ///
    /// The value is derived from the name of the token, so that a new token of the same name can
    /// replace the old one while a worker has tasks.
    pub(crate) fn lease_owner(&self) -> Option<u64> {
        match &self.credential {
            Credential::Owner => Some(lease_owner("socket")),
            Credential::Session(_) => Some(lease_owner("dashboard")),
            Credential::Anonymous => None,
            Credential::Token(token) => Some(lease_owner(&format!("token {}", token.name))),
        }
    }

    /// Completes when the caller may no longer send its request, with the reason.
    pub(crate) async fn expired(&self) -> Problem {
        let mut changes = self.tokens.changes();
        loop {
            if let Err(problem) = self.check() {
                return problem;
            }
            changes.changed().await.expect("`self.tokens` holds the sender");
        }
    }

    /// Ends `body` with an error once the caller may no longer read it, so that the client knows
    /// that the body is incomplete. A body that is already complete stays unchanged.
    pub(crate) fn guard_body(&self, body: Body) -> Body {
        if body.size_hint().exact().is_some() {
            return body;
        }
        let caller = self.clone();
        let expired = Box::pin(async move { caller.expired().await });
        let open = Some((body.into_data_stream(), expired));
        Body::from_stream(stream::unfold(open, async |open| {
            let (mut parts, mut expired) = open?;
            tokio::select! {
                biased;
                problem = &mut expired => Some((Err(axum::Error::new(problem)), None)),
                part = parts.next() => Some((part?, Some((parts, expired)))),
            }
        }))
    }

    fn check(&self) -> Result<(), Problem> {
        let Some(needed) = self.needed else { return Ok(()) };
        match &self.credential {
            Credential::Owner => Ok(()),
            Credential::Session(hash) if self.tokens.has_session(hash) => Ok(()),
            Credential::Session(_) => Err(unauthorized(UNKNOWN_TOKEN)),
            Credential::Anonymous if self.tokens.is_open() => Ok(()),
            Credential::Anonymous if self.tokens.is_empty() => Err(unauthorized(ALL_REMOVED)),
            Credential::Anonymous => Err(unauthorized(NO_TOKEN)),
            Credential::Token(token) => self.check_token(token, needed),
        }
    }

    /// Checks the roles that the token has now.
    fn check_token(&self, token: &Token, needed: Role) -> Result<(), Problem> {
        let token =
            self.tokens.find_hash(&token.sha256).ok_or_else(|| unauthorized(UNKNOWN_TOKEN))?;
        if token.roles.iter().any(|role| role.allows(needed)) {
            return Ok(());
        }
        let roles: Vec<_> = token.roles.iter().map(|role| role.as_str()).collect();
        let roles = roles.join(" and ");
        let needed = needed.as_str();
        Err(forbidden(format!("the token has the role {roles}, but this request needs {needed}")))
    }
}

/// Derives the owner of a lease: the first 8 bytes of the SHA-256 of `name`. The queue stores it,
/// so this must not change.
pub(crate) fn lease_owner(name: &str) -> u64 {
    let hash = digest(&SHA256, name.as_bytes());
    hash.as_ref().iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn unauthorized(detail: &str) -> Problem {
    Problem::new(ProblemKind::Unauthorized, detail)
}

/// Refuses requests that a browser sends for a page of another site.
fn refuse_cross_site(listener_kind: ListenerKind, headers: &HeaderMap) -> Result<(), Problem> {
    let mut hosts = headers.get_all(HOST).iter().map(HeaderValue::as_bytes);
    if listener_kind == ListenerKind::Loopback
        && let Some(host) = hosts.find(|host| !host.is_empty() && !is_loopback(host))
    {
        let host = String::from_utf8_lossy(host);
        let detail =
            format!("the host {host:?} is not allowed without a token; use localhost or 127.0.0.1");
        return Err(forbidden(detail));
    }
    let host = headers.get(HOST).map_or(&b""[..], HeaderValue::as_bytes);
    let is_from_here = headers.get_all(ORIGIN).iter().all(|origin| is_from(origin.as_bytes(), host))
        // Browsers send `Sec-Fetch-Site` even for embedded resources such as scripts, whose
        // requests have no `Origin`.
        && headers.get(SITE).is_none_or(|site| site == "same-origin" || site == "none");
    if !is_from_here {
        return Err(forbidden("a request from a page of another site needs a token"));
    }
    Ok(())
}

/// The token of a request. Behind a proxy that asks for a password, `Authorization` belongs to the
/// proxy.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let text = |name: HeaderName| headers.get(name)?.to_str().ok();
    if let Some(token) = text(TOKEN) {
        return Some(token.trim());
    }
    let (scheme, token) = text(AUTHORIZATION)?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the status of the least privileged request; 200 if it is allowed.
    #[track_caller]
    fn check(listener_kind: ListenerKind, headers: &[(HeaderName, &str)], expected: u16) {
        let directory = tempfile::tempdir().unwrap();
        let tokens = Arc::new(Tokens::open(directory.path()).unwrap());
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).unwrap();
        let headers = headers.iter().map(|(name, text)| (name.clone(), value(text)));
        let admitted = Caller::admit(listener_kind, &tokens, &headers.collect(), Role::Read);
        assert_eq!(admitted.map_or_else(|problem| problem.status, |_| 200), expected);
    }

    #[test]
    fn without_tokens_only_local_requests_are_allowed() {
        for host in ["localhost", "LOCALHOST:8747", "127.0.0.1:8747", "127.9.9.9", "[::1]:80"] {
            check(ListenerKind::Loopback, &[(HOST, host)], 200);
        }
        for host in [
            "evil.example:8747",
            "localhost.evil.example",
            "10.0.0.1",
            "[::2]",
            "127.0.0.1.nip.io",
            "localhost:x@evil.example",
            "[::1]evil.example",
            "löcalhost",
        ] {
            check(ListenerKind::Loopback, &[(HOST, host)], 403);
            check(ListenerKind::Loopback, &[(HOST, "localhost"), (HOST, host)], 403);
        }
        check(ListenerKind::Insecure, &[(HOST, "tasks.example")], 200);
        check(ListenerKind::Network, &[(HOST, "localhost")], 401);
        check(ListenerKind::OtherUser, &[(HOST, "localhost")], 401);
        check(ListenerKind::Socket, &[(HOST, "anything"), (ORIGIN, "null")], 200);
    }

    #[test]
    fn only_pages_of_the_server_itself_are_allowed() {
        let host = (HOST, "localhost:8747");
        check(ListenerKind::Loopback, &[host.clone(), (ORIGIN, "http://localhost:8747")], 200);
        for origin in ["https://evil.example", "http://localhost:3000", "null", ""] {
            check(ListenerKind::Loopback, &[host.clone(), (ORIGIN, origin)], 403);
            check(ListenerKind::Insecure, &[host.clone(), (ORIGIN, origin)], 403);
        }
        for (site, expected) in [("none", 200), ("same-origin", 200), ("cross-site", 403)] {
            check(ListenerKind::Loopback, &[host.clone(), (SITE, site)], expected);
        }
    }

    #[test]
    fn an_unknown_token_is_refused_even_if_none_is_needed() {
        for token in [(AUTHORIZATION, "Bearer wrong"), (TOKEN, "wrong")] {
            check(ListenerKind::Loopback, &[(HOST, "localhost"), token], 401);
        }
        // The credentials for a proxy are ignored.
        check(ListenerKind::Loopback, &[(HOST, "localhost"), (AUTHORIZATION, "Basic YTpi")], 200);
    }
}
