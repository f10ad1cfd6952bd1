//! The frames that wait to be written.

use std::io::ErrorKind;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use tokio::net::unix::pipe;
use tokio::sync::Notify;

/// Output and files wait while this much is unwritten, so that a ping is never far from the front.
const UNWRITTEN_BYTES_MAX: usize = 256 << 10;
/// An outbox that gathers frames writes them after this time, or once they have this size.
const GATHERED_MAX: (Duration, usize) = (Duration::from_millis(8), 16 << 10);

#[derive(Debug)]
pub(crate) struct Outbox {
    pipe: pipe::Sender,
    state: Mutex<State>,
    filled: Notify,
    eased: Notify,
    gathered: Notify,
}

#[derive(Debug, Default)]
struct State {
    bytes: Vec<u8>,
    written: usize,
    /// How much more payload the other side takes.
    credit_bytes: i64,
    /// Whether nothing waits for room any more.
    is_hurried: bool,
    is_broken: bool,
    gathers: bool,
}

impl Outbox {
    pub(crate) fn new(pipe: pipe::Sender, credit_bytes: i64) -> Self {
        let state = Mutex::new(State { credit_bytes, ..State::default() });
        Self { pipe, state, filled: Notify::new(), eased: Notify::new(), gathered: Notify::new() }
    }

    pub(crate) fn send(&self, frame: &impl Serialize) {
        self.send_with(frame, &[]);
    }

    pub(crate) fn send_with(&self, frame: &impl Serialize, payload: &[u8]) {
        self.add(|state| {
            super::encode(&mut state.bytes, frame, payload);
            state.credit_bytes -= payload.len() as i64;
        });
    }

    /// Sends bytes that are no frame.
    pub(crate) fn send_raw(&self, bytes: &[u8]) {
        self.add(|state| state.bytes.extend_from_slice(bytes));
    }

    fn add(&self, add: impl FnOnce(&mut State)) {
        if let Some(mut state) = Some(self.lock()).filter(|state| !state.is_broken) {
            add(&mut state);
            if !state.may_wait() {
                drop(state);
                self.gathered.notify_waiters();
            }
        }
        self.filled.notify_one();
    }

    /// Lets frames wait a moment for others, since each write wakes ssh and sshd. It holds from the next frame on.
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

    /// Whether far more is unwritten than any sender adds to a full outbox.
    pub(crate) fn is_clogged(&self) -> bool {
        self.lock().bytes.len() > 1024 * UNWRITTEN_BYTES_MAX
    }

    /// Waits until another payload may be sent.
    pub(crate) async fn room(&self) {
        tokio::task::coop::consume_budget().await;
        self.until(|state| state.is_hurried || (!state.is_full() && state.credit_bytes > 0)).await;
    }

    /// Waits until all is written.
    pub(crate) async fn flushed(&self) {
        self.until(|state| state.bytes.is_empty()).await;
    }

    async fn until(&self, is_done: impl Fn(&State) -> bool) {
        loop {
            let eased = self.eased.notified();
            if Some(self.lock()).is_some_and(|state| state.is_broken || is_done(&state)) {
                return;
            }
            eased.await;
        }
    }

    /// Writes until the reader is gone.
    pub(crate) async fn write_all(&self) {
        while !self.lock().is_broken {
            if self.write_now() {
                self.filled.notified().await;
                let gathered = self.gathered.notified();
                if self.lock().may_wait() {
                    let _ = tokio::time::timeout(GATHERED_MAX.0, gathered).await;
                }
            } else {
                let _ = self.pipe.writable().await;
            }
        }
    }

    /// Writes what the pipe takes, and returns whether that was all.
    pub(crate) fn write_now(&self) -> bool {
        let mut state = self.lock();
        while state.written < state.bytes.len() {
            match self.pipe.try_write(&state.bytes[state.written..]) {
                Ok(len) => state.written += len,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => *state = State { is_broken: true, ..State::default() },
            }
        }
        if 2 * state.written >= state.bytes.len() {
            let written = std::mem::take(&mut state.written);
            state.bytes.drain(..written);
        }
        let is_done = state.bytes.is_empty() && !state.is_broken;
        drop(state);
        self.eased.notify_waiters();
        is_done
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn may_wait(&self) -> bool {
        self.gathers && (1..GATHERED_MAX.1).contains(&self.bytes.len())
    }

    fn is_full(&self) -> bool {
        self.bytes.len() - self.written >= UNWRITTEN_BYTES_MAX
    }
}
