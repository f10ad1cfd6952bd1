//! Writes to standard output and standard error without disturbing the progress bar. Messages are
//! written by a separate thread.
//!
//! Standard error may be a pipe whose reader has stalled, so the thread that runs commands and
//! handles signals must never write to it. Lines that cannot be written are dropped.

use std::fs::File;
use std::io::{self, IsTerminal, Take, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::mpsc;

use indicatif::MultiProgress;
use tokio::sync::oneshot;
use tripod_os::files::BlockingWriter;
use tripod_os::process::pipes;
use tripod_runner::command::Stream;
use tripod_text::printable::one_line;

/// The end of a file is written in the ordinary way, which shows whether its last line has ended.
/// This much fills a usual pipe, so the pipe no longer refers to the file when the run is over.
const UNSPLICED_BYTES: u64 = 64 << 10;

/// A handle to both streams. Clones share the thread.
#[derive(Debug, Clone)]
pub struct ConsoleWriter {
    /// The jobs for the thread, which ends when all senders are dropped.
    queue: mpsc::Sender<Box<dyn FnOnce() + Send>>,
    bar: Option<MultiProgress>,
    /// Whether standard output goes to the same terminal as the bar.
    shows_output: bool,
}

impl ConsoleWriter {
    /// Starts the thread; `bar` is hidden while a line is written.
    pub fn start(bar: Option<MultiProgress>) -> io::Result<Self> {
        let (queue, jobs) = mpsc::channel::<Box<dyn FnOnce() + Send>>();
        let run_jobs = || jobs.into_iter().for_each(|job| job());
        std::thread::Builder::new().name("notes".to_owned()).spawn(run_jobs)?;
        Ok(Self { queue, bar, shows_output: io::stdout().is_terminal() })
    }

    /// Queues a message of one line. Never blocks.
    pub fn line(&self, text: impl AsRef<str>) {
        self.printable(one_line(text.as_ref()));
    }

    /// Queues text that may have several lines or colours; untrusted parts must be escaped already.
    /// Never blocks.
    pub fn printable(&self, text: String) {
        let writer = self.clone();
        let _ = self.queue.send(Box::new(move || writer.write_printable(&text)));
    }

    /// Waits until all earlier lines are written.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel::<()>();
        let _ = self.queue.send(Box::new(|| drop(done)));
        let _ = flushed.await;
    }

    /// Like [`printable`](Self::printable), but writes on the calling thread, and so may block.
    pub fn write_printable(&self, text: &str) {
        let _ = self.with_bar_hidden(Stream::Err, || {
            BlockingWriter(io::stderr().lock()).write_all(format!("{text}\n").as_bytes())
        });
    }

    /// Writes the output of a command; may block.
    ///
    /// # Errors
    /// If standard output cannot be written. An error of standard error is ignored, since there is
    /// no way to report it.
    pub fn write(
        &self,
        stream: Stream,
        write: impl FnOnce(&mut LineTracker<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let ends_line = self.bar_on(stream).is_some();
        self.with_bar_hidden(stream, || match stream {
            Stream::Out => {
                let out = io::stdout();
                LineTracker::run(&mut BlockingWriter(out.lock()), out.as_fd(), ends_line, write)
            }
            Stream::Err => {
                let err = io::stderr();
                LineTracker::run(&mut BlockingWriter(err.lock()), err.as_fd(), ends_line, write)
                    .or(Ok(()))
            }
        })
    }

    /// The bar, if `stream` goes to its terminal. A pipe can block for long, and must not delay the
    /// bar.
    fn bar_on(&self, stream: Stream) -> Option<&MultiProgress> {
        self.bar.as_ref().filter(|_| stream == Stream::Err || self.shows_output)
    }

    fn with_bar_hidden<T>(&self, stream: Stream, write: impl FnOnce() -> T) -> T {
        match self.bar_on(stream) {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }
}

/// A stream that knows whether its last line has ended.
pub struct LineTracker<'a> {
    stream: &'a mut dyn Write,
    descriptor: BorrowedFd<'a>,
    is_in_line: bool,
}

impl<'a> LineTracker<'a> {
    /// Runs `write` on `stream`, and flushes. With `ends_line`, an unfinished last line gets a line
    /// feed, because the bar would overwrite it.
    fn run(
        stream: &'a mut dyn Write,
        descriptor: BorrowedFd<'a>,
        ends_line: bool,
        write: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut tracker = Self { stream, descriptor, is_in_line: false };
        write(&mut tracker)?;
        if ends_line && tracker.is_in_line {
            tracker.write_all(b"\n")?;
        }
        tracker.flush()
    }

    /// If the stream is a pipe, passes the beginning of `file` to it without a copy. The caller has
    /// to write the rest, which includes the last [`UNSPLICED_BYTES`].
    pub(super) fn splice(&mut self, file: &mut Take<&File>) -> io::Result<()> {
        self.flush()?;
        let bytes = file.limit().saturating_sub(UNSPLICED_BYTES);
        let spliced_bytes = pipes::splice(file.get_ref(), self.descriptor, bytes);
        file.set_limit(file.limit() - spliced_bytes);
        Ok(())
    }
}

impl Write for LineTracker<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.stream.write(bytes)?;
        if let Some(last) = bytes[..len].last() {
            self.is_in_line = *last != b'\n';
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_before_the_bar_is_drawn_below_it() {
        for (text, ends_line, expected) in
            [("a", true, "a\n"), ("a\n", true, "a\n"), ("", true, ""), ("a", false, "a")]
        {
            let mut written = Vec::new();
            LineTracker::run(&mut written, io::stdout().as_fd(), ends_line, |to| {
                to.write_all(text.as_bytes())
            })
            .unwrap();
            assert_eq!(written, expected.as_bytes());
        }
    }
}
