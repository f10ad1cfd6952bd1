//! Serves the metrics of a run over HTTP: to a scraper, and to a browser.

use std::io;
use std::net::{IpAddr, SocketAddr};

use axum::Router;
use axum::extract::Request;
use axum::http::header::HOST;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use tripod_metrics::MetricsCollector;

/// The accepted values of the header `Host`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    /// Loopback addresses, and names without a dot, such as `localhost`. This prevents DNS
    /// rebinding: a web site can resolve its own name to this machine, but that name has a dot.
    Local,
    Any,
}

/// Serves the dashboard at `/` and the metrics at `/metrics`, until the runtime ends. The metrics
/// have the format that the scraper accepts. The routes in `own` take precedence. Returns the
/// address.
pub(crate) fn start(
    listener: std::net::TcpListener,
    collector: &MetricsCollector,
    hosts: Hosts,
    own: Router,
) -> io::Result<SocketAddr> {
    let address = listener.local_addr()?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let router = own.fallback_service(tripod_dashboard::with_metrics(collector)?);
    let router = match hosts {
        Hosts::Local => router.layer(middleware::from_fn(refuse_others)),
        Hosts::Any => router,
    };
    tokio::spawn(async move {
        if let Err(error) = axum::serve(listener, router).await {
            tracing::warn!(%error, "the metrics page is no longer served");
        }
    });
    Ok(address)
}

/// Refuses requests for other hosts than [`Hosts::Local`].
async fn refuse_others(request: Request, next: Next) -> Response {
    if request.headers().get_all(HOST).iter().all(is_local) {
        return next.run(request).await;
    }
    let text = "ask for localhost or 127.0.0.1; --allow-insecure allows any host\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

fn is_local(host: &HeaderValue) -> bool {
    let Ok(authority) = Authority::try_from(host.as_bytes()) else { return host.is_empty() };
    let host = authority.host().trim_matches(['[', ']']);
    match host.parse::<IpAddr>() {
        Ok(address) => address.is_loopback(),
        Err(_) => !host.contains('.'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_of_a_web_site_is_not_local() {
        let check = |host: &str, expected| {
            let header = HeaderValue::from_str(host).unwrap();
            assert_eq!(is_local(&header), expected, "{host}");
        };
        for host in ["", "localhost", "LocalHost:9464", "127.0.0.1:9464", "[::1]:80", "myhost"] {
            check(host, true);
        }
        for host in [
            "evil.example:9464",
            "localhost.evil.example",
            "127.0.0.1.nip.io",
            "localhost:x@evil.example",
            "10.0.0.1",
            "[::2]:80",
            "?",
        ] {
            check(host, false);
        }
    }
}
