//! The routes of the HTTP API, each defined beside its handler. The router and the OpenAPI document are generated from
//! [`all`], so a new route needs only its entry in the `routes` function of its module.

use std::sync::Arc;

use crate::http::route::Route;
pub(crate) use between_members::MemberRoutes;
pub(crate) use dispatch::RequestHandler;

mod backup;
mod between_members;
mod dashboard;
mod dispatch;
mod events;
pub(crate) mod health;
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
        dashboard::routes(),
        why::routes(),
        members::routes(),
    ];
    all.into_iter()
        .flatten()
        .chain([output::route(), workers::route(), backup::route()])
        .chain([events::route(), preview::route(), incidents::route()])
        .map(Route::allowing_stale)
        .map(Arc::new)
        .collect()
}
