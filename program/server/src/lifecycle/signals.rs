//! The signals of a server: most stop it, and SIGHUP reloads its certificate.
//!
//! SIGHUP also comes when the terminal hangs up, and that must still stop the server. The two cases
//! differ only in whether the terminal is gone. It may go a moment after the signal, when the shell
//! that sent the signal has ended.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use tripod_os::process::terminal;
use tripod_os::signal::{SIGHUP, SIGTSTP};
use tripod_runner::signals::Signals;

use crate::certificate::Certificate;

/// How often to check whether the terminal is gone, once there has been a SIGHUP.
const LOOK_EVERY: Duration = Duration::from_millis(200);

pub(super) struct ServerSignals {
    signals: Signals,
    pub(super) certificate: Option<Arc<Certificate>>,
    /// Whether the process had a terminal at the last check.
    has_terminal: bool,
    has_got_hangup: bool,
}

impl ServerSignals {
    pub(super) fn listen(channel: OwnedFd) -> io::Result<Self> {
        Ok(Self {
            signals: Signals::listen(channel)?,
            certificate: None,
            has_terminal: terminal::is_present(),
            has_got_hangup: false,
        })
    }

    /// Waits for a signal to stop, and returns it; `None` if the supervisor is dead, because
    /// signals would no longer arrive. Cancel-safe.
    pub(super) async fn until_stop(&mut self) -> Option<i32> {
        loop {
            let watches_terminal = self.has_got_hangup && self.has_terminal;
            if watches_terminal && !terminal::is_present() {
                self.has_terminal = false;
                return Some(SIGHUP);
            }
            let signal = tokio::select! {
                signal = self.signals.next() => signal,
                () = tokio::time::sleep(LOOK_EVERY), if watches_terminal => continue,
            };
            match signal {
                // The supervisor suspends itself; this process continues.
                Some(SIGTSTP) => {}
                Some(SIGHUP) => {
                    self.has_got_hangup = true;
                    self.certificate.iter().for_each(|certificate| certificate.reload());
                }
                end => return end,
            }
        }
    }
}
