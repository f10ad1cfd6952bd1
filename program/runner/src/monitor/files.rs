//! Notes on the files that a running command has open. They show its locks, and whether it reads
//! its input piece by piece. Its time limits are noted at the same moments.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use tripod_machine::tuning::NEGLIGIBLE_BYTES;
use tripod_os::process::open_files::{self, Access, OpenFile};
use tripod_os::process::tree::Tree;

use super::deadlines;
use super::pace::SAMPLE_INTERVAL_MAX;

/// The longest time between two notes while all commands have room.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// How many of a command's largest processes are looked at.
const PROCESSES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct FileNotes {
    /// The size of the command's input, if the estimates need to know how the command reads it;
    /// otherwise 0.
    pub(super) input_bytes: u64,
    pub(super) reads_in_pieces: bool,
    pub(super) has_deadline: bool,
    /// When the last note was taken.
    pub(super) taken: Option<Instant>,
    /// The open files and the size of the command, as of the last note.
    pub(super) open: Vec<OpenFile>,
    used_bytes: u64,
}

impl FileNotes {
    /// Whether the command has grown by an eighth since the last note, or that note is old.
    pub(super) fn is_due(&self, tree: &Tree, ran: Duration, is_tight: bool, now: Instant) -> bool {
        let interval = (ran / 4).min(if is_tight { SAMPLE_INTERVAL_MAX / 2 } else { NOTE_EVERY });
        let has_grown = tree.used_bytes() > self.used_bytes / 8 * 9;
        has_grown || self.taken.is_none_or(|taken| now >= taken + interval)
    }

    pub(super) fn take(&mut self, tree: &Tree, paused: Duration, now: Instant) {
        let mut processes = tree.sizes().to_vec();
        processes.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let open = processes.iter().take(PROCESSES_MAX).flat_map(|(pid, _)| open_files::of(*pid));
        let earlier = std::mem::replace(&mut self.open, open.collect());
        (self.taken, self.used_bytes) = (Some(now), tree.used_bytes());
        self.has_deadline = deadlines::is_pressed(tree, paused).unwrap_or(self.has_deadline);
        self.reads_in_pieces =
            self.reads_in_pieces || self.is_amid_input(&earlier, tree.has_busy_process());
    }

    /// Whether the command has read a part of its input, and is not inside one `read` of all the
    /// rest. During such a call, the process is busy and the position stands still.
    fn is_amid_input(&self, earlier: &[OpenFile], is_busy: bool) -> bool {
        let has_moved = |file: &OpenFile| {
            earlier
                .iter()
                .any(|it| it.path == file.path && (1..file.position).contains(&it.position))
        };
        let is_in_part = |file: &OpenFile| {
            let least_bytes = file.position.max(self.input_bytes / 16);
            file.path.metadata().is_ok_and(|it| it.len() > least_bytes)
        };
        let mut begun = self.open.iter().filter(|it| it.access == Access::Read && it.position > 0);
        self.input_bytes > NEGLIGIBLE_BYTES
            && begun.any(|file| (!is_busy || has_moved(file)) && is_in_part(file))
    }
}
