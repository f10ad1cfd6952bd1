//! The frames that wait to be written. An outbox can outlive its connection, and continue on a new
//! one.

use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use tokio::net::unix::pipe;
use tokio::sync::Notify;

use super::Backlog;

/// Output and files wait while this much is unwritten, so that a ping is never far from the front.
const UNWRITTEN_BYTES_MAX: usize = 256 << 10;
/// Output and files also wait while this much is unconfirmed. That is far more than ssh has in
/// flight.
const UNCONFIRMED_BYTES_MAX: usize = 16 << 20;
/// If the outbox collects frames in order to write several at once, it writes them after this time
/// at the latest.
const GATHERING_TIME: Duration = Duration::from_millis(8);
/// If the outbox collects frames in order to write several at once, it writes them early once they
/// have this size.
const GATHERED_BYTES_MAX: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    filled: Notify,
    eased: Notify,
    gathered: Notify,
    /// Notified when the pipe is replaced or removed.
    switched: Notify,
}

#[derive(Debug)]
struct State {
    /// `None` while there is no connection.
    pipe: Option<Arc<pipe::Sender>>,
    backlog: Backlog<u8>,
    /// How many more bytes of payload the other side accepts.
    credit_bytes: i64,
    /// Whether senders no longer wait for room, because the worker is ending.
    is_hurried: bool,
    gathers: bool,
}

impl Outbox {
    pub(crate) fn new(pipe: pipe::Sender, credit_bytes: i64) -> Self {
        let state = State {
            pipe: Some(Arc::new(pipe)),
            backlog: Backlog::new(),
            credit_bytes,
            is_hurried: false,
            gathers: false,
        };
        Self {
            state: Mutex::new(state),
            filled: Notify::new(),
            eased: Notify::new(),
            gathered: Notify::new(),
            switched: Notify::new(),
        }
    }

    pub(crate) fn send(&self, frame: &impl Serialize) {
        self.send_with(frame, &[]);
    }

    pub(crate) fn send_with(&self, frame: &impl Serialize, payload: &[u8]) {
        self.add(|state| {
            state.backlog.append(|bytes| super::encode(bytes, frame, payload));
            state.credit_bytes -= payload.len() as i64;
        });
    }

    /// Sends bytes that come before the first frame.
    pub(crate) fn send_raw(&self, bytes: &[u8]) {
        self.add(|state| state.backlog.append_preamble(bytes));
    }

    fn add(&self, add: impl FnOnce(&mut State)) {
        if let Some(mut state) = Some(self.lock()).filter(|state| !state.is_broken()) {
            add(&mut state);
            if !state.may_wait() {
                drop(state);
                self.gathered.notify_waiters();
            }
        }
        self.filled.notify_one();
    }

    /// From now on, keeps frames until the other side [confirms](Self::confirm) them.
    pub(crate) fn keep_until_confirmed(&self) {
        self.lock().backlog.keep_until_confirmed();
    }

    /// Notes that the other side has read the frames up to `position`.
    pub(crate) fn confirm(&self, position: u64) {
        self.lock().backlog.confirm(position);
        self.eased.notify_waiters();
    }

    /// Closes the pipe. Frames that are kept wait for [`attach`](Self::attach).
    pub(crate) fn detach(&self) {
        self.lock().pipe = None;
        self.switched.notify_waiters();
        self.eased.notify_waiters();
    }

    /// Continues on `pipe` with the frames from `position` on. Returns false if those frames are
    /// not kept.
    pub(crate) fn attach(&self, pipe: pipe::Sender, position: u64) -> bool {
        let mut state = self.lock();
        let is_kept = state.backlog.rewind(position);
        if is_kept {
            state.pipe = Some(Arc::new(pipe));
        }
        drop(state);
        self.switched.notify_waiters();
        self.filled.notify_one();
        is_kept
    }

    /// Another handle of the pipe, for another outbox.
    pub(crate) fn copy_of_pipe(&self) -> Option<pipe::Sender> {
        let descriptor = self.lock().pipe.as_ref()?.as_fd().try_clone_to_owned().ok()?;
        pipe::Sender::from_owned_fd_unchecked(descriptor).ok()
    }

    /// Closes the pipe for good, and drops all frames.
    pub(crate) fn close(&self) {
        self.lock().backlog = Backlog::new();
        self.detach();
    }

    /// Sets whether frames wait a moment so that several are written together, since each write
    /// wakes ssh and sshd. It applies from the next frame on.
    pub(crate) fn gather(&self, gathers: bool) {
        self.lock().gathers = gathers;
    }

    pub(crate) fn add_credit(&self, bytes: u64) {
        let mut state = self.lock();
        state.credit_bytes = state.credit_bytes.saturating_add_unsigned(bytes);
        drop(state);
        self.eased.notify_waiters();
    }

    /// Ends all waits for room, now and later.
    pub(crate) fn hurry(&self) {
        self.lock().is_hurried = true;
        self.eased.notify_waiters();
    }

    pub(crate) fn is_full(&self) -> bool {
        self.lock().is_full()
    }

    /// Whether the other side seems to have stopped reading: the outbox holds far more than senders
    /// would add after it is full.
    pub(crate) fn is_clogged(&self) -> bool {
        self.lock().backlog.len() > 1024 * UNWRITTEN_BYTES_MAX
    }

    /// Waits until another payload may be sent.
    pub(crate) async fn room(&self) {
        tokio::task::coop::consume_budget().await;
        self.until(|state| state.is_hurried || (!state.is_full() && state.credit_bytes > 0)).await;
    }

    /// Waits until all is written, or there is no connection.
    pub(crate) async fn flushed(&self) {
        self.until(|state| state.pipe.is_none() || state.backlog.unwritten().is_empty()).await;
    }

    async fn until(&self, is_done: impl Fn(&State) -> bool) {
        loop {
            let eased = self.eased.notified();
            if Some(self.lock()).is_some_and(|state| state.is_broken() || is_done(&state)) {
                return;
            }
            eased.await;
        }
    }

    /// Writes until the reader is gone for good.
    pub(crate) async fn write_all(&self) {
        loop {
            let switched = self.switched.notified();
            let is_written = self.write_now();
            if self.lock().is_broken() {
                return;
            }
            let pipe = self.lock().pipe.clone();
            tokio::select! {
                biased;
                () = switched => {}
                () = async {
                    match pipe {
                        Some(pipe) if !is_written => drop(pipe.writable().await),
                        _ => self.until_filled().await,
                    }
                } => {}
            }
        }
    }

    async fn until_filled(&self) {
        self.filled.notified().await;
        let gathered = self.gathered.notified();
        if self.lock().may_wait() {
            let _ = tokio::time::timeout(GATHERING_TIME, gathered).await;
        }
    }

    /// Writes as much as the pipe accepts without blocking, and returns whether everything is
    /// written.
    pub(crate) fn write_now(&self) -> bool {
        let mut guard = self.lock();
        let state = &mut *guard;
        while let Some(pipe) = state.pipe.as_ref().filter(|_| !state.backlog.unwritten().is_empty())
        {
            match pipe.try_write(state.backlog.unwritten()) {
                Ok(len) => state.backlog.mark_written(len),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => state.pipe = None,
            }
        }
        let is_written = state.backlog.unwritten().is_empty();
        drop(guard);
        self.eased.notify_waiters();
        is_written
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Whether no frame will ever be written again.
    fn is_broken(&self) -> bool {
        self.pipe.is_none() && !self.backlog.keeps_items()
    }

    fn may_wait(&self) -> bool {
        self.gathers && (1..GATHERED_BYTES_MAX).contains(&self.backlog.unwritten().len())
    }

    fn is_full(&self) -> bool {
        self.backlog.unwritten().len() >= UNWRITTEN_BYTES_MAX
            || self.backlog.len() >= UNCONFIRMED_BYTES_MAX
    }
}
