//! Captures the output of commands, and prints results and progress.
//!
//! A [`Capture`] collects what one attempt writes. When the job has its final result, the
//! [`ReorderBuffer`] puts it in order, and the [`Printer`] writes it on a thread of its own.
//! Messages go through the [`ConsoleWriter`], which keeps them from disturbing the progress bar.
//! That bar is one of the [`Displays`].

pub use capture::{Capture, CapturedStream, FinishedJob, GateCloser};
pub use composed::{ComposedCommand, RemoteSetup};
pub use console_writer::ConsoleWriter;
pub use displays::{Displays, Refresh};
pub use live::{LiveOutput, Tag};
pub use metrics_server::Hosts;
pub use omission::{Omission, OmissionCause, Skip};
pub use option_templates::{OptionTemplates, TagOption};
pub use printer::{PrintStyle, Printer, SKIPS_NAMED_MAX};
pub use progress::{Progress, ProgressMode, ProgressSnapshot, RunningLine};
pub use reorder_buffer::ReorderBuffer;
pub use report::{CommandReport, JobResult};
pub use section::Section;
pub use summary::Summary;
pub use text_watch::TextWatch;

mod capture;
mod composed;
mod console_writer;
mod dashboard;
mod displays;
pub mod joblog;
mod live;
mod metrics_server;
mod omission;
mod option_templates;
mod printer;
mod progress;
mod reorder_buffer;
pub mod report;
pub mod results_dir;
mod section;
mod stream_file;
mod summary;
mod text_watch;
