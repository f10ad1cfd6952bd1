//! Captures the output of commands, and prints results and progress.
//!
//! A [`Capture`] collects what one attempt writes. When the job has its final result, the [`ReorderBuffer`] puts it in
//! order, and the [`Printer`] writes it on a thread of its own. Messages go through the [`ConsoleWriter`], which keeps
//! them from disturbing the progress bar. That bar is one of the [`Displays`].

pub(crate) use capture::{Capture, CapturedStream, Finished, GateCloser};
pub(crate) use composed::{ComposedCommand, Travel};
pub(crate) use console_writer::ConsoleWriter;
pub(crate) use displays::{Displays, Refresh};
pub(crate) use live::{LiveOutput, Tag};
pub(crate) use metrics_server::Hosts;
pub(crate) use omission::{Omission, OmissionCause, Skip};
pub(crate) use option_templates::{OptionTemplates, TagOption};
pub(crate) use printer::{PrintStyle, Printer};
pub(crate) use progress::{Progress, ProgressMode, ProgressSnapshot, RunningLine};
pub(crate) use reorder_buffer::ReorderBuffer;
pub(crate) use report::{CommandReport, JobResult};
pub(crate) use section::Section;
pub(crate) use summary::Summary;
pub(crate) use text_watch::TextWatch;

mod capture;
mod composed;
mod console_writer;
mod dashboard;
mod displays;
pub(crate) mod joblog;
mod live;
mod metrics_server;
mod omission;
mod option_templates;
mod printer;
mod progress;
mod reorder_buffer;
pub(crate) mod report;
pub(crate) mod results_dir;
mod section;
mod summary;
mod text_watch;
