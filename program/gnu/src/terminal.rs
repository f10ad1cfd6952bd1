//! The user's terminal and standard output, which the commands of `parallel` and `xargs` may share.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::sync::{LazyLock, Mutex, PoisonError};

use tripod_os::write_watch::WriteWatch;

/// Shows `question` and reads the answer from the terminal.
pub(crate) fn is_confirmed(question: &[u8]) -> io::Result<bool> {
    let mut terminal = BufReader::new(open_terminal()?);
    io::stderr().write_all(question)?;
    let mut answer = Vec::new();
    terminal.read_until(b'\n', &mut answer)?;
    Ok(matches!(answer.trim_ascii_start(), [b'y' | b'Y', ..]))
}

pub(crate) fn open_terminal() -> io::Result<File> {
    File::open("/dev/tty")
        .map_err(|error| io::Error::other(format!("cannot open the terminal: {error}")))
}

/// The state of standard output when a command that shares it was started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StdoutMark(Option<u64>);

impl StdoutMark {
    pub(crate) fn now() -> Self {
        static WATCH: LazyLock<Mutex<WriteWatch>> =
            LazyLock::new(|| Mutex::new(WriteWatch::new(io::stdout())));
        Self(WATCH.lock().unwrap_or_else(PoisonError::into_inner).mark())
    }

    /// Whether any command may have printed since this mark was taken. The system does not say
    /// which command.
    pub(crate) fn may_have_changed(self) -> bool {
        self.0.is_none() || self.0 != Self::now().0
    }
}
