//! A page that shows what goes on in this process, live in a browser.
//!
//! The page shows the memory budget, the tasks of the scheduler, and every metric of the collector.
//! It names tasks while they block their threads. If the heap is counted, the page shows the heap
//! of each kind and the largest tasks. With the feature `promql` it also offers queries over the
//! last hours. The page needs no other server, and the browser connects to no other site.
//!
//! There is no authentication and no TLS. Bind the server to an address that only you can reach, or
//! add layers to the router.

use std::io;

use axum::Router;

use crate::metrics::MetricsCollector;

/// Creates a router with the page at `/`, and the routes that the page needs: the metrics at
/// `/metrics` and their live stream.
///
/// The collector is read each second by a thread that ends with the router. To serve the page below
/// a path, use `nest("/status/", router)`: the page needs the slash at the end.
///
/// # Errors
/// If the thread cannot be created.
///
/// # Examples
/// ```
/// use tripod::{Tripod, dashboard};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let tripod = Tripod::builder().memory_budget_bytes(1 << 30).build()?;
/// let router = dashboard::router(tripod.metrics())?;
/// // axum::serve(listener, router).await?;
/// # drop(router);
/// # Ok(())
/// # }
/// ```
pub fn router(metrics: &MetricsCollector) -> io::Result<Router> {
    tripod_dashboard::with_metrics(metrics)
}
