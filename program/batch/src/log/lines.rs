//! Reads `events.jsonl` line by line, and continues after a damaged line.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use super::event::LogLine;

/// How many damaged lines a message lists by number. The others are only counted.
const NAMED_MAX: usize = 5;

/// The whole lines of a log.
#[derive(Debug)]
pub(crate) struct EventLines {
    reader: BufReader<File>,
    line: Vec<u8>,
    count: u64,
    /// The length of the lines so far. A last line without its line feed was cut short by a kill,
    /// and does not count.
    pub(crate) whole_bytes: u64,
    /// The numbers of the lines that were not valid events, from 1.
    damaged: Vec<u64>,
}

impl EventLines {
    pub(crate) fn new(file: File) -> Self {
        let reader = BufReader::new(file);
        Self { reader, line: Vec::new(), count: 0, whole_bytes: 0, damaged: Vec::new() }
    }

    /// The next event, and its offset in the file.
    pub(crate) fn next(&mut self) -> io::Result<Option<(u64, LogLine<'static>)>> {
        self.next_with(&[""])
    }

    /// Like [`next`](Self::next), but quickly passes over the lines that contain none of the
    /// `texts`.
    pub(crate) fn next_with(
        &mut self,
        texts: &[&str],
    ) -> io::Result<Option<(u64, LogLine<'static>)>> {
        loop {
            self.line.clear();
            self.reader.read_until(b'\n', &mut self.line)?;
            if !self.line.ends_with(b"\n") {
                return Ok(None);
            }
            let offset = self.whole_bytes;
            self.whole_bytes += self.line.len() as u64;
            self.count += 1;
            let line = self.line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.line);
            let has = |text: &&str| memchr::memmem::find(line, text.as_bytes()).is_some();
            if texts.iter().any(has) && !line.trim_ascii().is_empty() {
                match serde_json::from_slice(line) {
                    Ok(event) => return Ok(Some((offset, event))),
                    Err(_) => self.damaged.push(self.count),
                }
            }
        }
    }

    /// Returns the last event of the file if it lacks only its line feed. Call this after reading
    /// to the end. A resumed run cuts such a line off.
    pub(crate) fn unterminated(&self) -> Option<LogLine<'static>> {
        serde_json::from_slice(&self.line).ok()
    }

    /// A message that names the damaged lines so far; `None` if there are none. `path` is the name
    /// of the file in the message.
    pub(crate) fn damage(&self, path: &Path) -> Option<String> {
        let path = path.display();
        let named = Vec::from_iter(self.damaged.iter().take(NAMED_MAX).map(u64::to_string));
        let named = named.join(", ");
        Some(match self.damaged.len() {
            0 => return None,
            1 => format!("line {named} of {path} is damaged"),
            2..=NAMED_MAX => format!("lines {named} of {path} are damaged"),
            count => format!("lines {named} and {} more of {path} are damaged", count - NAMED_MAX),
        })
    }
}
