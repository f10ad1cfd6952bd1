//! A thread that takes readings which can be slow, so that the thread that asks for them is never
//! held up.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A reading serves further questions for this long, which is about the time of one sample of all
/// commands.
const FRESH_FOR: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub(super) struct CapacityReader<T> {
    state: Mutex<State<T>>,
    changed: Condvar,
}

#[derive(Debug)]
struct State<T> {
    is_reading: bool,
    latest: Option<(Instant, T)>,
}

impl<T: Copy + Send + 'static> CapacityReader<T> {
    /// Starts the thread, which lasts as long as the process.
    pub(super) fn start(mut read: impl FnMut() -> T + Send + 'static) -> io::Result<Arc<Self>> {
        let state = Mutex::new(State { is_reading: false, latest: None });
        let reader = Arc::new(Self { state, changed: Condvar::new() });
        let own = Arc::clone(&reader);
        std::thread::Builder::new().name("meminfo".to_owned()).spawn(move || {
            loop {
                drop(own.changed.wait_while(own.lock(), |state| !state.is_reading));
                let reading = read();
                *own.lock() = State { is_reading: false, latest: Some((Instant::now(), reading)) };
                own.changed.notify_all();
            }
        })?;
        Ok(reader)
    }

    /// A reading of this moment; `None` if it takes longer than `patience`. While that slow reading
    /// goes on, further questions get `None` at once.
    pub(super) fn ask(&self, patience: Duration) -> Option<T> {
        let mut state = self.lock();
        if state.is_reading {
            return None;
        }
        if state.latest.is_none_or(|(taken, _)| taken.elapsed() > FRESH_FOR) {
            *state = State { is_reading: true, latest: None };
            self.changed.notify_all();
            let waited = self.changed.wait_timeout_while(state, patience, |state| state.is_reading);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        state.latest.map(|(_, reading)| reading)
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tripod_testing::{DEADLINE, until};

    use super::*;

    #[test]
    fn a_slow_reading_holds_up_no_question_and_gives_no_old_answer() {
        let (answers, readings) = mpsc::channel();
        let reader = CapacityReader::start(move || readings.recv().unwrap_or(3)).unwrap();
        answers.send(1).unwrap();
        assert_eq!(reader.ask(DEADLINE), Some(1));
        until(|| reader.ask(Duration::ZERO).is_none().then_some(()));
        assert_eq!(reader.ask(Duration::MAX), None, "the second reading has not ended");
        drop(answers);
        assert_eq!(until(|| reader.ask(DEADLINE)), 3);
    }
}
