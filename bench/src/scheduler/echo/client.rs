//! The clients of the connections: two threads with plain sockets, as cheap as possible.
#![allow(unsafe_code, reason = "the limit of open files is offered by libc only")]

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::{MESSAGE, turns};
use crate::error::BenchError;

/// The number of connections to open before waiting until they are served.
const AT_ONCE: usize = 64;
/// The number of files that a process has open besides its connections.
const FILES_BESIDES: u64 = 100;

/// Returns the wall time per message in microseconds, over all connections. Each connection sends
/// one message in each [turn](turns).
///
/// # Errors
/// If a connection is refused, or the response differs from the message.
pub(crate) fn run(port: u16, connections: u64) -> Result<[f64; 1], BenchError> {
    allow_files(connections)?;
    let streams = connect(port, connections as usize).map_err(BenchError::prepare("connect"))?;
    let mut taken = Duration::ZERO;
    let mut messages = 0;
    let turn = || {
        messages += 1;
        let begin = Instant::now();
        exchange(&streams, messages as u8)?;
        taken += begin.elapsed();
        Ok(())
    };
    turns::take(turn).map_err(BenchError::prepare("exchange messages"))?;
    Ok([taken.as_secs_f64() * 1e6 / (connections * messages) as f64])
}

fn exchange(streams: &[TcpStream], number: u8) -> io::Result<()> {
    let (own, other) = streams.split_at(streams.len() / 2);
    thread::scope(|scope| {
        let other = scope.spawn(|| send_to_all(other, number));
        send_to_all(own, number).and(other.join().expect("no client panics"))
    })
}

/// Opens connections a few at a time: if the server's backlog is full, the system drops connection
/// attempts and retries only after a second.
fn connect(port: u16, connections: usize) -> io::Result<Vec<TcpStream>> {
    let mut streams = Vec::with_capacity(connections);
    while streams.len() < connections {
        let served = streams.len();
        for _ in served..connections.min(served + AT_ONCE) {
            streams.push(TcpStream::connect((Ipv4Addr::LOCALHOST, port))?);
        }
        send_to_all(&streams[served..], 0)?;
    }
    Ok(streams)
}

fn send_to_all(mut streams: &[TcpStream], number: u8) -> io::Result<()> {
    let message = [number; MESSAGE];
    for mut stream in streams {
        stream.write_all(&message)?;
    }
    let mut answer = [0; MESSAGE];
    while let Some((mut stream, rest)) = streams.split_first() {
        stream.read_exact(&mut answer)?;
        if answer != message {
            return Err(io::Error::other("another message came back than was sent"));
        }
        streams = rest;
    }
    Ok(())
}

/// Raises the limit on open files for this many connections.
///
/// # Errors
/// If the system does not allow it.
pub(crate) fn allow_files(connections: u64) -> Result<(), BenchError> {
    let needed = connections + FILES_BESIDES;
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is valid for writing during the call.
    let mut failed = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
    if failed == 0 && limit.rlim_cur < needed {
        limit = libc::rlimit { rlim_cur: needed, rlim_max: limit.rlim_max.max(needed) };
        // SAFETY: the pointer is valid for reading during the call.
        failed = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) };
    }
    match failed {
        0 => Ok(()),
        _ => Err(BenchError::prepare("raise the limit of open files")(io::Error::last_os_error())),
    }
}
