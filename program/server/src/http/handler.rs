//! The types that the handler of a route receives and returns.
//!
//! Only the few lines here are compiled once for each route. All other code sees a handler as a
//! [`BoxedHandler`].

use std::sync::Arc;

use axum::http::request;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tripod::memory::Reservation;
use tripod::queue::{QueueError, TaskId};
use tripod_api::{Problem, QueryError};

use super::parse::parse;
use crate::access::Caller;
use crate::problems::{self, malformed};
use crate::server::Server;

/// A request that has passed the access check, without its body.
#[derive(Debug)]
pub(crate) struct AuthorizedCall {
    pub(crate) server: Arc<Server>,
    pub(crate) caller: Caller,
    /// The head of the request. It is boxed, because every future that the call passes through
    /// would copy it.
    pub(crate) head: Box<request::Parts>,
    /// The value of `{id}` or `{name}` in the path; empty if the path has neither.
    pub(crate) path_parameter: String,
    /// The reservation for the body, until the request is answered.
    pub(crate) memory: Option<Reservation>,
}

impl AuthorizedCall {
    pub(crate) fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// Reads an optional number from the query. The route must declare it as a whole number.
    pub(crate) fn number_in_query(&self, name: &str) -> Option<u64> {
        self.text_in_query(name)?.parse().ok()
    }

    /// Reads an optional text from the query.
    pub(crate) fn text_in_query(&self, name: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(self.query().as_bytes());
        pairs.find(|(own, _)| own == name).map(|(_, value)| value.into_owned())
    }

    /// The `{id}` in the path.
    pub(crate) fn task_id(&self) -> Result<TaskId, Problem> {
        let text = &self.path_parameter;
        let refuse = |_| malformed(format!("invalid task ID {text:?}; write a whole number"));
        text.parse().map(TaskId::new).map_err(refuse)
    }
}

pub(crate) type ApiResult<T> = Result<T, ApiError>;

/// A [`Problem`] to which `?` also converts the errors of the queue and of a query.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct ApiError(#[from] pub(crate) Problem);

impl From<QueueError> for ApiError {
    fn from(error: QueueError) -> Self {
        Self(problems::of_queue(error))
    }
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        Self(malformed(error))
    }
}

/// The response of a handler: serialized JSON, or a response that it has built itself.
pub(super) enum Reply {
    Json(serde_json::Result<Vec<u8>>),
    Raw(Response),
}

type ReplyFuture = BoxFuture<'static, ApiResult<Reply>>;
pub(crate) type MakeSchema = fn(&mut SchemaGenerator) -> Schema;

/// Parses the text of the body, if the route has one, and calls the handler.
type Start = dyn Fn(AuthorizedCall, Vec<u8>) -> Result<ReplyFuture, Problem> + Send + Sync;

/// A handler with its types erased, and the schemas of its request and response bodies.
pub(crate) struct BoxedHandler {
    pub(super) body: Option<MakeSchema>,
    pub(super) response: Option<MakeSchema>,
    pub(super) start: Box<Start>,
}

impl BoxedHandler {
    /// Boxes a handler that builds its own response.
    pub(super) fn raw<F>(handler: fn(AuthorizedCall) -> F) -> Self
    where
        F: Future<Output = ApiResult<Response>> + Send + 'static,
    {
        let start: Box<Start> = Box::new(move |call, _| {
            Ok(Box::pin(async move { handler(call).await.map(Reply::Raw) }))
        });
        Self { body: None, response: None, start }
    }
}

/// An async function that answers with JSON. As in axum, `Args` only tells the two implementations
/// apart.
#[diagnostic::on_unimplemented(
    note = "a handler is `async fn(AuthorizedCall) -> ApiResult<R>` or `async fn(AuthorizedCall, B) -> ApiResult<R>`",
    note = "`R` must derive `Serialize`, `B` must derive `Deserialize`, and both `JsonSchema`"
)]
pub(crate) trait Handler<Args> {
    fn boxed(self) -> BoxedHandler;
}

impl<H, F, R> Handler<()> for H
where
    H: Fn(AuthorizedCall) -> F + Send + Sync + 'static,
    F: Future<Output = ApiResult<R>> + Send + 'static,
    R: Serialize + JsonSchema,
{
    fn boxed(self) -> BoxedHandler {
        BoxedHandler {
            body: None,
            response: Some(SchemaGenerator::subschema_for::<R>),
            start: Box::new(move |call, _| Ok(serialized(self(call)))),
        }
    }
}

impl<H, B, F, R> Handler<(B,)> for H
where
    H: Fn(AuthorizedCall, B) -> F + Send + Sync + 'static,
    B: DeserializeOwned + JsonSchema,
    F: Future<Output = ApiResult<R>> + Send + 'static,
    R: Serialize + JsonSchema,
{
    fn boxed(self) -> BoxedHandler {
        BoxedHandler {
            body: Some(SchemaGenerator::subschema_for::<B>),
            response: Some(SchemaGenerator::subschema_for::<R>),
            start: Box::new(move |call, text| Ok(serialized(self(call, parse(&text)?)))),
        }
    }
}

fn serialized<R: Serialize>(
    result: impl Future<Output = ApiResult<R>> + Send + 'static,
) -> ReplyFuture {
    // `map` is used because an async block would be twice as large as `result`.
    Box::pin(result.map(|value| Ok(Reply::Json(serde_json::to_vec(&value?)))))
}
