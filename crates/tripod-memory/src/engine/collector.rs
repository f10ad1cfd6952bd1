//! The background collector: one thread for all managers of the process that use it.
//!
//! The thread starts with the first such manager and ends with the last. It sleeps until one of
//! them has work: for one tick while memory is committed, otherwise as `engine/housekeeping.rs`
//! decides, or until it is woken. Its steps are short, so other threads hardly wait for it. User
//! code also runs here: spillers, and destructors of pooled objects.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{io, process, thread};

use crate::engine::Engine;

/// The approximate duration of one step.
const STEP: Duration = Duration::from_micros(500);

/// The longest sleep while there is something to sample.
const SLEEP_MAX: Duration = Duration::from_secs(60);

static COLLECTOR: Collector = Collector {
    state: Mutex::new(State { engines: Vec::new(), running_in: None, is_woken: false }),
    woken: Condvar::new(),
};

/// Does the work of an engine that is due. Returns after how long to run again, or `None` to wait
/// for a wake-up.
type Job = fn(&Engine) -> Option<Duration>;

struct Collector {
    state: Mutex<State>,
    woken: Condvar,
}

struct State {
    engines: Vec<(Weak<Engine>, Job)>,
    /// The process in which the thread runs.
    running_in: Option<u32>,
    is_woken: bool,
}

/// Adds `engine` to the managers to be collected.
///
/// # Errors
/// If the system cannot create a thread.
pub(crate) fn enlist(engine: &Arc<Engine>) -> io::Result<()> {
    let mut state = COLLECTOR.lock_to_add();
    state.engines.push((Arc::downgrade(engine), collect));
    start(state)
}

/// Makes the background thread review the queue of `engine`, even if its memory is not collected in
/// the background.
pub(super) fn watch_queue(engine: &Weak<Engine>) {
    // Neither loom nor Miri tolerates a thread that outlives the test.
    if cfg!(any(loom, miri)) {
        return wake();
    }
    let mut state = COLLECTOR.lock_to_add();
    if !state.engines.iter().any(|(known, _)| known.ptr_eq(engine)) {
        state.engines.push((Weak::clone(engine), Engine::review_in_background));
    }
    // If the system cannot create the thread, the queue is reviewed only when the program calls
    // `collect`.
    let _ = start(state);
}

fn start(mut state: MutexGuard<'_, State>) -> io::Result<()> {
    state.is_woken = true;
    COLLECTOR.woken.notify_one();
    if state.running_in.is_none() {
        thread::Builder::new().name("tripod-memory".to_owned()).spawn(run)?;
        state.running_in = Some(process::id());
    }
    Ok(())
}

/// Wakes the collector thread, because an engine has new work or is gone. It may be called with an
/// engine's lock held: the collector takes no other lock while it holds its own.
pub(crate) fn wake() {
    let mut state = COLLECTOR.lock();
    if state.running_in.is_some() {
        state.is_woken = true;
        COLLECTOR.woken.notify_one();
    }
}

fn run() {
    while let Some(engines) = COLLECTOR.engines() {
        let open = engines.iter().filter(|(engine, _)| !engine.is_closed());
        let sleep = open.filter_map(|(engine, job)| job(engine)).min();
        drop(engines);
        COLLECTOR.sleep(sleep);
    }
}

fn collect(engine: &Engine) -> Option<Duration> {
    while !engine.collect(Instant::now(), STEP).is_finished {
        thread::yield_now();
    }
    engine.rest(Instant::now(), SLEEP_MAX)
}

impl Collector {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A forked child inherits the state, but not the thread. It forgets its parent's engines,
    /// whose locks may be held.
    fn lock_to_add(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        if state.running_in.take_if(|it| *it != process::id()).is_some() {
            state.engines.clear();
        }
        state
    }

    /// The live engines; `None` ends the thread, because there are none.
    fn engines(&self) -> Option<Vec<(Arc<Engine>, Job)>> {
        let mut state = self.lock();
        state.engines.retain(|(engine, _)| engine.strong_count() > 0);
        let engines: Vec<_> = state
            .engines
            .iter()
            .filter_map(|(engine, job)| Some((engine.upgrade()?, *job)))
            .collect();
        state.running_in.take_if(|_| engines.is_empty());
        state.running_in.map(|_| engines)
    }

    fn sleep(&self, time: Option<Duration>) {
        let state = self.lock();
        let awake = |state: &mut State| !state.is_woken;
        let mut state = match time {
            Some(time) => {
                let woken = self.woken.wait_timeout_while(state, time, awake);
                woken.unwrap_or_else(PoisonError::into_inner).0
            }
            None => self.woken.wait_while(state, awake).unwrap_or_else(PoisonError::into_inner),
        };
        state.is_woken = false;
    }
}
