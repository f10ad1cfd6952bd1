//! How many items of a batch run at once, as far as the processors decide. This is a plain state
//! machine without clock or lock.
//!
//! More items than processors gain nothing while the processors are busy, and each item may turn
//! out to be large. So the *window* begins at one item for each processor, grows while processors
//! are idle, and shrinks while they are busy.

/// The largest window. Tasks that need little memory may still hold a file or a socket, and macOS
/// allows a process 256 of these by default.
pub(super) const ITEMS_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct BatchWindow {
    processors: usize,
    items: usize,
    /// Whether the last look found a processor idle. One look can fall between two steps of an
    /// item, so the window grows only from the second look on.
    was_idle: bool,
}

impl BatchWindow {
    pub(super) fn new(processors: usize) -> Self {
        Self { processors, items: processors, was_idle: false }
    }

    pub(super) fn items(&self) -> usize {
        self.items
    }

    /// Adapts the window to the number of threads that are `busy`, while `running` items run.
    /// Returns whether a processor is idle.
    pub(super) fn adapt(&mut self, running: usize, busy: usize) -> bool {
        let is_idle = busy < self.processors;
        if !is_idle {
            let excess = (busy - self.processors).max(1);
            self.items = self.items.min(running + 1).saturating_sub(excess).max(self.processors);
        } else if self.was_idle && running >= self.items {
            // If nothing computes, nothing shows how many items the processors can serve.
            let more = if busy == 0 { self.items } else { self.processors - busy };
            self.items = (self.items + more).min(ITEMS_MAX.max(self.processors));
        }
        self.was_idle = is_idle;
        is_idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The window after each look, if it is always full.
    fn sizes<const N: usize>(busy: [usize; N]) -> [usize; N] {
        let mut window = BatchWindow::new(4);
        busy.map(|busy| {
            window.adapt(window.items(), busy);
            window.items()
        })
    }

    #[test]
    fn single_idle_moments_do_not_widen_the_window() {
        assert_eq!(sizes([4, 3, 4, 0, 5]), [4; 5]);
    }

    #[test]
    fn the_window_grows_by_the_idle_processors_and_shrinks_by_the_excess() {
        assert_eq!(sizes([1, 1, 1, 3, 4, 8, 100]), [4, 7, 10, 11, 10, 6, 4]);
        assert_eq!(sizes([0; 7]), [4, 8, 16, 32, 64, 128, 128]);
    }
}
