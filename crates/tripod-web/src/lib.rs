//! The program of the dashboard: a page that shows what goes on in a process with Tripod.
//!
//! It is compiled to WebAssembly by `cargo xtask web`, and `tripod-dashboard` has the result. All of it is plain Rust
//! that also runs in tests: [`App`] takes what the browser reports, and returns the changes of the page. Only `host`
//! knows that there is a browser, and `static/boot.js` is its other side.

mod action;
mod app;
mod bulk;
mod dialog;
mod fetch;
mod format;
#[cfg(target_family = "wasm")]
mod host;
mod json;
mod kinds;
mod link;
mod list;
mod live;
mod output;
mod pages;
mod place;
mod plot;
mod query;
mod rules;
mod tree;
mod view;

/// The source of the library, for frames that are read as they were written.
#[allow(dead_code, unreachable_pub, unused_imports, reason = "the page only reads frames")]
#[path = "../../tripod-metrics/src"]
mod metrics {
    pub(crate) mod frames;
}

/// The source of the queue, so that a row shows the line that its error is grouped by.
#[allow(dead_code, unreachable_pub, reason = "the page only needs the line")]
#[path = "../../tripod-queue/src/table/headline.rs"]
mod headline;

use metrics::frames;

pub use app::App;
