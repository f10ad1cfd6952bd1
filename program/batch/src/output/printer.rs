//! Writes results on a separate thread, so that a slow reader of standard output does not delay the
//! run.

use std::io::{self, BufWriter, Write};
use std::sync::{Arc, mpsc as thread_mpsc};

use tokio::sync::mpsc;
use tripod_os::files::BlockingWriter;
use tripod_runner::command::Stream;
use tripod_text::printable::one_line;

use super::console_writer::ConsoleWriter;
use super::live::{PrintQueue, Unwritten};
use super::report::{CommandReport, JobResult, write_record};
use super::summary::Summary;

/// The format and the destination of results.
#[derive(Debug, Clone)]
pub struct PrintStyle {
    pub json: bool,
    /// Whether each command is printed before its output.
    pub verbose: bool,
    /// Whether skipped tasks are not mentioned.
    pub quiet: bool,
    /// Whether the output goes to the files of `--results` instead of being printed.
    pub(crate) hides_output: bool,
    pub console: ConsoleWriter,
}

/// A request to the printer's thread.
#[derive(Debug)]
pub(crate) enum PrinterMessage {
    Report(JobResult),
    /// A message from Tripod itself.
    Note(String),
    /// Live output, and the name of its task.
    Text(Stream, Vec<u8>, Option<Arc<str>>),
}

/// A handle to the thread that writes.
#[derive(Debug)]
pub struct Printer {
    queue: PrintQueue,
    written: mpsc::UnboundedReceiver<Written>,
    backlog: usize,
    style: PrintStyle,
}

/// The thread's answer to a message. Live text gets an answer only if it could not be written.
#[derive(Debug)]
struct Written {
    is_report: bool,
    result: io::Result<()>,
}

impl Printer {
    pub fn start(style: PrintStyle) -> io::Result<Self> {
        let (messages, receiver) = thread_mpsc::channel::<PrinterMessage>();
        let (sender, written) = mpsc::unbounded_channel();
        let unwritten = Arc::new(Unwritten::default());
        let queue = PrintQueue { messages, unwritten: Arc::clone(&unwritten) };
        let mut thread =
            PrinterThread { style: style.clone(), last_heading: None, is_in_line: false, skips: 0 };
        std::thread::Builder::new().name("printer".to_owned()).spawn(move || {
            let mut is_open = true;
            for message in receiver {
                // If the reader of standard output is gone, print nothing more, not even failures.
                let result = if is_open { thread.write(&message) } else { Ok(()) };
                is_open &= !matches!(&result, Err(e) if e.kind() == io::ErrorKind::BrokenPipe);
                if let PrinterMessage::Text(_, text, _) = &message {
                    unwritten.wrote(text.len());
                }
                let is_report = !matches!(message, PrinterMessage::Text(..));
                // Release the memory of the output before the run is notified.
                drop(message);
                if is_report || result.is_err() {
                    let _ = sender.send(Written { is_report, result });
                }
            }
        })?;
        Ok(Self { queue, written, backlog: 0, style })
    }

    /// The queue for output that is printed while its command runs.
    pub fn queue(&self) -> PrintQueue {
        self.queue.clone()
    }

    /// Queues a result; results are written in the order of the calls.
    pub fn print(&mut self, record: JobResult) {
        // Most commands print nothing, and waking the thread for them would cost more than the rest
        // of their handling.
        if let JobResult::Command(report) = &record
            && !(self.style.json || self.style.verbose || report.composed.is_some())
            && !report.finished.output.has_received_any()
            && report.is_success()
        {
            return;
        }
        self.send(PrinterMessage::Report(record));
    }

    /// Queues a line for standard error, which follows the results so far.
    pub fn say(&mut self, line: String) {
        self.send(PrinterMessage::Note(line));
    }

    fn send(&mut self, message: PrinterMessage) {
        self.backlog += 1;
        // The thread ends only after this sender is dropped.
        let _ = self.queue.messages.send(message);
    }

    /// The number of results and messages that are not yet written.
    pub(crate) fn backlog(&self) -> usize {
        self.backlog
    }

    /// Waits until another result or message is written, or until live text could not be written.
    /// Cancel-safe.
    pub async fn written(&mut self) -> io::Result<()> {
        match self.written.recv().await {
            Some(Written { is_report, result }) => {
                self.backlog -= usize::from(is_report);
                result
            }
            None => {
                self.backlog = 0;
                Err(io::Error::other("the thread that writes results has ended"))
            }
        }
    }

    /// Writes the summary as a last record if the output is JSON.
    ///
    /// Results that are still unwritten are dropped: their reader has stopped reading.
    pub fn finish(&self, summary: &Summary) -> io::Result<()> {
        if self.style.json && self.backlog == 0 {
            write_record(&mut BlockingWriter(io::stdout().lock()), "summary", summary)?;
        }
        Ok(())
    }
}

/// Further tasks that are skipped are only counted.
pub const SKIPS_NAMED_MAX: usize = 5;

struct PrinterThread {
    style: PrintStyle,
    /// The name of the task that has printed last. `is_in_line` says whether its last line is
    /// unfinished.
    last_heading: Option<Arc<str>>,
    is_in_line: bool,
    /// How many tasks were skipped.
    skips: usize,
}

impl PrinterThread {
    fn write(&mut self, message: &PrinterMessage) -> io::Result<()> {
        match message {
            PrinterMessage::Text(stream, text, heading) => {
                if let Some(heading) = heading {
                    self.announce(heading, text);
                }
                self.style.console.write(*stream, |to| to.write_all(text))
            }
            PrinterMessage::Note(line) => {
                self.style.console.write_printable(&one_line(line));
                Ok(())
            }
            PrinterMessage::Report(result) if self.style.json => self
                .style
                .console
                .write(Stream::Out, |to| result.write_json(&mut BufWriter::new(to))),
            PrinterMessage::Report(JobResult::Command(report)) => self.write_report(report),
            PrinterMessage::Report(JobResult::Omitted(omission)) => {
                if let Some(note) = omission.note().filter(|_| !self.style.quiet) {
                    self.skips += 1;
                    if self.skips <= SKIPS_NAMED_MAX {
                        self.style.console.write_printable(&note);
                    }
                }
                Ok(())
            }
        }
    }

    fn write_report(&mut self, report: &CommandReport) -> io::Result<()> {
        if let Some(composed) = &report.composed {
            return composed.print(&report.finished, report.budget_bytes, &self.style.console);
        }
        if self.style.verbose {
            self.style.console.write_printable(&one_line(&report.command));
        }
        let output = &report.finished.output;
        if output.live.is_none() && !self.style.hides_output {
            let written = [Stream::Out, Stream::Err].into_iter();
            let written = written.filter(|stream| !output.stream(*stream).is_empty());
            if let Some((heading, last)) = report.heading.as_ref().zip(written.clone().next_back())
            {
                self.announce(heading, &output.stream(last).tail(1)?);
            }
            for stream in written {
                let captured = output.stream(stream);
                self.style.console.write(stream, |to| captured.print(report.tag.clone(), to))?;
            }
        }
        if !report.is_success() {
            let prefix = console::style("tripod:").red().for_stderr();
            self.style.console.write_printable(&format!("{prefix} {}", report.failure_line()));
        }
        Ok(())
    }

    /// Prints the name of `task` above its output, unless the same task has printed last. `end` is
    /// the end of that output. The name goes to standard error, so that standard output has only
    /// the output of commands.
    fn announce(&mut self, task: &Arc<str>, end: &[u8]) {
        if self.last_heading.as_ref() != Some(task) {
            let line_end = if self.is_in_line { "\n" } else { "" };
            let heading = console::style(format!("==> {} <==", one_line(&**task)));
            self.style
                .console
                .write_printable(&format!("{line_end}{}", heading.bold().for_stderr()));
            self.last_heading = Some(Arc::clone(task));
        }
        self.is_in_line = !end.ends_with(b"\n");
    }
}
