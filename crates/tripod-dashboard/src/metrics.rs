//! Joins the page with the routes from which it reads the metrics of this process.

use std::io;
use std::sync::Arc;

use axum::Router;
use tripod_metrics::{MetricsCollector, http};

use crate::Host;

/// Whether the router of [`with_metrics`] answers queries over the last hours. The feature `promql`
/// turns them on.
pub const HAS_QUERIES: bool = cfg!(feature = "promql");

/// Creates a router with the page at `/`, the metrics at `/metrics`, and their live stream.
///
/// The collector is read each second by a thread that ends with the router.
///
/// # Errors
/// If the thread cannot be created.
pub fn with_metrics(metrics: &MetricsCollector) -> io::Result<Router> {
    let sampler = metrics.sampler();
    #[cfg(feature = "promql")]
    let sampler = {
        use tripod_metrics::history::{Store, StoreConfig};
        let store = Store::in_memory(StoreConfig::default()).map_err(io::Error::other)?;
        sampler.history(Arc::new(store))
    };
    let host = Host { has_queries: HAS_QUERIES, ..Host::default() };
    let router = crate::router(host)
        .merge(http::router(metrics.clone()))
        .merge(http::live_router(Arc::new(sampler.start()?)));
    #[cfg(feature = "promql")]
    let router = router.merge(http::query_router(metrics.clone()));
    Ok(router)
}
