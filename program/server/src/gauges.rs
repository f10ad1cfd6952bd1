//! The metrics of resources that a server can run out of: connections, disk space, and the validity
//! of its certificate.

use std::sync::Arc;

use crate::server::Server;

/// Registers the metrics. A failure is only logged, since the server can run without them.
pub(crate) fn register(server: &Arc<Server>) {
    let gauge = |name: &str, help: &str, read: fn(&Server) -> Option<f64>| {
        let observed = Arc::downgrade(server);
        let read = move || read(&*observed.upgrade()?);
        let gauge = server.metrics.gauge(name, help).register();
        if !gauge.is_ok_and(|gauge| gauge.set_observer(&[], read).is_ok()) {
            tracing::warn!("cannot report {name}");
        }
    };
    gauge("tripod_server_connections", "Open connections of clients.", |server| {
        Some(server.connections.open() as f64)
    });
    gauge("tripod_server_connections_max", "Connections beyond this get a 503.", |server| {
        Some(server.connections.max as f64)
    });
    gauge("tripod_server_disk_free_bytes", "Free space for the data directory.", |server| {
        Some(server.disk_free_bytes()? as f64)
    });
    if server.certificate.is_some() {
        gauge(
            "tripod_server_certificate_expiry_timestamp_seconds",
            "When the certificate for clients expires.",
            |server| Some(server.certificate.as_ref()?.validity()?.until.as_ms() as f64 / 1000.0),
        );
    }
}
