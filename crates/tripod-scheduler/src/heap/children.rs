//! The child processes that the polls of an attempt have started.
//!
//! A child is a [handoff](super::handoff) that lasts for as long as the child lives, however often
//! its task is polled meanwhile. So the [meter](super::meter) gives the child's growth to that
//! task.

use tripod_memory::heap::uncounted;
use tripod_os::own_children;

#[derive(Debug, Default)]
pub(super) struct Children {
    living: Vec<u32>,
    /// Whether the attempt has ever started one.
    pub(super) has_had_any: bool,
}

/// Runs a poll, and also returns the children that it has started.
pub(super) fn watch<R>(poll: impl FnOnce() -> R) -> (R, Vec<u32>) {
    let before = uncounted(own_children::of_thread);
    let result = poll();
    let mut started = uncounted(own_children::of_thread);
    started.retain(|pid| !before.contains(pid));
    (result, started)
}

impl Children {
    /// Adds new children, and forgets those that have ended. Returns whether an older one lives.
    pub(super) fn renew(&mut self, started: Vec<u32>) -> bool {
        self.has_had_any |= !started.is_empty();
        uncounted(|| {
            self.living.retain(|pid| own_children::is_alive(*pid));
            let has_older = !self.living.is_empty();
            self.living.extend(started);
            has_older
        })
    }
}
