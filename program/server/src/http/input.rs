//! Notices that a client has left while its request waits.
//!
//! hyper drops a request when its connection ends, but reads only while its own buffer is empty.
//! After a stray line end or a pipelined request, it would miss the end of the connection. A
//! waiting lease request would then take a task for a client that is gone.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

/// How far to read ahead. If a client has pipelined more than this before it closes the connection,
/// the close is noticed only when the wait is over.
const AHEAD_BYTES_MAX: usize = 64 << 10;

/// The incoming half of a client's connection. hyper reads it, and a handler in the same task can
/// wait for its end.
#[derive(Clone)]
pub(crate) struct ClientInput(Arc<Mutex<Input>>);

struct Input {
    stream: Pin<Box<dyn AsyncRead + Send>>,
    /// The bytes that were read from `stream`, but that hyper has not read yet.
    ahead: VecDeque<u8>,
}

impl ClientInput {
    pub(crate) fn new(stream: impl AsyncRead + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Input { stream: Box::pin(stream), ahead: VecDeque::new() })))
    }

    /// Waits until the client has closed the connection, or only its sending half. The server
    /// cannot tell the two apart.
    pub(crate) async fn ended(&self) {
        poll_fn(|context| self.poll_end(context)).await;
    }

    fn poll_end(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut input = self.lock();
        while input.ahead.len() < AHEAD_BYTES_MAX {
            let mut space = [MaybeUninit::uninit(); 1 << 10];
            let mut part = ReadBuf::uninit(&mut space);
            let read = ready!(input.stream.as_mut().poll_read(context, &mut part));
            // Wake the task, since hyper may be waiting for the bytes that were just read.
            context.waker().wake_by_ref();
            if read.is_err() || part.filled().is_empty() {
                return Poll::Ready(());
            }
            input.ahead.extend(part.filled());
        }
        Poll::Pending
    }

    fn lock(&self) -> MutexGuard<'_, Input> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for ClientInput {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut input = self.lock();
        if input.ahead.is_empty() {
            return input.stream.as_mut().poll_read(context, buffer);
        }
        let read = io::Read::read(&mut input.ahead, buffer.initialize_unfilled());
        Poll::Ready(read.map(|bytes| buffer.advance(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Wake, Waker};

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn what_is_read_ahead_is_bounded_and_stays_in_order() {
        let sent = Vec::from_iter((0..251).cycle().take(AHEAD_BYTES_MAX * 3 / 2));
        let (mut client, server) = duplex(sent.len());
        client.write_all(&sent).await.unwrap();
        drop(client);
        let mut input = ClientInput::new(server);
        let mut read = vec![0; AHEAD_BYTES_MAX * 3 / 4];
        assert!(input.poll_end(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(input.lock().ahead.len(), AHEAD_BYTES_MAX);

        input.read_exact(&mut read).await.unwrap();
        input.ended().await;
        input.read_to_end(&mut read).await.unwrap();
        assert!(read == sent);
    }

    #[tokio::test]
    async fn the_reader_is_woken_for_what_was_read_ahead() {
        struct Woken(AtomicBool);
        impl Wake for Woken {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let (mut client, server) = duplex(8);
        client.write_all(b"GET").await.unwrap();
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        let waker = Waker::from(Arc::clone(&woken));
        assert!(ClientInput::new(server).poll_end(&mut Context::from_waker(&waker)).is_pending());
        assert!(woken.0.load(Ordering::Relaxed));
    }
}
