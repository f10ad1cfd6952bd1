//! Writes results on a separate thread, so that a slow reader of standard output does not delay the
//! run.

use std::io::{self, BufWriter, Write};
use std::sync::{Arc, mpsc as thread_mpsc};

use tokio::sync::mpsc;
use tripod_runner::command::Stream;
use tripod_text::printable::one_line;

use super::console_writer::ConsoleWriter;
use super::headings::Headings;
use super::live::{LiveWriter, Unwritten};
use super::report::{CommandReport, JobResult};
use super::summary::Summary;

/// The format and the destination of results.
#[derive(Debug, Clone)]
pub(crate) struct PrintStyle {
    pub(crate) json: bool,
    /// Whether each command is printed before its output.
    pub(crate) verbose: bool,
    /// Whether skipped tasks are not mentioned.
    pub(crate) quiet: bool,
    /// Whether output goes to files of its own.
    pub(crate) hides_output: bool,
    pub(crate) stderr: ConsoleWriter,
}

/// What the thread writes.
#[derive(Debug)]
pub(crate) enum PrinterMessage {
    Report(JobResult),
    /// Output of a command that runs, and its heading.
    Text(Stream, Vec<u8>, Option<Arc<str>>),
}

/// The thread that writes.
#[derive(Debug)]
pub(crate) struct Printer {
    messages: thread_mpsc::Sender<PrinterMessage>,
    written: mpsc::UnboundedReceiver<Written>,
    unwritten: Arc<Unwritten>,
    backlog: usize,
    style: PrintStyle,
}

/// The printer's answer to a message. Live text gets one only if it could not be written.
#[derive(Debug)]
struct Written {
    is_report: bool,
    result: io::Result<()>,
}

impl Printer {
    pub(crate) fn start(style: PrintStyle) -> io::Result<Self> {
        let (messages, receiver) = thread_mpsc::channel::<PrinterMessage>();
        let (sender, written) = mpsc::unbounded_channel();
        let unwritten = Arc::new(Unwritten::default());
        let (thread_style, thread_unwritten) = (style.clone(), Arc::clone(&unwritten));
        std::thread::Builder::new().name("printer".to_owned()).spawn(move || {
            let (mut is_open, mut headings) = (true, Headings::default());
            for message in receiver {
                // If the reader of standard output is gone, print nothing more, not even failures.
                let result = match &message {
                    _ if !is_open => Ok(()),
                    PrinterMessage::Report(record) => {
                        thread_style.write_record(record, &mut headings)
                    }
                    PrinterMessage::Text(stream, text, heading) => {
                        if let Some(heading) = heading {
                            headings.announce(heading, text, &thread_style.stderr);
                        }
                        thread_style.write_text(*stream, text)
                    }
                };
                is_open &= !matches!(&result, Err(e) if e.kind() == io::ErrorKind::BrokenPipe);
                if let PrinterMessage::Text(_, text, _) = &message {
                    thread_unwritten.wrote(text.len());
                }
                let is_report = matches!(message, PrinterMessage::Report(_));
                // Release the memory of the output before the run is notified.
                drop(message);
                if is_report || result.is_err() {
                    let _ = sender.send(Written { is_report, result });
                }
            }
        })?;
        Ok(Self { messages, written, unwritten, backlog: 0, style })
    }

    /// Prints output while its command runs; if `by_line`, only complete lines.
    pub(crate) fn live(&self, by_line: bool) -> LiveWriter {
        LiveWriter::new(self.messages.clone(), Arc::clone(&self.unwritten), by_line)
    }

    /// Queues a result; results are written in the order of the calls.
    pub(crate) fn print(&mut self, record: JobResult) {
        if !self.style.has_to_write(&record) {
            return;
        }
        self.backlog += 1;
        // The thread ends only after this sender is dropped.
        let _ = self.messages.send(PrinterMessage::Report(record));
    }

    /// The number of results that are not yet written.
    pub(crate) fn backlog(&self) -> usize {
        self.backlog
    }

    /// Waits until another result is written, or until live text could not be written. Cancel-safe.
    pub(crate) async fn written(&mut self) -> io::Result<()> {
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
    pub(crate) fn finish(&self, summary: &Summary) -> io::Result<()> {
        if self.style.json && self.backlog == 0 {
            let mut out = io::stdout().lock();
            summary.write_json(&mut out)?;
            out.flush()?;
        }
        Ok(())
    }
}

impl PrintStyle {
    /// Whether the report has anything to print. Most commands print nothing, and waking the thread
    /// for them would cost more than the rest of their handling.
    fn has_to_write(&self, record: &JobResult) -> bool {
        let JobResult::Command(report) = record else { return true };
        let is_composed = report.composed.is_some();
        self.json
            || self.verbose
            || is_composed
            || !report.finished.output.is_empty()
            || !report.is_success()
    }

    fn write_text(&self, stream: Stream, text: &[u8]) -> io::Result<()> {
        match stream {
            Stream::Out => self.stderr.write_output(|to| to.write_all(text)),
            Stream::Err => {
                self.stderr.write(|to| to.write_all(text));
                Ok(())
            }
        }
    }

    fn write_record(&self, record: &JobResult, headings: &mut Headings) -> io::Result<()> {
        match record {
            _ if self.json => self.stderr.write_output(|stdout| {
                let mut out = BufWriter::new(stdout);
                match record {
                    JobResult::Command(report) => report.write_json(&mut out)?,
                    JobResult::Omitted(omission) => omission.write_json(&mut out)?,
                }
                out.flush()
            }),
            JobResult::Command(report) => self.write_report(report, headings),
            JobResult::Omitted(omission) => {
                if let Some(note) = omission.note().filter(|_| !self.quiet) {
                    self.stderr.write_printable(&note);
                }
                Ok(())
            }
        }
    }

    fn write_report(&self, report: &CommandReport, headings: &mut Headings) -> io::Result<()> {
        if let Some(composed) = &report.composed {
            return composed.print(&report.finished, report.budget_bytes, &self.stderr);
        }
        if self.verbose {
            self.stderr.write_printable(&one_line(&report.command));
        }
        let output = &report.finished.output;
        if !output.is_printed() && !self.hides_output {
            let [out, err] = [Stream::Out, Stream::Err].map(|stream| output.stream(stream));
            if let Some(heading) = report.heading.as_ref().filter(|_| !output.is_empty()) {
                let last = if err.is_empty() { out } else { err };
                headings.announce(heading, &last.tail(1)?, &self.stderr);
            }
            if !out.is_empty() {
                self.stderr.write_output(|to| out.write_to(report.tag.clone(), to))?;
            }
            if !err.is_empty() {
                self.stderr.write(|to| err.write_to(report.tag.clone(), to));
            }
        }
        if !report.is_success() {
            self.stderr.write_printable(&failure_note(report));
        }
        Ok(())
    }
}

fn failure_note(report: &CommandReport) -> String {
    format!("{} {}", console::style("tripod:").red().for_stderr(), report.failure_line())
}
