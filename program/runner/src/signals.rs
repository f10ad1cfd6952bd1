//! Receives the signals that the [supervisor](tripod_os::process::supervisor) forwards.

use std::io;
use std::os::fd::OwnedFd;

use tokio::net::unix::pipe;

/// Receives signals from a pipe. They come from the supervisor, or from the signal handler of this
/// process.
#[derive(Debug)]
pub struct Signals {
    channel: pipe::Receiver,
}

impl Signals {
    /// Listens on the pipe that [`split`](tripod_os::process::supervisor::split) or
    /// [`catch`](tripod_os::signal::pipe::catch) returned.
    ///
    /// # Errors
    /// If the runtime cannot register the pipe.
    pub fn listen(channel: OwnedFd) -> io::Result<Self> {
        Ok(Self { channel: pipe::Receiver::from_owned_fd(channel)? })
    }

    /// Waits for the next signal; `None` if the supervisor is dead. Cancel-safe.
    pub async fn next(&mut self) -> Option<i32> {
        let mut byte = [0];
        loop {
            self.channel.readable().await.ok()?;
            match self.channel.try_read(&mut byte) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return matches!(read, Ok(1)).then(|| byte[0].into()),
            }
        }
    }
}
