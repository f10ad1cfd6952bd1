//! Reads the output of a command, and hands it to the caller's [`Output`].

use std::cell::RefCell;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tokio::net::unix::pipe;
use tokio::sync::Notify;
use tripod_os::process::launch::id_of;
use tripod_os::process::reaper::{Leftovers, Reaper};

use crate::command::{Output, Stream};
use crate::marker::{helper_marker, marking};

/// How long to wait for the output of an ended command if another process still holds its pipe.
/// After this time, the pipes are emptied once more, and later output is [passed on](pass_on).
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// How many reads it takes to empty the largest pipe, which holds 1 MiB.
const LAST_READS_MAX: usize = 16;

/// Where the output of a command goes.
pub(super) struct Sink<'a, O> {
    pub(super) output: &'a mut O,
    /// The first error. Later output is read and dropped, so that the command is not blocked.
    pub(super) failure: &'a mut Option<io::Error>,
}

/// A pipe from a command to this process.
pub(super) fn new_pipe() -> io::Result<(pipe::Receiver, io::PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    tripod_os::files::set_nonblocking(&reader)?;
    // The check that this is a pipe would cost two more system calls.
    Ok((pipe::Receiver::from_owned_fd_unchecked(reader.into())?, writer))
}

/// Reads both streams to their end, or for a while after the command `has_ended`. Time in which the
/// output is not ready does not count, since the pipes still hold the end of the command's output.
/// Returns the pipes that a process still holds.
pub(super) async fn collect(
    out: pipe::Receiver,
    err: pipe::Receiver,
    mut sink: Sink<'_, impl Output>,
    has_ended: &Notify,
) -> Vec<(pipe::Receiver, Stream)> {
    let mut is_open = [true; 2];
    let mut deadline: Option<tokio::time::Instant> = None;
    while is_open.contains(&true) {
        let blocked = Instant::now();
        sink.output.ready().await;
        deadline = deadline.map(|deadline| deadline + blocked.elapsed());
        let is_due = async {
            tokio::time::sleep_until(deadline?).await;
            Some(())
        };
        let (stream, read) = tokio::select! {
            () = has_ended.notified() => {
                deadline = Some(tokio::time::Instant::now() + OUTPUT_GRACE);
                continue;
            }
            Some(()) = is_due => {
                // This thread may have stalled, with output still in the pipes.
                for (pipe, stream) in [(&out, Stream::Out), (&err, Stream::Err)] {
                    let mut has_more = || read_once(pipe, stream, &mut sink).is_ok_and(|len| len > 0);
                    let _ = (0..LAST_READS_MAX).all(|_| has_more());
                }
                let all = [(out, Stream::Out), (err, Stream::Err)].into_iter();
                return all.filter(|(_, stream)| is_open[*stream as usize]).collect();
            }
            ready = out.readable(), if is_open[Stream::Out as usize] => {
                (Stream::Out, ready.and_then(|()| read_once(&out, Stream::Out, &mut sink)))
            }
            ready = err.readable(), if is_open[Stream::Err as usize] => {
                (Stream::Err, ready.and_then(|()| read_once(&err, Stream::Err, &mut sink)))
            }
        };
        match read {
            Ok(0) => is_open[stream as usize] = false,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => {
                is_open[stream as usize] = false;
                sink.failure.get_or_insert(error);
            }
        }
    }
    Vec::new()
}

/// Copies all that a daemon writes to the `pipe` of its ended command. A closed pipe would make the
/// daemon fail, so the copying process outlives this one if the daemon does.
pub(super) fn pass_on(reaper: &Reaper, pipe: pipe::Receiver, destination: Stdio) -> io::Result<()> {
    let mut cat = Command::new("cat");
    cat.stdin(pipe.into_blocking_fd()?).stdout(destination).stderr(Stdio::null());
    cat.current_dir("/").envs(marking(&helper_marker())).process_group(0);
    tripod_os::process::leaks::prevent(&mut cat);
    let start = reaper.begin();
    start.finish(id_of(cat.spawn()), Leftovers::Spared, drop).map(drop)
}

/// Reads the available output once, and stores it.
fn read_once(
    pipe: &pipe::Receiver,
    stream: Stream,
    sink: &mut Sink<'_, impl Output>,
) -> io::Result<usize> {
    thread_local! {
        /// The read buffer, as large as a pipe is by default. All commands share it, because most
        /// of them write little.
        static BYTES: RefCell<Vec<u8>> = RefCell::new(vec![0; 64 << 10]);
    }
    BYTES.with_borrow_mut(|bytes| {
        let len = pipe.try_read(bytes)?;
        if len > 0 && sink.failure.is_none() {
            *sink.failure = sink.output.append(stream, &bytes[..len]).err();
        }
        Ok(len)
    })
}
