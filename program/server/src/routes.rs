//! The routes of the HTTP API, each defined beside its handler. The router and the OpenAPI document
//! are generated from [`all`].
//!
//! # Adding a route
//! Write a handler, and list it in the `routes` function of its module; a new module also goes into
//! [`all`].
//!
//! ```text
//! Route::get("/v1/tasks/{id}/kind", Role::Read, kind).about("Get the kind of a task.")
//!
//! async fn kind(call: AuthorizedCall) -> ApiResult<String> {
//!     Ok(tasks::look_up(&call, Table::task)?.kind.to_string())
//! }
//! ```
//!
//! A path parameter below a new collection must be described in `Route::with_path_parameter`. A
//! second parameter of the handler is the JSON body. Types for bodies and responses belong in
//! `tripod-api`. Then mention the route in `docs/formats/serve.md`, add a request to the row of its
//! role in `tripod-cli/tests/it/serve_access/table.rs`, and run
//! `cargo test --test it -- serve guides::`.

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
mod functions;
mod health;
pub(crate) mod history;
mod incidents;
mod leases;
mod members;
mod output;
mod policy;
mod preview;
mod queues;
mod reports;
mod schedules;
mod steps;
mod tasks;
mod why;
mod worker_output;
mod workers;

pub(crate) fn all() -> Vec<Arc<Route>> {
    let all = [
        tasks::routes(),
        leases::routes(),
        reports::routes(),
        steps::routes(),
        queues::routes(),
        schedules::routes(),
        health::routes(),
        access::routes(),
        dashboard::routes(),
        why::routes(),
        members::routes(),
        output::routes(),
        worker_output::routes(),
        workers::routes(),
        functions::routes(),
        backup::routes(),
        events::routes(),
        preview::routes(),
        incidents::routes(),
        history::routes(),
    ];
    all.into_iter().flatten().map(Route::allowing_stale).map(Arc::new).collect()
}
