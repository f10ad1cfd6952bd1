//! Captures the output of commands, and prints results and progress.

pub(crate) mod capture;
pub(crate) mod composed;
pub(crate) mod console_writer;
pub(crate) mod dashboard;
pub(crate) mod headings;
pub(crate) mod joblog;
pub(crate) mod live;
pub(crate) mod metrics_server;
pub(crate) mod omission;
pub(crate) mod printer;
pub(crate) mod progress;
pub(crate) mod reorder_buffer;
pub(crate) mod report;
pub(crate) mod results;
pub(crate) mod results_dir;
pub(crate) mod texts;
