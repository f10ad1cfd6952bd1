//! The program of the dashboard: a page that shows the activity of a process that uses Tripod.
//!
//! It is compiled to WebAssembly by `cargo xtask web`, and `tripod-dashboard` contains the result. All of it is plain
//! Rust that also runs in tests: [`App`] takes the browser's events, and returns the changes of the page. Only the
//! module `host` talks to the browser, where `static/boot.js` is its counterpart.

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

/// Includes the source of the frames from `tripod-metrics`, so that the page decodes them with the code that the server
/// uses.
#[allow(dead_code, unreachable_pub, unused_imports, reason = "the page only reads frames")]
#[path = "../../tripod-metrics/src"]
mod metrics {
    pub(crate) mod frames;
}

/// Includes the source that picks an error's headline from `tripod-queue`, so that a row shows the same line by which
/// the server groups errors.
#[allow(dead_code, unreachable_pub, reason = "the page only needs the line")]
#[path = "../../tripod-queue/src/table/headline.rs"]
mod headline;

use metrics::frames;

pub use app::App;
