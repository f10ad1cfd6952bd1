//! Standard error and exit codes: messages to the user, and the log.

use std::fmt::{self, Debug, Display};
use std::io::{self, ErrorKind, IsTerminal, Write};

use clap::ValueEnum;
use tracing::field::Field;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::printable;

mod outbox;
mod repeats;

/// The exit code for bad usage; nothing was started.
pub const EXIT_USAGE: u8 = 2;

/// Format of the log.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum LogFormat {
    /// Plain text
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Starts the log on standard error, at the level in `TRIPOD_LOG` or else at `level`.
pub fn start_log(format: LogFormat, level: LevelFilter) {
    let filter = EnvFilter::builder().with_default_directive(level.into());
    let directives = std::env::var("TRIPOD_LOG").unwrap_or_default();
    let mut filter = filter.parse_lossy(directives);
    // openraft logs each lost message as an error, so silence it by default.
    if !filter.to_string().contains("openraft") {
        filter = filter.add_directive("openraft=off".parse().expect("it is a directive"));
    }
    // Commands often wait long for a job slot, and the scheduler's advice is for users of the
    // library.
    if !filter.to_string().contains("tripod_scheduler::concurrency") {
        let directive = "tripod_scheduler::concurrency=off";
        filter = filter.add_directive(directive.parse().expect("it is a directive"));
    }
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| outbox::Stderr)
        // Reporting errors of the logger would panic when standard error is closed.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    match format {
        LogFormat::Text => {
            let log = log.fmt_fields(debug_fn(write_field).delimited(" "));
            log.finish().with(repeats::RepeatFilter).init();
        }
        LogFormat::Json => log.json().finish().with(repeats::RepeatFilter).init(),
    }
}

/// Starts the log only if `TRIPOD_LOG` is set, for a program that has to stay small. It understands
/// only levels and targets, because the full filter would add more than a megabyte.
pub fn start_log_if_asked() {
    let directives = std::env::var("TRIPOD_LOG").ok();
    if let Some(Ok(targets)) = directives.map(|it| it.parse::<Targets>()) {
        let layer = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(false);
        let layer =
            layer.log_internal_errors(false).fmt_fields(debug_fn(write_field).delimited(" "));
        tracing_subscriber::registry().with(layer).with(targets).init();
    }
}

/// For a process that runs unattended: from now on, neither the log nor a message waits for the
/// reader of standard error, and a warning that keeps recurring is only counted. This starts a
/// thread, so call it after the last fork, and [`flush`] at the end.
pub fn detach() {
    repeats::start();
    outbox::start(repeats::log_sums);
}

/// Writes the lines that still wait after [`detach`]. Gives up if the reader does not take them
/// within two seconds.
pub fn flush() {
    repeats::log_last_sums();
    outbox::flush();
}

/// Writes `name=value`, or the message alone.
fn write_field(out: &mut Writer<'_>, field: &Field, value: &dyn Debug) -> fmt::Result {
    let value = printable::one_line(format!("{value:?}"));
    if field.name() == "message" {
        return out.write_str(&value);
    }
    let name = ::console::style(field.name()).italic().force_styling(out.has_ansi_escapes());
    write!(out, "{name}={value}")
}

/// Treats a write as successful if the reader, such as `head`, has closed the pipe.
pub fn ignore_broken_pipe(printed: io::Result<()>) -> io::Result<()> {
    printed.or_else(|error| if error.kind() == ErrorKind::BrokenPipe { Ok(()) } else { Err(error) })
}

/// Prints `text` on standard error, on one line. May block; errors are ignored.
pub fn say(text: impl Display) {
    write_message(printable::one_line(text.to_string()));
}

/// Prints a message of [several lines](printable::lines).
pub fn say_lines(message: impl Display) {
    write_message(printable::lines(&message.to_string()));
}

/// Writes a message in one call, so that the messages of several processes do not mix.
fn write_message(text: impl Display) {
    let _ = outbox::Stderr.write_all(format!("tripod: {text}\n").as_bytes());
}
