//! The program of the dashboard: a page that shows the activity of a process that uses Tripod.
//!
//! It is compiled to WebAssembly by `cargo xtask web`, and `tripod-dashboard` contains the result.
//! All of it is plain Rust that also runs in tests: [`App`] takes the browser's events, and returns
//! the changes of the page. Only the module `host` talks to the browser, where `static/boot.js` is
//! its counterpart.
//!
//! To change what a page shows, begin in the folder `pages`.

mod action;
mod app;
mod bulk;
mod dialog;
mod escape;
mod fetch;
mod format;
#[cfg(target_family = "wasm")]
mod host;
mod json;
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

pub use app::App;
