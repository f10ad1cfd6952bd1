//! Takes over the terminal, and restores it afterwards, even after a panic.

use std::io::{self, Stdout, Write};
use std::panic;
use std::sync::Arc;

use ratatui::termion::cursor::Show;
use ratatui::termion::raw::{IntoRawMode, RawTerminal};
use ratatui::termion::screen::{ToAlternateScreen, ToMainScreen};

/// Uses the alternate screen of the terminal, and reads single keys. Restored on drop.
pub(super) struct RawScreen {
    terminal: Arc<RawTerminal<Stdout>>,
}

impl RawScreen {
    pub(super) fn enter() -> io::Result<Self> {
        let screen = Self { terminal: Arc::new(io::stdout().into_raw_mode()?) };
        write!(io::stdout(), "{ToAlternateScreen}")?;
        // The message of a panic would be lost on the alternate screen.
        let terminal = Arc::clone(&screen.terminal);
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            restore(&terminal);
            previous_hook(info);
        }));
        Ok(screen)
    }
}

impl Drop for RawScreen {
    fn drop(&mut self) {
        // After a panic, the terminal is already restored. Doing it twice would overwrite the
        // message.
        if !std::thread::panicking() {
            restore(&self.terminal);
        }
    }
}

/// Restores the terminal. There is no way to report an error.
fn restore(terminal: &RawTerminal<Stdout>) {
    let mut out = io::stdout();
    let _ = write!(out, "{ToMainScreen}{Show}").and_then(|()| out.flush());
    let _ = terminal.suspend_raw_mode();
}
