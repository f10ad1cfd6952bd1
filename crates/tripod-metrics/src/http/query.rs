//! PromQL over HTTP, on the history that a sampler keeps of a collector.

mod target;

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::Router;
pub use tripod_history::http::Limits;
use tripod_history::http::{Api, Exemplar, Metadata, SeriesExemplars};
use tripod_history::{Labels, NAME_LABEL};

use self::target::Target;
use crate::collector::MetricsCollector;
use crate::snapshot::Kind;
use crate::wire::unix_ms;

/// Creates a router with the Prometheus query API below `/api/v1`, so that Grafana can use the
/// process as a Prometheus data source.
///
/// It reads the history of the collector's [`Sampler`](crate::Sampler); without one, all results
/// are empty. See [`tripod_history::http`] for the routes and limits. There is no authentication:
/// bind it to a loopback address or add a layer that authenticates.
///
/// Series look as if a Prometheus server had scraped them, so that common dashboards work. They
/// have the labels `job` (the name of the program) and `instance` (the name of the machine), unless
/// the collector has [constant labels][own] of these names. Bucket bounds are written as `1.0`, and
/// a query may also write them as `1`. The series `up` exists too.
///
/// [own]: crate::MetricsCollectorBuilder::constant_label
///
/// # Examples
/// ```
/// use std::sync::Arc;
/// use tripod_metrics::history::{Store, StoreConfig};
/// use tripod_metrics::{MetricsCollector, http};
///
/// let metrics = MetricsCollector::new();
/// let store = Arc::new(Store::in_memory(StoreConfig::default())?);
/// let sampler = metrics.sampler().history(store).start()?;
/// let router: axum::Router = http::router(metrics.clone()).merge(http::query_router(metrics));
/// // axum::serve(listener, router).await?;
/// # drop((router, sampler));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn query_router(collector: MetricsCollector) -> Router {
    query_router_with(collector, Limits::default())
}

/// As [`query_router`], with other limits.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_metrics::{MetricsCollector, http};
///
/// let metrics = MetricsCollector::new();
/// let limits = http::Limits { timeout: Duration::from_secs(10), ..Default::default() };
/// let router: axum::Router = http::query_router_with(metrics, limits);
/// # drop(router);
/// ```
pub fn query_router_with(collector: MetricsCollector, limits: Limits) -> Router {
    let clock = collector.clone();
    let now = move || {
        let since = clock.now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
    };
    let described = collector.clone();
    let observed = collector.clone();
    let target = Arc::new(Target::new(collector));
    let as_scraped = Arc::clone(&target);
    let api = Api::new(target, now, limits)
        .with_metadata(move || metadata(&described))
        .with_exemplars(move || exemplars(&observed, &as_scraped));
    tripod_history::http::router(api)
}

/// The exemplars that the collector holds now.
fn exemplars(collector: &MetricsCollector, target: &Target) -> Vec<SeriesExemplars> {
    let mut found = Vec::new();
    for set in collector.sets() {
        let definition = &set.definition;
        let suffix = if definition.kind() == Kind::Histogram { "_bucket" } else { "" };
        let name = format!("{}{suffix}", definition.name);
        set.for_each_exemplars(|own, exemplars| {
            let own = collector.constant_labels().iter().cloned().chain(own);
            let labels = Labels::new(own.chain([(NAME_LABEL.to_owned(), name.clone())]));
            let mut exemplars: Vec<_> = exemplars.into_iter().map(exemplar).collect();
            exemplars.sort_by_key(|exemplar| exemplar.time_ms);
            found.push(SeriesExemplars { labels: target.as_scraped(&labels), exemplars });
        });
    }
    found
}

fn exemplar(exemplar: crate::snapshot::Exemplar) -> Exemplar {
    let crate::snapshot::Exemplar { labels, value, time } = exemplar;
    Exemplar { labels: Labels::new(labels), value, time_ms: unix_ms(time) }
}

fn metadata(collector: &MetricsCollector) -> Vec<Metadata> {
    let sets = collector.sets();
    let describe = |definition: &crate::definition::Definition| Metadata {
        name: definition.name.clone(),
        kind: definition.kind().as_str().to_owned(),
        help: definition.help.clone(),
        unit: definition.unit.clone().unwrap_or_default(),
    };
    sets.iter().map(|set| describe(&set.definition)).collect()
}
