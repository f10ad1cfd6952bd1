//! Finds the route of a request.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::header::{ALLOW, HeaderName};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tripod_api::{Problem, ProblemKind};

use super::{dashboard, history};
use crate::access::ListenerKind;
use crate::http::input::ClientInput;
use crate::http::linger::Lingering;
use crate::http::route::{Route, refuse};
use crate::server::Server;

/// The header that marks requests of the dashboard. They get 403 instead of 401, because after a
/// 401 the browser would forget the password of a proxy.
const DASHBOARD: HeaderName = HeaderName::from_static("x-tripod-dashboard");

/// Handles the requests of a listener.
pub(crate) struct RequestHandler {
    server: Arc<Server>,
    listener_kind: ListenerKind,
    /// The `POST` routes whose paths have no parameter. They are matched without the router.
    posts: Vec<Arc<Route>>,
    router: TowerToHyperService<Router>,
}

impl RequestHandler {
    pub(crate) fn new(
        server: &Arc<Server>,
        routes: &[Arc<Route>],
        listener_kind: ListenerKind,
    ) -> Self {
        let posts =
            routes.iter().filter(|route| route.method == Method::POST && !route.path.contains('{'));
        Self {
            server: Arc::clone(server),
            listener_kind,
            posts: posts.cloned().collect(),
            router: TowerToHyperService::new(router(server, routes, listener_kind)),
        }
    }

    /// Handles a request.
    ///
    /// Requests that add, lease and end tasks are the most frequent. They bypass the router, whose
    /// layers are a noticeable part of the processor time of a small task. The abortable ones among
    /// them get `input` as an extension.
    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        input: &ClientInput,
    ) -> Result<Response, Infallible> {
        let mut request = Lingering::wrap(request, &self.server);
        let path = request.uri().path();
        let is_dashboard = request.headers().contains_key(DASHBOARD);
        let post =
            self.posts.iter().find(|route| route.path == path && route.method == request.method());
        if post.is_some_and(|route| route.is_abortable) {
            request.extensions_mut().insert(input.clone());
        }
        let mut response = match post {
            Some(route) => route.serve(&self.server, self.listener_kind, request).await,
            None => self.router.call(request).await?,
        };
        if is_dashboard && response.status() == StatusCode::UNAUTHORIZED {
            *response.status_mut() = StatusCode::FORBIDDEN;
        }
        Ok(response)
    }
}

fn router(server: &Arc<Server>, routes: &[Arc<Route>], listener_kind: ListenerKind) -> Router {
    let router = routes.iter().fold(Router::new(), |router, route| {
        let filter = MethodFilter::try_from(route.method.clone()).expect("a method of HTTP");
        let server = Arc::clone(server);
        let route = Arc::clone(route);
        let path = route.path;
        let answer =
            move |request| async move { route.serve(&server, listener_kind, request).await };
        router.route(path, on(filter, answer))
    });
    let router = router.merge(history::router(server, listener_kind)).merge(dashboard::files());
    router.fallback(no_route).method_not_allowed_fallback(wrong_method)
}

async fn no_route(request: Request) -> Response {
    let detail = format!("no route {}; /v1/openapi.json lists the routes", request.uri().path());
    refuse(&Problem::new(ProblemKind::NoRoute, detail))
}

/// Refuses an unsupported method; the router adds the header `Allow`.
async fn wrong_method(request: Request) -> Response {
    let method = request.method();
    let path = request.uri().path();
    let detail =
        format!("{path} does not support {method}; the header {ALLOW} lists the supported methods");
    refuse(&Problem::new(ProblemKind::WrongMethod, detail))
}
