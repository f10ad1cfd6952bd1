//! Measures and signals all processes below the watcher.

use std::io;
use std::time::{Duration, Instant};

use tripod_os::process::tree::{self, TreeUsage};
use tripod_os::signal::Signal;

/// Shared pages are measured for at most 1 / this of the time.
const SHARED_COST_FRACTION: u32 = 50;

#[derive(Debug, Default)]
pub(super) struct Usage {
    pub(super) used_bytes: u64,
    pub(super) peak_bytes: u64,
    pub(super) worked: Duration,
    pub(super) pids: Vec<i32>,
    /// Whether one of them is stopped by a signal.
    pub(super) has_stopped: bool,
    /// How much the resident sizes of these processes counted more than once.
    shared: (u64, Vec<i32>),
    shared_due: Option<Instant>,
}

impl Usage {
    /// Measures the processes. Before it reports a new peak, it checks what they share, which is slow.
    ///
    /// # Errors
    /// If the system lacks a resource. The earlier measurement stays.
    pub(super) fn measure(&mut self) -> io::Result<()> {
        let mut tree = TreeUsage::default();
        for child in tree::own_children()? {
            tree.add_child_tree(child)?;
        }
        tree.add_missed(&self.pids)?;
        let (shared_bytes, sharing) = &self.shared;
        let left = sharing.iter().filter(|pid| tree.pids.contains(pid)).count();
        let shared_bytes =
            shared_bytes * left.saturating_sub(1) as u64 / (sharing.len().max(2) - 1) as u64;
        self.used_bytes = tree.rss_bytes.saturating_sub(shared_bytes);
        let now = Instant::now();
        if self.used_bytes > self.peak_bytes
            && tree.pids.len() > 1
            && self.shared_due.is_none_or(|due| now >= due)
        {
            if let Some(pss_bytes) = tree.pss_bytes()? {
                self.shared = (tree.rss_bytes.saturating_sub(pss_bytes), tree.pids.clone());
                self.used_bytes = tree.rss_bytes.min(pss_bytes);
            }
            self.shared_due = Some(now + now.elapsed() * SHARED_COST_FRACTION);
        }
        self.peak_bytes = self.peak_bytes.max(self.used_bytes);
        (self.worked, self.has_stopped, self.pids) =
            (tree.processor_time(), tree.has_stopped, tree.pids);
        Ok(())
    }
}

/// Sends `signal` to all processes of the command. One that is just being forked can be missed.
pub(super) fn signal_all(signal: Signal) {
    for child in tree::own_children().unwrap_or_default() {
        let _ = tree::signal_child_tree(child, signal);
    }
}
