//! Reads what a process prints, for its task and for the worker's own output.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tripod_os::files::read_unread;

/// While this much waits for the worker's output, no task is leased, and a process that fills its
/// pipe waits.
const UNWRITTEN_BYTES_MAX: usize = 8 << 20;

/// After a smaller read, the pipe gets `GATHER_FOR` to fill, since each line would wake the worker.
const SMALL_READ_BYTES: usize = 16 << 10;
const GATHER_FOR: Duration = Duration::from_millis(1);

/// The standard output and standard error of the worker. A thread writes to them, so that a slow
/// reader holds up no lease.
#[derive(Debug)]
pub(crate) struct OwnOutput {
    /// Only one if both streams go to the same place. A process then has one pipe for both, which
    /// keeps their order.
    files: Vec<Arc<File>>,
    backlog: Backlog,
}

/// What waits to be written.
#[derive(Debug, Clone)]
struct Backlog {
    pieces: mpsc::Sender<(Arc<File>, Vec<u8>)>,
    bytes: watch::Sender<usize>,
}

/// A pipe from a process.
#[derive(Debug)]
pub(crate) struct Pipe {
    reader: pipe::Receiver,
    destination: Arc<File>,
    backlog: Backlog,
}

impl OwnOutput {
    pub(crate) fn start() -> io::Result<Self> {
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let err = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        let identity = |file: &File| file.metadata().map(|it| (it.dev(), it.ino()));
        let files = if identity(&out)? == identity(&err)? { vec![out] } else { vec![out, err] };
        let (pieces, unwritten) = mpsc::channel();
        let backlog = Backlog { pieces, bytes: watch::Sender::new(0) };
        let bytes = backlog.bytes.clone();
        thread::Builder::new().name("output".to_owned()).spawn(move || {
            for (file, piece) in unwritten {
                // A task does not fail because the reader of the worker's output has gone.
                let _ = (&*file).write_all(&piece);
                bytes.send_modify(|bytes| *bytes -= piece.len());
            }
        })?;
        Ok(Self { files: files.into_iter().map(Arc::new).collect(), backlog })
    }

    pub(crate) fn is_behind(&self) -> bool {
        *self.backlog.bytes.borrow() >= UNWRITTEN_BYTES_MAX
    }

    /// The pipes for a new process, and its standard output and standard error.
    pub(crate) fn pipes(&self) -> io::Result<(Vec<Arc<Pipe>>, [PipeWriter; 2])> {
        let pipe = |destination: &Arc<File>| {
            let (reader, writer) = io::pipe()?;
            let reader = pipe::Receiver::from_owned_fd(reader.into())?;
            let (destination, backlog) = (Arc::clone(destination), self.backlog.clone());
            io::Result::Ok((Arc::new(Pipe { reader, destination, backlog }), writer))
        };
        let (first, out) = pipe(&self.files[0])?;
        Ok(match self.files.get(1).map(pipe).transpose()? {
            Some((second, err)) => (vec![first, second], [out, err]),
            None => (vec![first], [out.try_clone()?, out]),
        })
    }

    /// Waits until all that was read so far is written.
    pub(crate) async fn flush(&self) {
        self.backlog.until_below(1).await;
    }
}

impl Backlog {
    async fn until_below(&self, bytes: usize) {
        let _ = self.bytes.subscribe().wait_for(|now| *now < bytes).await;
    }
}

impl Pipe {
    /// Passes on what is in the pipe now, to `tell` and to the worker's output. Returns its length.
    pub(crate) fn drain(&self, tell: impl Fn(Vec<u8>)) -> usize {
        // This asks the kernel, since tokio may not have heard of the last write yet.
        let bytes = read_unread(&self.reader).unwrap_or_default();
        let len = bytes.len();
        if len > 0 {
            tell(bytes.clone());
            self.backlog.bytes.send_modify(|bytes| *bytes += len);
            let _ = self.backlog.pieces.send((Arc::clone(&self.destination), bytes));
        }
        len
    }

    /// Passes everything on, until no process has the pipe any more.
    pub(crate) async fn follow(&self, tell: impl Fn(Vec<u8>)) {
        while let Ok(readiness) = self.reader.ready(Interest::READABLE).await {
            // This makes the next wait last until something new is written.
            let _ = self.reader.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
            let len = self.drain(&tell);
            if readiness.is_read_closed() {
                return;
            }
            match len < SMALL_READ_BYTES {
                true => tokio::time::sleep(GATHER_FOR).await,
                false => tokio::task::yield_now().await,
            }
            self.backlog.until_below(UNWRITTEN_BYTES_MAX).await;
        }
    }
}
