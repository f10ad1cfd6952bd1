//! Prints output while its command runs: each line when it is complete, or all bytes as they come.

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use tokio::sync::Notify;
use tripod_runner::command::{Stream, with_slot};

use super::printer::PrinterMessage;

/// From this length on, a line is printed before it ends.
const LINE_BYTES_MAX: usize = 1 << 20;
/// How many bytes of output may wait for a slow reader. Beyond that, the commands have to wait too.
const UNWRITTEN_BYTES_MAX: usize = 4 << 20;

/// Puts a text before each line.
#[derive(Debug, Clone)]
pub struct Tag {
    text: Arc<[u8]>,
    is_in_line: bool,
    /// The bytes that end a line.
    ends: &'static [u8],
}

impl Tag {
    pub fn new(text: &[u8]) -> Self {
        Self { text: text.into(), is_in_line: false, ends: b"\n" }
    }

    /// Fills in the number of the command's job slot.
    pub(crate) fn in_slot(self, slot: Option<u32>) -> Self {
        Self { text: with_slot(OsStr::from_bytes(&self.text), slot).as_bytes().into(), ..self }
    }

    /// Lets CR end a line too, as GNU parallel does for progress bars.
    pub fn also_after_returns(self) -> Self {
        Self { ends: b"\n\r", ..self }
    }

    /// Writes the next part of a stream.
    pub fn write(&mut self, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
        for line in bytes.split_inclusive(|byte| self.ends.contains(byte)) {
            if !self.is_in_line {
                out.write_all(&self.text)?;
            }
            out.write_all(line)?;
            self.is_in_line = !line.last().is_some_and(|last| self.ends.contains(last));
        }
        Ok(())
    }
}

/// The sending end of the printer's queue.
#[derive(Debug, Clone)]
pub struct PrintQueue {
    pub(super) messages: mpsc::Sender<PrinterMessage>,
    pub(super) unwritten: Arc<Unwritten>,
}

/// Counts the live output that the printer's thread has not yet written, for backpressure.
#[derive(Debug, Default)]
pub(super) struct Unwritten {
    bytes: AtomicUsize,
    less: Notify,
}

impl PrintQueue {
    /// Whether the reader of the output keeps up.
    pub(crate) fn has_room(&self) -> bool {
        self.unwritten.bytes.load(Ordering::Relaxed) < UNWRITTEN_BYTES_MAX
    }
}

impl Unwritten {
    pub(super) fn wrote(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.less.notify_waiters();
    }
}

/// The live output of one command.
#[derive(Debug)]
pub struct LiveOutput {
    queue: PrintQueue,
    /// Whether only complete lines are printed.
    by_line: bool,
    /// The name of the task, which is printed above its output.
    heading: Option<Arc<str>>,
    /// The tag of each stream. `unfinished` holds each stream's line that has not ended yet.
    tags: [Option<Tag>; 2],
    unfinished: [Vec<u8>; 2],
}

impl LiveOutput {
    pub fn new(
        queue: PrintQueue,
        by_line: bool,
        heading: Option<Arc<str>>,
        tag: Option<Tag>,
    ) -> Self {
        Self { queue, by_line, heading, tags: [tag.clone(), tag], unfinished: Default::default() }
    }

    /// Fills the number of the command's job slot into its tags.
    pub(super) fn set_slot(&mut self, slot: u32) {
        self.tags = self.tags.clone().map(|tag| Some(tag?.in_slot(Some(slot))));
    }

    pub fn write(&mut self, stream: Stream, bytes: &[u8]) {
        let unfinished = &mut self.unfinished[stream as usize];
        let end = match memchr::memrchr(b'\n', bytes) {
            _ if !self.by_line || unfinished.len() > LINE_BYTES_MAX => bytes.len(),
            newline => newline.map_or(0, |newline| newline + 1),
        };
        unfinished.extend_from_slice(&bytes[..end]);
        if end > 0 {
            self.flush(stream);
        }
        self.unfinished[stream as usize].extend_from_slice(&bytes[end..]);
    }

    /// Prints the unfinished last lines when the command has ended.
    pub fn finish(&mut self) {
        self.flush(Stream::Out);
        self.flush(Stream::Err);
    }

    fn flush(&mut self, stream: Stream) {
        let mut text = std::mem::take(&mut self.unfinished[stream as usize]);
        if let Some(tag) = &mut self.tags[stream as usize] {
            // Writing to memory cannot fail.
            let _ = tag.write(&std::mem::take(&mut text), &mut text);
        }
        if !text.is_empty() {
            self.queue.unwritten.bytes.fetch_add(text.len(), Ordering::Relaxed);
            // Sending cannot fail, because the printer's thread ends only after the run.
            let _ =
                self.queue.messages.send(PrinterMessage::Text(stream, text, self.heading.clone()));
        }
    }

    /// Waits while the reader of the output is far behind.
    pub async fn ready(&self) {
        loop {
            let less = self.queue.unwritten.less.notified();
            if self.queue.has_room() {
                return;
            }
            less.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(by_line: bool, tag: Option<Tag>, parts: &[&str]) -> Vec<String> {
        let (messages, receiver) = mpsc::channel();
        let queue = PrintQueue { messages, unwritten: Arc::default() };
        let mut live = LiveOutput::new(queue, by_line, None, tag);
        for part in parts {
            live.write(Stream::Out, part.as_bytes());
        }
        live.finish();
        drop(live);
        let text = |message| match message {
            PrinterMessage::Text(Stream::Out, text, None) => String::from_utf8(text).unwrap(),
            other => panic!("{other:?}"),
        };
        receiver.into_iter().map(text).collect()
    }

    #[test]
    fn a_line_is_printed_when_it_is_complete() {
        let parts = ["a", "b\nc\nd", "e", "\n", "end"];
        assert_eq!(printed(true, None, &parts), ["ab\nc\n", "de\n", "end"]);
        assert_eq!(printed(false, None, &parts), parts);
    }

    #[test]
    fn each_line_begins_with_its_tag() {
        let tag = || Some(Tag::new(b"x\t"));
        assert_eq!(printed(true, tag(), &["a\nb", "c\n", "d"]), ["x\ta\n", "x\tbc\n", "x\td"]);
        assert_eq!(printed(false, tag(), &["a\nb", "c\n\n"]), ["x\ta\nx\tb", "c\nx\t\n"]);
    }
}
