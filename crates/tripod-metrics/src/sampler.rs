//! The thread that samples a collector.
//!
//! Each tick, it maintains the collector, reads its numbers and passes them on: to the history and
//! the live stream. This thread
//! is the only part that waits; everything that it calls receives the time as an argument.

use std::cell::LazyCell;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

#[cfg(feature = "history")]
use tripod_history::Store;

use crate::collector::MetricsCollector;
#[cfg(feature = "history")]
use crate::history::Recorder;
#[cfg(feature = "http")]
use crate::live::{Live, Subscriber};
#[cfg(feature = "history")]
use crate::sync::{Mutex, lock};

/// Builds a [`Sampler`].
#[derive(Debug)]
#[must_use = "a sampler does nothing until it is started"]
pub struct SamplerBuilder {
    collector: MetricsCollector,
    interval: Duration,
    #[cfg(feature = "history")]
    history: Option<Arc<Store>>,
}

/// A thread that samples a collector at a fixed interval, until it is dropped.
///
/// Each sample goes to the history, if there is one, and to the clients of the live stream.
/// Dropping it adds a last sample to the history. Created by [`MetricsCollector::sampler`].
#[derive(Debug)]
pub struct Sampler {
    #[cfg(feature = "http")]
    followers: Arc<TickConsumers>,
    /// A message on this channel asks the thread to make a frame at once. Dropping the sender ends
    /// the thread.
    orders: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// The consumers of each tick's numbers: the live stream and the history.
#[derive(Debug)]
struct TickConsumers {
    collector: MetricsCollector,
    #[cfg(feature = "http")]
    live: Arc<Live>,
    #[cfg(feature = "history")]
    recorder: Option<Mutex<Recorder>>,
}

impl SamplerBuilder {
    pub(crate) fn new(collector: MetricsCollector) -> Self {
        Self {
            collector,
            interval: Duration::from_secs(1),
            #[cfg(feature = "history")]
            history: None,
        }
    }

    /// Records all samples in `store`, where [`MetricsCollector::query`] can read them; default: no
    /// history.
    ///
    /// The thread also maintains the store, and flushes it when it ends.
    #[cfg(feature = "history")]
    pub fn history(mut self, store: Arc<Store>) -> Self {
        self.history = Some(store);
        self
    }

    /// Sets the sampling interval; default: 1 s.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = interval;
        self
    }

    /// Takes the first sample and starts the thread.
    ///
    /// # Errors
    /// If the thread cannot be created.
    ///
    /// # Panics
    /// If an observer panics. A later panic ends the thread.
    pub fn start(self) -> io::Result<Sampler> {
        let interval = self.interval;
        let followers = Arc::new(TickConsumers::new(self));
        followers.tick();
        let (orders, ordered) = channel();
        let told = Arc::clone(&followers);
        let run = move || {
            // Also runs if an observer panics, so that no subscriber waits for a tick that never
            // comes.
            let _ending = EndOnDrop(Arc::clone(&told));
            let mut due = Instant::now() + interval;
            let mut wait = interval;
            loop {
                let order = ordered.recv_timeout(wait);
                // One frame serves all waiting subscribers, so further requests are discarded.
                while ordered.try_recv().is_ok() {}
                match order {
                    Ok(()) if Instant::now() < due => {
                        told.send_frame();
                        wait = due.saturating_duration_since(Instant::now());
                    }
                    Ok(()) | Err(RecvTimeoutError::Timeout) => {
                        told.tick();
                        (due, wait) = next_due(due, Instant::now(), interval);
                    }
                    Err(RecvTimeoutError::Disconnected) => break told.record_last(),
                }
            }
        };
        let thread = std::thread::Builder::new().name("metrics-sampler".to_owned()).spawn(run)?;
        Ok(Sampler {
            #[cfg(feature = "http")]
            followers,
            orders: Some(orders),
            thread: Some(thread),
        })
    }
}

/// When the next tick is due, and how long that is from `now`. Missed ticks are skipped, and later
/// ones keep the schedule of the first.
fn next_due(due: Instant, now: Instant, interval: Duration) -> (Instant, Duration) {
    let late = now.saturating_duration_since(due);
    let missed = late.as_nanos() / interval.as_nanos().max(1);
    let next = due + interval * (u32::try_from(missed).unwrap_or(u32::MAX).saturating_add(1));
    (next, next.saturating_duration_since(now))
}

#[cfg(feature = "http")]
impl Sampler {
    /// Subscribes to changes, in binary frames; see [`stream`](crate::stream).
    pub(crate) fn subscribe(&self) -> Subscriber {
        let (subscriber, needs_frame) = self.followers.live.subscribe();
        if needs_frame && let Some(orders) = &self.orders {
            // If the thread has ended, the subscription is over, too.
            let _ = orders.send(());
        }
        subscriber
    }

    /// The number of current subscribers.
    #[must_use]
    pub fn subscriber_count(&self) -> usize {
        self.followers.live.subscriber_count()
    }
}

impl TickConsumers {
    fn new(builder: SamplerBuilder) -> Self {
        let collector = builder.collector;
        #[cfg(feature = "history")]
        let recorder = builder.history.map(|store| {
            collector.attach_history(Arc::clone(&store));
            Mutex::new(Recorder::new(&collector, store))
        });
        Self {
            #[cfg(feature = "http")]
            live: Arc::new(Live::new(collector.shared().now_ms(), collector.constant_labels())),
            collector,
            #[cfg(feature = "history")]
            recorder,
        }
    }

    fn tick(&self) {
        self.collector.maintain();
        let scan = LazyCell::new(|| self.collector.scan());
        #[cfg(feature = "history")]
        if let Some(recorder) = &self.recorder {
            lock(recorder).tick(&scan);
        }
        #[cfg(feature = "http")]
        if self.live.subscriber_count() > 0 {
            self.live.tick(&scan);
        }
    }

    fn send_frame(&self) {
        #[cfg(feature = "http")]
        self.live.tick(&self.collector.scan());
    }

    /// Ends all series in the history, if there is one, and ends the subscriptions of the live
    /// stream.
    fn end(&self) {
        #[cfg(feature = "history")]
        if let Some(recorder) = &self.recorder {
            let now = self.collector.now();
            lock(recorder).end(now);
        }
        #[cfg(feature = "http")]
        self.live.end();
    }

    /// Adds what has happened since the last tick to the history.
    fn record_last(&self) {
        #[cfg(feature = "history")]
        if let Some(recorder) = &self.recorder {
            lock(recorder).last_tick(&self.collector.scan());
        }
    }
}

struct EndOnDrop(Arc<TickConsumers>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        drop(self.orders.take());
        if let Some(thread) = self.thread.take() {
            let _panicked = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_stay_on_their_grid_and_missed_ones_are_left_out() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let after = |ms| start + Duration::from_millis(ms);
        for (now_ms, next_ms) in [(0, 1000), (300, 1000), (1000, 2000), (4200, 5000)] {
            let (due, wait) = next_due(start, after(now_ms), second);
            assert_eq!(due, after(next_ms), "{now_ms}");
            assert_eq!(wait, Duration::from_millis(next_ms - now_ms), "{now_ms}");
        }
    }
}
