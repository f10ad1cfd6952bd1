//! The dashboard of Tripod: a web page that shows the activity of a process.
//!
//! [`router`] serves the page's files. The page requests its data from the server that it came
//! from, by relative addresses, so it works below any path. It leaves out the features that the
//! server does not have. For a service without a task server, it shows only the metrics.
//!
//! The files in `dist` are made by `cargo xtask web` from `dashboard`. They are stored compressed,
//! and contain no reference to another site.
//!
//! `docs/design/dashboard.md` explains the design, and lists the limits.
//!
//! # Examples
//! ```
//! use axum::Router;
//! use tripod_dashboard::Host;
//!
//! let page: Router = tripod_dashboard::router(Host::default());
//! // Below a path, the page needs the slash at its end: https://example.com/status/
//! let service: Router = Router::new().nest("/status/", page);
//! # drop(service);
//! ```

mod metrics;

use std::io::Read;

use axum::Router;
use axum::body::Body;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    HeaderName, HeaderValue, IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::get;
use flate2::read::GzDecoder;

pub use metrics::{HAS_QUERIES, with_metrics};

/// A file of the page, compressed by gzip.
#[derive(Debug)]
struct File {
    path: &'static str,
    content_type: &'static str,
    gzip: &'static [u8],
}

const FILES: [File; 5] = [
    File {
        path: "/",
        content_type: "text/html; charset=utf-8",
        gzip: include_bytes!("../dist/index.html.gz"),
    },
    File {
        path: "/dashboard/boot.js",
        content_type: "text/javascript; charset=utf-8",
        gzip: include_bytes!("../dist/boot.js.gz"),
    },
    File {
        path: "/dashboard/style.css",
        content_type: "text/css; charset=utf-8",
        gzip: include_bytes!("../dist/style.css.gz"),
    },
    File {
        path: "/dashboard/icon.svg",
        content_type: "image/svg+xml",
        gzip: include_bytes!("../dist/icon.svg.gz"),
    },
    File {
        path: "/dashboard/tripod.wasm",
        content_type: "application/wasm",
        gzip: include_bytes!("../dist/tripod.wasm.gz"),
    },
];

/// The content security policy. The page may load files and data only from its own server, and no
/// other page may embed it.
const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The features that a process offers besides live metrics. The page sends requests only for these
/// features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// Whether the process serves the API of a task server, below `/v1`.
    pub has_tasks: bool,
    /// Whether the process serves the state of a run of commands, at `/v1/run`.
    pub has_run: bool,
    /// Whether the process serves the query API of Prometheus, below `/api/v1`.
    pub has_queries: bool,
}

impl Host {
    /// Describes the host to the page, as JSON. The field `page` is a checksum of the page's files,
    /// by which an open page notices that it is outdated after an upgrade.
    fn to_json(self) -> String {
        let Self { has_tasks, has_run, has_queries } = self;
        let page = FILES.iter().fold(0, |all, file| all ^ file.checksum());
        format!(
            r#"{{"page":"{page:x}","has_tasks":{has_tasks},"has_run":{has_run},"has_queries":{has_queries}}}"#
        )
    }
}

/// Creates a router with the page at `/`, and its other files below `/dashboard`.
pub fn router<S: Clone + Send + Sync + 'static>(host: Host) -> Router<S> {
    let about = get(async move || ([(CONTENT_TYPE, "application/json")], host.to_json()));
    FILES.iter().fold(Router::new().route("/dashboard/host.json", about), |router, file| {
        router.route(file.path, get(async move |headers: HeaderMap| file.answer(&headers)))
    })
}

impl File {
    fn answer(&'static self, request: &HeaderMap) -> Response {
        let tag = format!("W/\"{:016x}\"", self.checksum());
        let is_known = request.get_all(IF_NONE_MATCH).iter().any(|known| holds(known, &tag));
        let is_packed = request.get_all(ACCEPT_ENCODING).iter().any(|value| holds(value, "gzip"));
        let mut response = Response::new(match (is_known, is_packed) {
            (true, _) => Body::empty(),
            (false, true) => Body::from(self.gzip),
            (false, false) => Body::from(self.unpacked()),
        });
        if is_known {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
        }
        let headers = response.headers_mut();
        let mut set = |name: HeaderName, value: &'static str| {
            headers.insert(name, HeaderValue::from_static(value));
        };
        set(CONTENT_TYPE, self.content_type);
        set(CONTENT_SECURITY_POLICY, POLICY);
        set(X_CONTENT_TYPE_OPTIONS, "nosniff");
        set(REFERRER_POLICY, "no-referrer");
        set(CACHE_CONTROL, "no-cache");
        set(VARY, "Accept-Encoding");
        if is_packed && !is_known {
            set(CONTENT_ENCODING, "gzip");
        }
        headers.insert(ETAG, HeaderValue::from_str(&tag).expect("hexadecimal digits in quotes"));
        response
    }

    /// A number that identifies the file's content: the last 8 bytes of the gzip data, which hold
    /// its checksum and length.
    fn checksum(&self) -> u64 {
        let end = self.gzip.last_chunk::<8>().expect("a gzip file has a trailer");
        u64::from_le_bytes(*end)
    }

    fn unpacked(&self) -> Vec<u8> {
        let mut content = Vec::new();
        let read = GzDecoder::new(self.gzip).read_to_end(&mut content);
        read.expect("the files were compressed when this was built, and a test reads them");
        content
    }
}

/// Whether a list in a header contains `item`. A browser sends no weights for these headers.
fn holds(list: &HeaderValue, item: &str) -> bool {
    list.to_str().is_ok_and(|list| list.split(',').any(|one| one.trim() == item))
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use axum::http::Request;
    use tower_service::Service;

    use super::*;

    async fn ask(path: &str, headers: &[(HeaderName, &str)]) -> (StatusCode, HeaderMap, Vec<u8>) {
        let mut request = Request::builder().uri(path);
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        let request = request.body(Body::empty()).unwrap();
        let (head, body) = router::<()>(Host::default()).call(request).await.unwrap().into_parts();
        (head.status, head.headers, to_bytes(body, usize::MAX).await.unwrap().to_vec())
    }

    #[tokio::test]
    async fn each_file_is_the_same_with_and_without_compression() {
        for file in &FILES {
            let (_, headers, plain) = ask(file.path, &[]).await;
            assert_eq!(headers.get(CONTENT_ENCODING), None, "{}", file.path);
            let accept = (ACCEPT_ENCODING, "br, gzip");
            let (status, headers, packed) = ask(file.path, &[accept]).await;
            assert_eq!(
                (status, &headers[CONTENT_ENCODING]),
                (StatusCode::OK, &"gzip".parse().unwrap())
            );
            let mut unpacked = Vec::new();
            GzDecoder::new(&packed[..]).read_to_end(&mut unpacked).unwrap();
            assert!(!plain.is_empty() && unpacked == plain, "{}", file.path);

            let tag = headers[ETAG].to_str().unwrap();
            let (status, _, body) = ask(file.path, &[(IF_NONE_MATCH, tag)]).await;
            assert_eq!((status, body.len()), (StatusCode::NOT_MODIFIED, 0));
        }
    }

    #[test]
    fn the_page_is_small() {
        let bytes: usize = FILES.iter().map(|file| file.gzip.len()).sum();
        assert!(bytes <= 200_000, "{bytes} bytes");
    }
}
