//! A route: its path, the required role, and its request, response and errors.
//!
//! The router and the OpenAPI document are generated from the same routes, and the schemas from the
//! types of the handlers. Unlike annotations for `utoipa`, a route's role and limits are also what
//! the server enforces.
//!
//! The futures that handle a request are copied several times. So the futures of rare waits are
//! boxed, and large futures are pinned before they are passed on.

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use axum::RequestExt;
use axum::body::Body;
use axum::extract::{RawPathParams, Request};
use axum::http::header::{HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use serde_json::{Value, json};
use tripod::queue::cluster::Cluster;
use tripod_api::limits::QUEUE_CHARS_MAX;
use tripod_api::{Problem, ProblemKind};

use super::answer::{self, JSON, response};
use super::handler::{ApiError, ApiResult, AuthorizedCall, BoxedHandler, Handler, Reply};
use super::limits::SchemaLimits;
use super::{body, freshness, head, openapi};
use crate::access::tokens::{self, Role};
use crate::access::{Caller, ListenerKind};
use crate::problems::malformed;
use crate::server::Server;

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

/// A method and a path of the API, with its handler and all that the OpenAPI document says about
/// it.
pub(crate) struct Route {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    /// `None` if no token is needed.
    pub(crate) role: Option<Role>,
    pub(crate) about: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) handler: BoxedHandler,
    body_limits: SchemaLimits,
    /// The status and the content type of a successful response.
    pub(crate) status: StatusCode,
    pub(crate) content_type: &'static str,
    /// The errors of this route, besides those that [`problems`](Self::problems) adds.
    errors: Vec<ProblemKind>,
    /// Whether the handler's future may be dropped at any point: it changes nothing, or rolls back
    /// on drop. Such a request ends as soon as its token is removed.
    pub(crate) is_abortable: bool,
    /// Whether a member of a cluster calls the handler without first catching up with the majority.
    /// The handler itself may still contact other members.
    is_local: bool,
    /// Whether the route's effect is decided by its entry in the log, which follows all
    /// acknowledged changes. A member then catches up first only if its copy of the access tokens
    /// may be too old.
    only_writes: bool,
}

impl Route {
    pub(crate) fn get<A>(path: &'static str, role: Role, handler: impl Handler<A>) -> Self {
        Self::new(Method::GET, path, Some(role), handler.boxed())
    }

    pub(crate) fn post<A>(path: &'static str, role: Role, handler: impl Handler<A>) -> Self {
        Self::new(Method::POST, path, Some(role), handler.boxed())
    }

    pub(crate) fn put<A>(path: &'static str, role: Role, handler: impl Handler<A>) -> Self {
        Self::new(Method::PUT, path, Some(role), handler.boxed())
    }

    pub(crate) fn delete<A>(path: &'static str, role: Role, handler: impl Handler<A>) -> Self {
        Self::new(Method::DELETE, path, Some(role), handler.boxed())
    }

    /// A `GET` route whose response is not JSON; without a role, no token is needed.
    pub(crate) fn raw<F: Future<Output = ApiResult<Response>> + Send + 'static>(
        path: &'static str,
        role: Option<Role>,
        content_type: &'static str,
        handler: fn(AuthorizedCall) -> F,
    ) -> Self {
        Self { content_type, ..Self::new(Method::GET, path, role, BoxedHandler::raw(handler)) }
    }

    pub(crate) fn new(
        method: Method,
        path: &'static str,
        role: Option<Role>,
        handler: BoxedHandler,
    ) -> Self {
        let route = Self {
            is_abortable: method == Method::GET,
            only_writes: false,
            is_local: role.is_none() || !path.starts_with("/v1/"),
            method,
            path,
            role,
            about: "",
            parameters: Vec::new(),
            body_limits: handler.body.map(openapi::limits).unwrap_or_default(),
            handler,
            status: StatusCode::OK,
            content_type: JSON,
            errors: Vec::new(),
        };
        route.with_path_parameter()
    }

    /// Declares the parameter in braces, which is the same for all routes of a collection.
    fn with_path_parameter(self) -> Self {
        let Some((collection, _)) = self.path.split_once("/{") else { return self };
        match collection {
            "/v1/tasks" => self
                .parameter("path", "id", "The ID of the task.", openapi::whole_number())
                .errors(&[ProblemKind::UnknownTask]),
            "/v1/queues" | "/v1/schedules" => {
                let name =
                    json!({ "type": "string", "minLength": 1, "maxLength": QUEUE_CHARS_MAX });
                self.parameter("path", "name", "The name of the queue or schedule.", name)
            }
            "/v1/cluster/members" => {
                self.parameter("path", "name", "The name of the member.", openapi::text(64))
            }
            _ => panic!("add the parameter of {collection} to `Route::with_path_parameter`"),
        }
    }

    /// Describes the route in a sentence.
    pub(crate) fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    /// Adds errors that only some routes have.
    pub(crate) fn errors(mut self, errors: &[ProblemKind]) -> Self {
        self.errors.extend(errors);
        self
    }

    /// Declares that the handler's future may be dropped at any point.
    pub(crate) fn abortable(self) -> Self {
        Self { is_abortable: true, ..self }
    }

    /// Declares that the route works without a majority, as every route should that reads no
    /// replicated state. By default, a route below `/v1/` that needs a token asks the majority
    /// first.
    pub(crate) fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// Declares that the route's effect is decided by its entry in the log; see the field
    /// `only_writes`.
    pub(crate) fn only_writing(self) -> Self {
        Self { only_writes: true, ..self }
    }

    /// Adds the parameter `stale` to a route that reads the state of a cluster.
    pub(crate) fn allowing_stale(self) -> Self {
        if self.is_local || self.method != Method::GET {
            return self;
        }
        let about = "In a cluster: answer from this member's copy, which may be old, even without a majority.";
        self.query("stale", about, json!({ "type": "boolean" }))
    }

    pub(crate) fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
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
        let mut problems = self.errors.clone();
        if self.role.is_some() {
            problems.extend([ProblemKind::Unauthorized, ProblemKind::Forbidden]);
        }
        if self.path.starts_with("/v1/") {
            problems.push(ProblemKind::Malformed);
        }
        if self.parameters.iter().any(|parameter| parameter.limits.has_limit()) {
            problems.extend([ProblemKind::TooLarge, ProblemKind::Invalid]);
        }
        if self.handler.response.is_some() {
            problems.push(ProblemKind::Unavailable);
        }
        if self.method != Method::GET {
            problems.extend([ProblemKind::DiskFull, ProblemKind::Unconfirmed]);
        }
        if !self.is_local {
            problems.extend([ProblemKind::NoMajority, ProblemKind::Unavailable]);
        }
        if self.handler.body.is_some() {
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

    /// Answers a request, with a problem document if it fails.
    pub(crate) async fn serve(
        &self,
        server: &Arc<Server>,
        listener_kind: ListenerKind,
        request: Request,
    ) -> Response {
        let begin = (self.method == Method::GET).then(Instant::now);
        match self.try_serve(server, listener_kind, request).await {
            Ok(mut response) => {
                response.headers_mut().extend(begin.map(timing));
                if self.status != StatusCode::OK {
                    *response.status_mut() = self.status;
                }
                response
            }
            Err(ApiError(problem)) => {
                debug_assert!(
                    self.problems().contains(&problem.kind),
                    "{} {} does not declare {problem:?}; add its kind with `Route::errors`",
                    self.method,
                    self.path
                );
                refuse(&problem)
            }
        }
    }

    /// Waits until a member has all acknowledged changes, if this route needs them.
    async fn catch_up(&self, cluster: &Cluster) -> ApiResult<()> {
        // A route that only writes still needs recent tokens. They may be at most as old as a
        // single server's cached tokens.
        if self.is_local
            || (self.only_writes && cluster.staleness().is_some_and(|age| age < tokens::AGE_MAX))
        {
            return Ok(());
        }
        Ok(Box::pin(cluster.catch_up()).await?)
    }

    /// Handles a request. A waiting request ends when its token is removed.
    async fn try_serve(
        &self,
        server: &Arc<Server>,
        listener_kind: ListenerKind,
        mut request: Request,
    ) -> ApiResult<Response> {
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
        caught_up?;
        let is_stale = is_stale?;
        let mut path_parameter = self.path_parameter(&mut request).await?;
        let (head, body) = request.into_parts();
        // Scrapers and probes add parameters of their own to the other paths.
        if let Some(query) = head.uri.query().filter(|_| self.path.starts_with("/v1/")) {
            head::check_names(&self.parameters, query)?;
        }
        head::check(&self.parameters, &head, &path_parameter).map_err(body::too_long)?;
        if self.path.starts_with("/v1/queues/") {
            server.resolve_queue(&mut path_parameter);
        }
        let call = AuthorizedCall {
            server: Arc::clone(server),
            caller: caller.clone(),
            head: Box::new(head),
            path_parameter,
            memory: None,
        };
        let reply = pin!(self.call_handler(call, body));
        let reply = tokio::select! {
            biased;
            reply = reply => reply?,
            problem = caller.expired(), if self.is_abortable => return Err(problem.into()),
        };
        let has_changed = self.method != Method::GET;
        let mut response = match reply {
            Reply::Json(text) => answer::json(text, &server.memory.answers, has_changed)?,
            Reply::Raw(response) => response,
        };
        if let Some(cluster) = server.cluster() {
            freshness::describe(cluster, is_stale, response.headers_mut());
        }
        Ok(response.map(|body| caller.guard_body(body)))
    }

    async fn path_parameter(&self, request: &mut Request) -> Result<String, Problem> {
        if !self.path.contains('{') {
            return Ok(String::new());
        }
        let parameters = request.extract_parts::<RawPathParams>().await.map_err(malformed)?;
        Ok(parameters.iter().next().map_or("", |(_, value)| value).to_owned())
    }

    async fn call_handler(&self, mut call: AuthorizedCall, body: Body) -> ApiResult<Reply> {
        let mut text = Vec::new();
        if self.handler.body.is_some() {
            (text, call.memory) = {
                let read = pin!(body::read(&call, body, &self.body_limits, self.role));
                body::unless_interrupted(&call.server, &call.caller, read).await??
            };
        }
        (self.handler.start)(call, text)?.await
    }
}

/// The header that reports how long a response took, so that clients can poll expensive routes less
/// often (W3C Server Timing).
fn timing(begin: Instant) -> (HeaderName, HeaderValue) {
    let value = format!("tripod;dur={:.1}", begin.elapsed().as_secs_f64() * 1e3);
    (HeaderName::from_static("server-timing"), value.try_into().expect("it is ASCII"))
}

/// Creates the response for a problem.
pub(crate) fn refuse(problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    // An outage is logged once when it begins, not for each request.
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
