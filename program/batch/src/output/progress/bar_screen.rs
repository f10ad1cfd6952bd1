//! The terminal as the progress bar sees it.
//!
//! `indicatif` pads the last line of the bar with blanks. The `^C` or `^Z` that the terminal echoes
//! would then wrap to another line, and `indicatif` would clear one line too few.

use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use console::Term;
use indicatif::TermLike;

/// The columns at the end of a line that stay free, for `^C`.
pub(super) const MARGIN: usize = 3;

/// Collects the text that the bar draws, and writes it to standard error in one piece, without
/// trailing blanks.
#[derive(Debug, Default)]
pub(super) struct BarScreen {
    drawn: Mutex<String>,
}

impl BarScreen {
    fn drawn(&self) -> MutexGuard<'_, String> {
        self.drawn.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a control sequence that moves the cursor by `count`. Terminals read a count of zero as
    /// one, so nothing is added for zero.
    fn move_cursor(&self, count: usize, direction: char) -> io::Result<()> {
        if count > 0 { self.write_str(&format!("\x1b[{count}{direction}")) } else { Ok(()) }
    }
}

impl TermLike for BarScreen {
    fn width(&self) -> u16 {
        Term::stderr().size().1
    }

    fn height(&self) -> u16 {
        Term::stderr().size().0
    }

    fn move_cursor_up(&self, count: usize) -> io::Result<()> {
        self.move_cursor(count, 'A')
    }

    fn move_cursor_down(&self, count: usize) -> io::Result<()> {
        self.move_cursor(count, 'B')
    }

    fn move_cursor_right(&self, count: usize) -> io::Result<()> {
        self.move_cursor(count, 'C')
    }

    fn move_cursor_left(&self, count: usize) -> io::Result<()> {
        self.move_cursor(count, 'D')
    }

    fn write_line(&self, text: &str) -> io::Result<()> {
        self.write_str(text)?;
        self.write_str("\n")
    }

    fn write_str(&self, text: &str) -> io::Result<()> {
        self.drawn().push_str(text);
        Ok(())
    }

    fn clear_line(&self) -> io::Result<()> {
        self.write_str("\r\x1b[2K")
    }

    fn flush(&self) -> io::Result<()> {
        let drawn = std::mem::take(&mut *self.drawn());
        let mut stderr = io::stderr().lock();
        stderr.write_all(drawn.trim_end_matches(' ').as_bytes())?;
        stderr.flush()
    }
}
