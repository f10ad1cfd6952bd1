//! The channel between the proxy and the watcher: two pipes, and the messages on them.

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};

use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::supervisor;

/// A message between the proxy and the watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProxyMessage {
    /// From the proxy: it has received this signal.
    Received(i32),
    /// From the watcher: the command was suspended by this signal.
    Stopped(i32),
    /// From the proxy: it has suspended itself in answer to `Stopped`, and now runs again.
    Continued,
    Ended(ExitStatus),
}

/// One end of the channel.
#[derive(Debug)]
pub(super) struct Channel {
    incoming: PipeReader,
    outgoing: PipeWriter,
}

/// The two results of [`fork`].
#[derive(Debug)]
pub(super) enum Forked {
    Parent(i32, Channel),
    Child(Channel),
}

/// Forks this process, and connects parent and child by a channel. Must be called while the process
/// has a single thread.
pub(super) fn fork() -> io::Result<Forked> {
    let down = io::pipe()?;
    let up = io::pipe()?;
    Ok(match supervisor::fork()? {
        Some(child) => Forked::Parent(child, Channel { incoming: up.0, outgoing: down.1 }),
        None => Forked::Child(Channel { incoming: down.0, outgoing: up.1 }),
    })
}

impl Channel {
    pub(super) fn send(&self, message: ProxyMessage) {
        let byte = |signal: i32| u8::try_from(signal).expect("there are fewer signals");
        let bytes = match message {
            ProxyMessage::Received(signal) => [0, byte(signal)],
            ProxyMessage::Stopped(signal) => [1, byte(signal)],
            ProxyMessage::Continued => [2, 0],
            ProxyMessage::Ended(ExitStatus::Signal(signal)) => [3, byte(signal)],
            ProxyMessage::Ended(ExitStatus::Code(code)) => [4, code],
        };
        // A write error is ignored: if the other process has ended, `receive` notices that.
        let _ = (&self.outgoing).write_all(&bytes);
    }

    /// Blocks until there is a message; `None` if the other process has ended.
    pub(super) fn receive(&self) -> Option<ProxyMessage> {
        let mut bytes = [0; 2];
        (&self.incoming).read_exact(&mut bytes).ok()?;
        Some(match bytes {
            [0, signal] => ProxyMessage::Received(signal.into()),
            [1, signal] => ProxyMessage::Stopped(signal.into()),
            [2, _] => ProxyMessage::Continued,
            [3, signal] => ProxyMessage::Ended(ExitStatus::Signal(signal.into())),
            [_, code] => ProxyMessage::Ended(ExitStatus::Code(code)),
        })
    }
}

impl AsFd for Channel {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.incoming.as_fd()
    }
}
