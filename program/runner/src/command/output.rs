//! Reads the output of a command, and hands it to the caller's [`Output`].

use std::cell::RefCell;
use std::io;
use std::time::{Duration, Instant};

use tokio::net::unix::pipe;
use tokio::sync::Notify;

use super::CommandOutcome;

/// How long to wait for the output of an ended command if another process still holds its pipe.
/// After this time, the pipes are emptied once more, and later output is not read.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// How many reads it takes to empty the largest pipe, which holds 1 MiB.
const LAST_READS_MAX: usize = 16;

/// Standard output or standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

/// Stores the output of a command.
pub trait Output: Send + 'static {
    /// Is awaited when the command has its job slot and its memory. A caller that must know
    /// whether the command has begun, even after a crash, records that here. With `false`, the
    /// command does not start.
    fn may_start(&mut self) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }

    /// Is called with the number of the command's job slot, before any output.
    fn started(&mut self, _slot: u32) {}

    /// Receives output from `stream` as soon as it was written.
    ///
    /// # Errors
    /// If the output cannot be stored. The rest is then dropped, and the command counts as failed.
    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()>;

    /// Waits until more output can be stored.
    fn ready(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Is called before [`ended`](Self::ended) if background processes of the command were killed
    /// although they may have had work to do.
    fn note_cut_work(&mut self) {}

    /// Is called when the command has ended, before the next one can start.
    fn ended(&mut self, _outcome: &CommandOutcome) {}
}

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
/// Returns the pipes if a process still holds one of them.
pub(super) async fn collect(
    out: pipe::Receiver,
    err: pipe::Receiver,
    mut sink: Sink<'_, impl Output>,
    has_ended: &Notify,
) -> Option<[pipe::Receiver; 2]> {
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
                return Some([out, err]);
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
    None
}

/// Reads and drops all that a server writes to the `pipe` of its ended command. A closed pipe would
/// make the server fail.
pub(super) fn discard(pipe: pipe::Receiver) {
    tokio::spawn(async move {
        let mut bytes = vec![0; 16 << 10];
        while pipe.readable().await.is_ok() {
            match pipe.try_read(&mut bytes) {
                Ok(1..) => tokio::task::yield_now().await,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) => return,
            }
        }
    });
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
