//! Captures the output of commands, and prints results and progress.

pub(crate) use capture::{Capture, Closing, Finished, MEMORY_BYTES_MAX, Stored};
pub(crate) use composed::{Composed, Halting};
pub(crate) use console_writer::ConsoleWriter;
pub(crate) use displays::{Displays, Refresh};
pub(crate) use live::{Live, LiveWriter, Tag};
pub(crate) use metrics_server::Hosts;
pub(crate) use omission::{Cause, Omission, Skip};
pub(crate) use option_templates::{TagOption, Texts};
pub(crate) use printer::{Printer, Style};
pub(crate) use progress::{Progress, ProgressMode, RunningLine, View};
pub(crate) use report::{CommandReport, Record};
pub(crate) use results::Results;
pub(crate) use section::Section;
pub(crate) use summary::Summary;
pub(crate) use text_watch::Lookout;

mod capture;
mod composed;
mod console_writer;
mod dashboard;
mod displays;
mod headings;
pub(crate) mod joblog;
mod live;
mod metrics_server;
mod omission;
mod option_templates;
mod printer;
mod progress;
mod reorder_buffer;
mod report;
mod results;
mod results_dir;
mod section;
mod summary;
mod text_watch;
