//! Writes the log and messages to standard error, directly or without waiting for the reader.
//!
//! Once [started](start), a thread writes the lines. If the reader falls behind by a mebibyte,
//! further lines are dropped and counted.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const WAITING_BYTES_MAX: usize = 1 << 20;

/// How long an exiting process waits for its remaining lines to be written. Lines that are still
/// unwritten then are lost.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the thread calls its `tick` while there is nothing to write.
const TICK_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Outbox {
    has_thread: bool,
    lines: VecDeque<Vec<u8>>,
    /// The total size of `lines` and of the line that is being written.
    bytes: usize,
    dropped: u64,
}

static OUTBOX: Mutex<Outbox> =
    Mutex::new(Outbox { has_thread: false, lines: VecDeque::new(), bytes: 0, dropped: 0 });
static CHANGED: Condvar = Condvar::new();

fn lock() -> MutexGuard<'static, Outbox> {
    OUTBOX.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Standard error. Each write is one whole line, and never fails.
#[derive(Debug)]
pub(super) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut outbox = lock();
        if !outbox.has_thread {
            drop(outbox);
            let _ = io::stderr().write_all(line);
        } else if outbox.bytes > WAITING_BYTES_MAX {
            outbox.dropped += 1;
        } else {
            outbox.bytes += line.len();
            outbox.lines.push_back(line.to_vec());
            CHANGED.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the writing thread, which also calls `tick` now and then. If the system refuses to create
/// the thread, lines are written directly.
pub(super) fn start(tick: fn()) {
    let thread = std::thread::Builder::new().name("log".to_owned());
    lock().has_thread = thread.spawn(move || write_lines(tick)).is_ok();
}

fn write_lines(tick: fn()) {
    loop {
        let waited = CHANGED.wait_timeout_while(lock(), TICK_EVERY, |it| it.lines.is_empty());
        let line = waited.unwrap_or_else(PoisonError::into_inner).0.lines.pop_front();
        let line = line.unwrap_or_default();
        let _ = io::stderr().write_all(&line);
        let mut outbox = lock();
        outbox.bytes -= line.len();
        let dropped = if outbox.bytes == 0 { std::mem::take(&mut outbox.dropped) } else { 0 };
        drop(outbox);
        CHANGED.notify_all();
        if dropped > 0 {
            tracing::warn!(dropped, "lines of this log were dropped, since nobody read it");
        }
        tick();
    }
}

/// Waits until all lines are written, for at most `FLUSH_TIMEOUT`.
pub(super) fn flush() {
    drop(CHANGED.wait_timeout_while(lock(), FLUSH_TIMEOUT, |outbox| outbox.bytes > 0));
}
