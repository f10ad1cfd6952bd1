//! A progress bar for a terminal, shown after one second.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const SHOW_AFTER: Duration = Duration::from_secs(1);

/// A progress bar that counts bytes. It clears itself when it is dropped.
pub(crate) struct ByteProgress {
    started: Instant,
    /// The bar is hidden at first, but counts from the start, so that the speed is correct when it
    /// appears.
    bar: ProgressBar,
    is_shown: bool,
}

impl ByteProgress {
    /// `total` is the length in bytes, if known.
    pub(crate) fn new(total: Option<u64>) -> Self {
        let template = match total {
            Some(_) => {
                "{bar:30.green/dim} {bytes} of {total_bytes}, {binary_bytes_per_sec}, {eta} left"
            }
            None => "{bytes}, {binary_bytes_per_sec}",
        };
        let style = ProgressStyle::with_template(template).expect("the template is sound");
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden());
        Self { started: Instant::now(), bar: bar.with_style(style), is_shown: false }
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.bar.inc(bytes as u64);
        if !self.is_shown && self.started.elapsed() > SHOW_AFTER {
            self.is_shown = true;
            // Draws nothing if standard error is not a terminal.
            self.bar.set_draw_target(ProgressDrawTarget::stderr_with_hz(10));
        }
    }
}
