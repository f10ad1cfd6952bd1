//! The routes of the HTTP API, each defined beside its handler. The router and the OpenAPI document are generated from
//! [`all`].
//!
//! To add a route, list it in the `routes` function of its module, and a new module in [`all`]. Describe it in
//! `docs/guide/serve.md`, where the test `guides::every_route_is_in_the_guide` looks for each word of its path, and add
//! a request to the row
//! of its role in `tests/it/serve_access/table.rs` of `tripod-cli`.

use std::sync::Arc;

use crate::http::route::Route;
pub(crate) use between_members::MemberRoutes;
pub(crate) use dispatch::RequestHandler;

mod access;
mod backup;
mod between_members;
mod dashboard;
mod dispatch;
mod events;
mod health;
pub(crate) mod history;
mod incidents;
mod leases;
mod members;
mod output;
mod preview;
mod queues;
mod tasks;
mod why;
mod workers;

pub(crate) fn all() -> Vec<Arc<Route>> {
    let all = [
        tasks::routes(),
        leases::routes(),
        queues::routes(),
        queues::schedule_routes(),
        health::routes(),
        access::routes(),
        dashboard::routes(),
        why::routes(),
        members::routes(),
        output::routes(),
        workers::routes(),
        backup::routes(),
        events::routes(),
        preview::routes(),
        incidents::routes(),
    ];
    all.into_iter().flatten().map(Route::allowing_stale).map(Arc::new).collect()
}
