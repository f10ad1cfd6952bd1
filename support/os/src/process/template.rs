//! Starts a process by asking a *template* to fork: a program that has loaded what all its forks
//! need.
//!
//! The request is a line on the template's socket, with four descriptors: the standard input of the
//! fork, a socket for the answer, and the fork's standard output and standard error. The template
//! forks twice, and waits for the process in the middle. The fork is then a child of this process,
//! which is a subreaper. The answer is the ID of the fork in decimal digits, and ends when the
//! template closes that socket.

use std::ffi::OsString;
use std::io::{self, IoSlice, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};

use super::launch::Redirected;

/// A start fails if the template has not answered within this time. Forking 100 GiB takes about a
/// second.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Template {
    /// Its standard input.
    socket: Mutex<UnixStream>,
    /// The inodes of the pipes that it has got as standard output and standard error. A fork
    /// replaces only these, since the program may have redirected its streams.
    pipes: [u64; 2],
}

impl Template {
    pub fn new(socket: UnixStream, pipes: [u64; 2]) -> Self {
        Self { socket: Mutex::new(socket), pipes }
    }

    /// Starts a fork with the streams, the variables and the control group of `child`.
    /// Blocks until the fork exists, and returns its ID.
    pub fn fork(&self, child: Redirected) -> io::Result<i32> {
        let input = child.stdin.as_ref().ok_or(io::ErrorKind::InvalidInput)?;
        let (answer, theirs) = UnixStream::pair()?;
        answer.set_read_timeout(Some(ANSWER_WITHIN))?;
        // The template takes one request at a time.
        let socket = self.socket.lock().unwrap_or_else(PoisonError::into_inner);
        let descriptors =
            [input.as_fd(), theirs.as_fd(), child.stdout.as_fd(), child.stderr.as_fd()];
        send(&socket, &request(&child.variables, self.pipes), &descriptors)?;
        drop(theirs);
        let mut text = String::new();
        answer.take(1_000).read_to_string(&mut text)?;
        let pid = text.trim().parse().ok().filter(|pid| is_child(*pid));
        let pid =
            pid.ok_or_else(|| io::Error::other(format!("the program has not forked: {text:?}")))?;
        if let Some(mut entrance) = child.group {
            // A process that cannot be moved is measured by itself.
            let _ = entrance.write_all(pid.to_string().as_bytes());
        }
        Ok(pid)
    }
}

/// Whether `pid` is a child of this process. Otherwise nobody would learn of its end.
fn is_child(pid: i32) -> bool {
    use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Pid::from_raw(pid.max(0)).is_some_and(|pid| waitid(WaitId::Pid(pid), options).is_ok())
}

/// Variables that are not UTF-8 are left out. They can only be the user's, which the template has
/// already.
fn request(variables: &[(OsString, OsString)], pipes: [u64; 2]) -> String {
    let texts =
        variables.iter().filter_map(|(name, value)| Some((name.to_str()?, value.to_str()?)));
    let variables = serde_json::Value::from_iter(texts);
    format!("{}\n", serde_json::json!({ "fork": { "variables": variables, "pipes": pipes } }))
}

fn send(socket: &UnixStream, line: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(4))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(descriptors));
    let parts = [IoSlice::new(line.as_bytes())];
    let sent = rustix::net::sendmsg(socket, &parts, &mut control, SendFlags::empty())?;
    (&*socket).write_all(&line.as_bytes()[sent..])
}
