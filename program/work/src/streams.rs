//! Reads what a process prints, for its task and for the worker's own output.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::thread;

use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::sync::{mpsc, oneshot};
use tripod_os::files::{read_unread, unread_bytes};

/// When this many reads wait for the worker's output, the processes wait too.
const UNWRITTEN_MAX: usize = 64;

/// The standard output and standard error of the worker. A thread writes to them, so that a slow
/// reader holds up no lease.
#[derive(Debug)]
pub(crate) struct OwnOutput {
    /// Only one if both streams go to the same place. A process then has one pipe for both, which
    /// keeps their order.
    files: Vec<Arc<File>>,
    unwritten: mpsc::Sender<Order>,
}

#[derive(Debug)]
enum Order {
    Write(Arc<File>, Vec<u8>),
    Confirm(oneshot::Sender<()>),
}

/// A pipe from a process.
#[derive(Debug)]
pub(crate) struct Pipe {
    reader: pipe::Receiver,
    destination: Arc<File>,
    unwritten: mpsc::Sender<Order>,
}

impl OwnOutput {
    pub(crate) fn start() -> io::Result<Self> {
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let err = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let identity = |file: &File| file.metadata().map(|it| (it.dev(), it.ino()));
        let files = if identity(&out)? == identity(&err)? { vec![out] } else { vec![out, err] };
        let (unwritten, mut orders) = mpsc::channel(UNWRITTEN_MAX);
        thread::Builder::new().name("output".to_owned()).spawn(move || {
            while let Some(order) = orders.blocking_recv() {
                match order {
                    // A task does not fail because nobody reads the worker's output.
                    Order::Write(file, bytes) => _ = (&*file).write_all(&bytes),
                    Order::Confirm(done) => _ = done.send(()),
                }
            }
        })?;
        Ok(Self { files: files.into_iter().map(Arc::new).collect(), unwritten })
    }

    /// The pipes for a new process, and its standard output and standard error.
    pub(crate) fn pipes(&self) -> io::Result<(Vec<Arc<Pipe>>, [PipeWriter; 2])> {
        let pipe = |destination: &Arc<File>| {
            let (reader, writer) = io::pipe()?;
            let reader = pipe::Receiver::from_owned_fd(reader.into())?;
            let (destination, unwritten) = (Arc::clone(destination), self.unwritten.clone());
            io::Result::Ok((Arc::new(Pipe { reader, destination, unwritten }), writer))
        };
        let (first, out) = pipe(&self.files[0])?;
        Ok(match self.files.get(1).map(pipe).transpose()? {
            Some((second, err)) => (vec![first, second], [out, err]),
            None => (vec![first], [out.try_clone()?, out]),
        })
    }

    /// Waits until all that was read so far is written.
    pub(crate) async fn flush(&self) {
        let (done, is_done) = oneshot::channel();
        let _ = self.unwritten.send(Order::Confirm(done)).await;
        let _ = is_done.await;
    }
}

impl Pipe {
    /// Passes on what is in the pipe now, to `tell` and to the worker's output.
    pub(crate) async fn drain(&self, tell: impl Fn(Vec<u8>)) {
        // Ask the kernel, since tokio may not have heard of the last write yet.
        if unread_bytes(&self.reader) == 0 {
            return;
        }
        let Ok(place) = self.unwritten.reserve().await else { return };
        // Nothing is awaited from here on, so two callers keep the order of the bytes.
        if let Ok(bytes) = read_unread(&self.reader) {
            tell(bytes.clone());
            place.send(Order::Write(Arc::clone(&self.destination), bytes));
        }
    }

    /// Passes everything on, until no process has the pipe any more.
    pub(crate) async fn follow(&self, tell: impl Fn(Vec<u8>)) {
        while let Ok(readiness) = self.reader.ready(Interest::READABLE).await {
            // This makes the next wait last until something new is written.
            let _ = self.reader.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
            self.drain(&tell).await;
            if readiness.is_read_closed() {
                return;
            }
        }
    }
}
