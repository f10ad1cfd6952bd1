//! The floor for jobs over HTTP: a server that only appends the bodies of requests to a file.
//!
//! It reads no JSON and keeps no queue. Like Redis, it has one thread, which syncs once for all
//! requests that have come.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

use super::read;
use crate::durable::server::{self, Server};
use crate::error::BenchError;

/// The size of the file, which is overwritten from the beginning when it is full.
const FILE_BYTES: usize = 64 << 20;
const CREATED: &[u8] = b"HTTP/1.1 201 Created\r\ncontent-length: 2\r\n\r\n{}";

/// The body of a request, and whom to tell when it is on disk.
type Job = (String, oneshot::Sender<()>);

/// Starts the server in a process of its own.
pub(super) fn start() -> Result<Server, BenchError> {
    let own = std::env::current_exe().map_err(BenchError::prepare("find this program"))?;
    let mut command = Command::new(own);
    let folder = server::folder()?;
    command.args(["alone", "durable", "floor"]).arg(folder.path());
    let socket = folder.path().join("socket");
    let is_ready = || std::os::unix::net::UnixStream::connect(&socket).is_ok();
    Server::start(command, folder, libc::SIGTERM, is_ready)
}

/// Serves until the process is ended.
pub(crate) fn serve(folder: &Path) -> io::Result<()> {
    let file = zeroed(&folder.join("jobs"))?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let listener = UnixListener::bind(folder.join("socket"))?;
        let ((jobs, received), stored) = (mpsc::unbounded_channel(), Arc::default());
        tokio::spawn(store(file, received, Arc::clone(&stored)));
        loop {
            tokio::spawn(answer(listener.accept().await?.0, jobs.clone(), Arc::clone(&stored)));
        }
    })
}

async fn store(
    file: File,
    mut jobs: mpsc::UnboundedReceiver<Job>,
    stored: Arc<AtomicU64>,
) -> io::Result<()> {
    let mut group = Vec::new();
    let mut end = 0;
    while jobs.recv_many(&mut group, usize::MAX).await > 0 {
        // The other connections read their requests first.
        tokio::task::yield_now().await;
        group.extend(std::iter::from_fn(|| jobs.try_recv().ok()));
        let bytes = String::from_iter(group.iter().map(|(body, _)| body.as_str()));
        file.write_all_at(bytes.as_bytes(), end as u64)?;
        file.sync_data()?;
        end = (end + bytes.len()) % FILE_BYTES;
        stored.fetch_add(group.len() as u64, Ordering::SeqCst);
        group.drain(..).for_each(|(_, done)| _ = done.send(()));
    }
    Ok(())
}

async fn answer(
    stream: UnixStream,
    jobs: mpsc::UnboundedSender<Job>,
    stored: Arc<AtomicU64>,
) -> io::Result<()> {
    let mut connection = BufReader::new(stream);
    loop {
        let (head, body) = read(&mut connection).await?;
        if head.starts_with("POST") {
            let (done, is_done) = oneshot::channel();
            jobs.send((body, done)).map_err(io::Error::other)?;
            is_done.await.map_err(io::Error::other)?;
            connection.write_all(CREATED).await?;
        } else if head.is_empty() {
            return Ok(());
        } else {
            let body = format!("{{\"queued\":{},\"running\":0}}", stored.load(Ordering::SeqCst));
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            connection.write_all(answer.as_bytes()).await?;
        }
    }
}

/// Creates a file that has its full length from the start, so that a sync writes only data.
fn zeroed(path: &Path) -> io::Result<File> {
    let mut file = File::create(path)?;
    file.write_all(&vec![0; FILE_BYTES])?;
    file.sync_all()?;
    Ok(file)
}
