//! Lets child processes work in short turns.
//!
//! The speed of a shared machine changes by a third within seconds. That hides a difference of a
//! few percent, unless the contenders alternate faster.
//!
//! The standard input of a child is a socket. It sends a byte when it is ready, and gets one for
//! each turn.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

/// The parent's side. Dropping it tells the children to end.
#[derive(Debug, Default)]
pub(super) struct Turns(Vec<UnixStream>);

impl Turns {
    /// Returns the standard input for another child.
    pub(super) fn add(&mut self) -> io::Result<Stdio> {
        let (own, other) = UnixStream::pair()?;
        self.0.push(own);
        Ok(OwnedFd::from(other).into())
    }

    /// Waits until all children are ready, and then gives each of them `count` turns.
    pub(super) fn give(self, count: u64) -> io::Result<()> {
        self.0.iter().try_for_each(|mut child| child.read_exact(&mut [0]))?;
        // In a fixed order, all rest equally long, and so lose as much of the processor's caches.
        for mut child in (0..count).flat_map(|_| &self.0) {
            child.write_all(&[0])?;
            child.read_exact(&mut [0])?;
        }
        Ok(())
    }
}

/// The child's side: calls `work` in each turn, until the parent has no more.
pub(super) fn take(mut work: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let mut parent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    loop {
        parent.write_all(&[0])?;
        if parent.read(&mut [0])? == 0 {
            return Ok(());
        }
        work()?;
    }
}
