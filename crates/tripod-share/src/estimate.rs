//! What a command needed when it ran before, with the same words in the same directory.
//!
//! The directory and the words, with NUL between them, are its kind for the learner. The estimates are in up to 64
//! files in `~/.local/share/tripod/learned-share`; the name of a file is the checksum of the kind modulo 64, in two
//! digits.

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use tripod_machine::estimates::{self, Learning, Measurement};
use tripod_model::Forecast;
use tripod_os::user_dirs;
use tripod_text::console::say;

/// The need of an unknown command: a large compiler or linker.
pub(super) const GUESS_BYTES: u64 = 2 << 30;
/// The estimates are spread over this many files, because each start reads one.
const FILES: u32 = 64;
/// A run that is shorter and smaller than this is not worth a write to the disk, except the first.
const TRIVIAL: (Duration, u64) = (Duration::from_millis(500), 64 << 20);

#[derive(Debug)]
pub(super) struct Estimate {
    kind: Arc<str>,
    learning: Learning,
    forecast: Option<Forecast>,
}

impl Estimate {
    pub(super) fn of(words: &[OsString], remembers: bool) -> Self {
        let directory = std::env::current_dir().unwrap_or_default().into_os_string();
        let words: Vec<_> =
            [&directory].into_iter().chain(words).map(|word| word.to_string_lossy()).collect();
        let kind: Arc<str> = words.join("\0").into();
        let name = format!("learned-share/{:02}", crc32c::crc32c(kind.as_bytes()) % FILES);
        let file = user_dirs::data().filter(|_| remembers).map(|folder| folder.join(name));
        let learning = Learning::of_file(file, say);
        Self { forecast: learning.forecast(&kind, None), kind, learning }
    }

    pub(super) fn memory_bytes(&self, may_be_killed: bool) -> Option<u64> {
        estimates::need_bytes(&self.forecast?, may_be_killed)
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        Some(self.forecast?.duration)
    }

    /// Learns from a run that has ended by itself, and took this long without its pauses.
    pub(super) fn learn(&mut self, ran: Duration, peak_bytes: u64) {
        if self.forecast.is_some() && ran < TRIVIAL.0 && peak_bytes < TRIVIAL.1 {
            return;
        }
        let kind = Arc::clone(&self.kind);
        self.learning.add(Measurement {
            kind,
            size_bytes: None,
            ran,
            peak_bytes: Some(peak_bytes),
        });
        if let Err(error) = self.learning.take_unsaved().save() {
            tracing::warn!(%error, "cannot save the estimates");
        }
    }
}
