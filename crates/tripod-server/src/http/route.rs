//! A route: its path, the required role, and its request, response and errors.
//!
//! The router and the OpenAPI document are generated from the same routes, and the schemas from the types of the
//! handlers. Unlike annotations for `utoipa`, a route's role and limits are also what the server enforces.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::RequestExt;
use axum::body::Body;
use axum::extract::{RawPathParams, Request};
use axum::http::header::{HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{Method, StatusCode, request};
use axum::response::Response;
use futures_util::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tripod::Reservation;
use tripod::queue::cluster::Cluster;
use tripod_api::limits::BODY_BYTES_MAX;
use tripod_api::{Problem, ProblemKind};

use super::answer::{JSON, json, response};
use super::limits::SchemaLimits;
use super::{body, freshness, head, openapi};
use crate::access::tokens::{self, Role};
use crate::access::{Caller, ListenerKind};
use crate::memory::{COPIES, SMALL_BYTES};
use crate::server::Server;
use crate::wire;

type ResponseFuture = BoxFuture<'static, Result<Response, Problem>>;
pub(crate) type MakeSchema = fn(&mut SchemaGenerator) -> Schema;

/// A call of a route that has passed the access check: the request without its body, and who sent it.
#[derive(Debug)]
pub(crate) struct AuthorizedCall {
    pub(crate) server: Arc<Server>,
    pub(crate) caller: Caller,
    pub(crate) head: request::Parts,
    /// The value of the path parameter in braces.
    path_parameter: Option<String>,
    /// The reservation for the body, until the request is answered.
    pub(crate) memory: Option<Reservation>,
}

impl AuthorizedCall {
    pub(crate) fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    pub(crate) fn path_parameter(&self) -> &str {
        self.path_parameter.as_deref().unwrap_or_default()
    }
}

/// A parameter in the query, the path or the headers.
#[derive(Debug)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) location: &'static str,
    pub(crate) about: &'static str,
    pub(crate) schema: Value,
    /// The limits in the schema.
    pub(crate) limits: SchemaLimits,
}

/// The response of a route if it succeeds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseSpec {
    pub(crate) status: StatusCode,
    pub(crate) content_type: &'static str,
    pub(crate) schema: Option<MakeSchema>,
}

impl ResponseSpec {
    fn json<T: JsonSchema>() -> Self {
        let schema: MakeSchema = SchemaGenerator::subschema_for::<T>;
        Self { status: StatusCode::OK, content_type: JSON, schema: Some(schema) }
    }
}

/// A method and a path of the API, with its handler and all that the OpenAPI document says about it.
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    /// `None` if no token is needed.
    pub(crate) role: Option<Role>,
    pub(crate) about: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) body: Option<MakeSchema>,
    /// The limits of the request's body.
    pub(crate) limits: Arc<SchemaLimits>,
    pub(crate) response: ResponseSpec,
    /// The errors of this route, besides those that [`problems`](Self::problems) adds.
    errors: &'static [ProblemKind],
    /// Whether the handler's future may be dropped at any point: it changes nothing, or rolls back on drop.
    is_abortable: bool,
    /// Whether a member of a cluster answers without asking the others.
    is_local: bool,
    /// Whether the route reads nothing before it writes. Its entry in the log follows all acknowledged changes, so the
    /// member need not catch up first.
    only_writes: bool,
    pub(crate) handler: Box<dyn Fn(AuthorizedCall, Body) -> ResponseFuture + Send + Sync>,
}

/// How long the rest of a body may take once the server is stopping.
const BODY_GRACE: Duration = Duration::from_secs(1);

impl Route {
    /// A route without a request body, with a JSON response; without a role, no token is needed.
    pub(crate) fn json<R, F>(
        method: Method,
        path: &'static str,
        role: impl Into<Option<Role>>,
        handler: fn(AuthorizedCall) -> F,
    ) -> Self
    where
        R: Serialize + JsonSchema,
        F: Future<Output = Result<R, Problem>> + Send + 'static,
    {
        Self::new(method, path, role.into(), ResponseSpec::json::<R>(), move |call, _| {
            let server = Arc::clone(&call.server);
            let has_changed = call.head.method != Method::GET;
            let result = handler(call);
            Box::pin(async move { json(&result.await?, &server.memory.answers, has_changed) })
        })
    }

    /// A route with a JSON body and a JSON response; without a role, no token is needed.
    pub(crate) fn with_body<T, R, F>(
        method: Method,
        path: &'static str,
        role: impl Into<Option<Role>>,
        handler: fn(AuthorizedCall, T) -> F,
    ) -> Self
    where
        T: DeserializeOwned + JsonSchema + Send + 'static,
        R: Serialize + JsonSchema + 'static,
        F: Future<Output = Result<R, Problem>> + Send + 'static,
    {
        let schema: MakeSchema = SchemaGenerator::subschema_for::<T>;
        let limits = Arc::new(openapi::limits(schema));
        let role = role.into();
        let known = Arc::clone(&limits);
        let route = Self::new(method, path, role, ResponseSpec::json::<R>(), move |call, body| {
            let limits = Arc::clone(&known);
            Box::pin(async move { read_and_answer(call, body, &limits, role, handler).await })
        });
        Self { body: Some(schema), limits, ..route }
    }

    /// A route whose response is not JSON.
    pub(crate) fn raw<F>(
        path: &'static str,
        role: Option<Role>,
        content_type: &'static str,
        handler: fn(AuthorizedCall) -> F,
    ) -> Self
    where
        F: Future<Output = Result<Response, Problem>> + Send + 'static,
    {
        let response = ResponseSpec { status: StatusCode::OK, content_type, schema: None };
        Self::new(Method::GET, path, role, response, move |call, _| Box::pin(handler(call)))
    }

    fn new(
        method: Method,
        path: &'static str,
        role: Option<Role>,
        response: ResponseSpec,
        handler: impl Fn(AuthorizedCall, Body) -> ResponseFuture + Send + Sync + 'static,
    ) -> Self {
        Self {
            is_abortable: method == Method::GET,
            only_writes: false,
            is_local: role.is_none() || !path.starts_with("/v1/"),
            method,
            path,
            role,
            about: "",
            parameters: Vec::new(),
            body: None,
            limits: Arc::default(),
            response,
            errors: &[],
            handler: Box::new(handler),
        }
    }

    /// Describes the route in a sentence.
    pub(crate) fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    /// Adds errors that only some routes have.
    pub(crate) fn errors(self, errors: &'static [ProblemKind]) -> Self {
        Self { errors, ..self }
    }

    /// Declares that the handler's future may be dropped at any point.
    pub(crate) fn abortable(self) -> Self {
        Self { is_abortable: true, ..self }
    }

    /// Declares that the route works without a majority, as every route should that reads no replicated state. By
    /// default, a route below `/v1/` that needs a token asks the majority first.
    pub(crate) fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// Declares that the route reads nothing before it writes.
    pub(crate) fn only_writing(self) -> Self {
        Self { only_writes: true, ..self }
    }

    /// Adds the parameter `stale` to a route that reads the state of a cluster.
    pub(crate) fn allowing_stale(self) -> Self {
        if self.is_local || self.method != Method::GET {
            return self;
        }
        let about = "In a cluster: answer from this member's copy, which may be old, even without a majority.";
        self.query("stale", about, serde_json::json!({ "type": "boolean" }))
    }

    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        self.response.status = status;
        self
    }

    pub(crate) fn query(self, name: &'static str, about: &'static str, schema: Value) -> Self {
        self.parameter("query", name, about, schema)
    }

    pub(crate) fn parameter(
        mut self,
        location: &'static str,
        name: &'static str,
        about: &'static str,
        schema: Value,
    ) -> Self {
        let limits = SchemaLimits::of(&schema, &Value::Null);
        self.parameters.push(Parameter { name, location, about, schema, limits });
        self
    }

    /// All errors of the route.
    pub(crate) fn problems(&self) -> Vec<ProblemKind> {
        let mut problems = self.errors.to_vec();
        if self.role.is_some() {
            problems.extend([ProblemKind::Unauthorized, ProblemKind::Forbidden]);
        }
        if !self.parameters.is_empty() {
            problems.push(ProblemKind::Malformed);
        }
        if self.parameters.iter().any(|parameter| parameter.limits.is_any()) {
            problems.extend([ProblemKind::TooLarge, ProblemKind::Invalid]);
        }
        if self.response.schema.is_some() {
            problems.push(ProblemKind::Unavailable);
        }
        if self.method != Method::GET {
            problems.extend([ProblemKind::DiskFull, ProblemKind::Unconfirmed]);
        }
        if !self.is_local {
            problems.extend([ProblemKind::NoMajority, ProblemKind::Unavailable]);
        }
        if self.body.is_some() {
            problems.extend([
                ProblemKind::Malformed,
                ProblemKind::TooSlow,
                ProblemKind::TooLarge,
                ProblemKind::NotJson,
                ProblemKind::Invalid,
            ]);
        }
        problems.sort_unstable();
        problems.dedup();
        problems
    }

    pub(crate) async fn serve<F>(
        &self,
        server: &Arc<Server>,
        listener_kind: ListenerKind,
        request: Request,
        handler: impl FnOnce(AuthorizedCall, Body) -> F,
    ) -> Response
    where
        F: Future<Output = Result<Response, Problem>>,
    {
        let begin = (self.method == Method::GET).then(Instant::now);
        match self.try_serve(server, listener_kind, request, handler).await {
            Ok(mut response) => {
                response.headers_mut().extend(begin.map(timing));
                if self.response.status != StatusCode::OK {
                    *response.status_mut() = self.response.status;
                }
                response
            }
            Err(problem) => {
                debug_assert!(
                    self.problems().contains(&problem.kind),
                    "{} {} does not declare {problem:?}",
                    self.method,
                    self.path
                );
                if problem.kind == ProblemKind::DiskFull {
                    server.is_disk_full.store(true, Ordering::Relaxed);
                }
                refuse(&problem)
            }
        }
    }

    /// Waits until a member has all acknowledged changes, if this route needs them.
    async fn catch_up(&self, cluster: &Cluster) -> Result<(), Problem> {
        // A route that only writes still needs recent tokens: at most as old as a single server's copy of them.
        if self.is_local
            || (self.only_writes && cluster.staleness().is_some_and(|age| age < tokens::AGE_MAX))
        {
            return Ok(());
        }
        cluster.catch_up().await.map_err(wire::problem)
    }

    /// Handles a request. A waiting request ends when its token is removed.
    async fn try_serve<F>(
        &self,
        server: &Arc<Server>,
        listener_kind: ListenerKind,
        mut request: Request,
        handler: impl FnOnce(AuthorizedCall, Body) -> F,
    ) -> Result<Response, Problem>
    where
        F: Future<Output = Result<Response, Problem>>,
    {
        let is_stale = if self.method == Method::GET && !self.is_local {
            freshness::take_stale(request.uri_mut())
        } else {
            Ok(false)
        };
        let caught_up = match server.cluster() {
            Some(cluster) if matches!(is_stale, Ok(false)) => self.catch_up(cluster).await,
            _ => Ok(()),
        };
        let caller = match self.role {
            Some(role) => Caller::admit(listener_kind, &server.tokens, request.headers(), role)?,
            None => Caller::anonymous(&server.tokens),
        };
        // Report an outage only after the access check, since the message names the members.
        let is_stale = caught_up.and(is_stale)?;
        let mut segment =
            if self.path.contains('{') { path_parameter(&mut request).await? } else { None };
        let (head, body) = request.into_parts();
        let checked = head::check(&self.parameters, &head, segment.as_deref());
        checked.map_err(|excess| body::too_long(&excess))?;
        if let Some(queue) = segment.as_mut().filter(|_| self.path.starts_with("/v1/queues/")) {
            server.resolve(queue);
        }
        let call = AuthorizedCall {
            server: Arc::clone(server),
            caller: caller.clone(),
            head,
            path_parameter: segment,
            memory: None,
        };
        let mut response = tokio::select! {
            biased;
            response = handler(call, body) => response?,
            problem = caller.expired(), if self.is_abortable => return Err(problem),
        };
        if let Some(cluster) = server.cluster() {
            freshness::describe(cluster, is_stale, response.headers_mut());
        }
        Ok(response.map(|body| caller.hold(body)))
    }
}

pub(crate) async fn read_and_answer<T, R, F>(
    mut call: AuthorizedCall,
    body: Body,
    limits: &SchemaLimits,
    role: Option<Role>,
    handler: impl FnOnce(AuthorizedCall, T) -> F,
) -> Result<Response, Problem>
where
    T: DeserializeOwned,
    R: Serialize,
    F: Future<Output = Result<R, Problem>>,
{
    let server = Arc::clone(&call.server);
    let budget = server.memory.requests(role);
    // Requests without a token must not use up the memory for other requests.
    let bytes_max = if role.is_some() { BODY_BYTES_MAX } else { SMALL_BYTES / COPIES };
    let (body, memory) = tokio::select! {
        biased;
        read = body::read(&call.head.headers, body, limits, budget, bytes_max) => read?,
        problem = call.caller.expired() => return Err(problem),
        problem = interrupted(&call.server) => return Err(problem),
    };
    call.memory = memory;
    json(&handler(call, body).await?, &server.memory.answers, true)
}

/// The header that reports how long a response took, so that clients can poll expensive routes less often (W3C Server
/// Timing).
fn timing(begin: Instant) -> (HeaderName, HeaderValue) {
    let value = format!("tripod;dur={:.1}", begin.elapsed().as_secs_f64() * 1e3);
    (HeaderName::from_static("server-timing"), value.try_into().expect("it is ASCII"))
}

/// Completes soon after the server begins to stop, to end the wait for a body.
pub(crate) async fn interrupted(server: &Server) -> Problem {
    server.stopping().await;
    tokio::time::sleep(BODY_GRACE).await;
    Problem::new(ProblemKind::Unavailable, "the server is stopping, and the request is incomplete")
}

async fn path_parameter(request: &mut Request) -> Result<Option<String>, Problem> {
    let parameters = request.extract_parts::<RawPathParams>().await;
    let parameters = parameters.map_err(|error| Problem::new(ProblemKind::Malformed, error))?;
    Ok(parameters.iter().next().map(|(_, value)| value.to_owned()))
}

/// Creates the response for a problem.
pub(crate) fn refuse(problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    // An outage would add a line for each request; the log has its beginning.
    if status.is_server_error() && problem.kind != ProblemKind::NoMajority {
        tracing::warn!(%status, "{problem}");
    }
    let mut response =
        response("application/problem+json", serde_json::to_vec(problem).unwrap_or_default());
    *response.status_mut() = status;
    let headers = response.headers_mut();

    match problem.kind {
        ProblemKind::Unauthorized => {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        ProblemKind::QueueFull
        | ProblemKind::MemoryFull
        | ProblemKind::Unavailable
        | ProblemKind::NoMajority => {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        _ => {}
    }
    response
}
