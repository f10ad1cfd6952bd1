//! Live subscriptions to the changes of a collector, for dashboards.
//!
//! One thread encodes one frame per tick for all subscribers. A slow subscriber gets a key frame in
//! place of the frames that it missed. See [`stream`](crate::stream) for the frames.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};

use crate::definition::Definition;
use crate::samples::Sample;
use crate::scan::{ColumnReader, Columns, Scan};
use crate::snapshot::Kind;
use crate::stream::{self, Encoder, FamilyInfo, Frame, Number, Subscription, Take};
use crate::wire::unix_ms;

/// The feed and its subscribers.
#[derive(Debug)]
pub(crate) struct Live {
    source: Mutex<Source>,
    subscribers: Mutex<Subscribers>,
}

#[derive(Debug)]
struct Source {
    columns: Columns<u32>,
    next: NextFrame,
    /// The key frame of the last tick, once a subscriber has needed it. It is cached because many
    /// subscribers arrive at once after a restart.
    key_frame: Option<Arc<[u8]>>,
}

/// The encoder, and the values that were collected for its next frame.
#[derive(Debug)]
struct NextFrame {
    encoder: Encoder,
    values: Vec<(u32, Number)>,
}

#[derive(Debug, Default)]
struct Subscribers {
    mailboxes: Vec<Weak<Mailbox>>,
    /// Whether there will be no more frames.
    has_ended: bool,
}

type Mailbox = Mutex<State>;

#[derive(Debug)]
struct State {
    subscription: Subscription<Arc<[u8]>>,
    /// Whether the encoder is up to date, so that this subscriber may take frames. The encoder is
    /// not updated while there are no subscribers.
    is_ready: bool,
    waker: Option<Waker>,
    is_over: bool,
}

/// Receives the frames of a collector's live stream; dropping it ends the subscription.
///
/// The first frame is a key frame.
#[derive(Debug)]
pub(crate) struct Subscriber {
    live: Arc<Live>,
    mailbox: Arc<Mailbox>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Live {
    pub(crate) fn new(epoch: u64, constant_labels: &[(String, String)]) -> Self {
        let next = NextFrame { encoder: Encoder::new(epoch), values: Vec::new() };
        let source = Source { columns: Columns::new(constant_labels), next, key_frame: None };
        Self { source: Mutex::new(source), subscribers: Mutex::default() }
    }

    /// Sends the changes to every subscriber.
    pub(crate) fn tick(&self, scan: &Scan) {
        let frame = locked(&self.source).tick(scan);
        let bytes: Arc<[u8]> = frame.bytes.into();
        self.for_each(|state| {
            state.subscription.offer(frame.kind, Arc::clone(&bytes));
            state.is_ready = true;
        });
    }

    /// How many subscribers there are. Without any, no frames are needed.
    pub(crate) fn subscriber_count(&self) -> usize {
        let subscribers = locked(&self.subscribers);
        subscribers.mailboxes.iter().filter(|subscriber| subscriber.strong_count() > 0).count()
    }

    /// Ends all subscriptions, including any that are made later.
    pub(crate) fn end(&self) {
        locked(&self.subscribers).has_ended = true;
        self.for_each(|state| state.is_over = true);
    }

    fn for_each(&self, mut change: impl FnMut(&mut State)) {
        let mailboxes: Vec<Arc<Mailbox>> = {
            let mut subscribers = locked(&self.subscribers);
            subscribers.mailboxes.retain(|subscriber| subscriber.strong_count() > 0);
            subscribers.mailboxes.iter().filter_map(Weak::upgrade).collect()
        };
        for mailbox in mailboxes {
            let waker = {
                let mut state = locked(&mailbox);
                change(&mut state);
                state.waker.take()
            };
            // Outside of the lock: a waker is user code.
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Adds a subscriber. The returned flag is true if the subscriber must wait for a tick, because
    /// the encoder has not been kept up to date.
    pub(crate) fn subscribe(self: &Arc<Self>) -> (Subscriber, bool) {
        let mut subscribers = locked(&self.subscribers);
        let others: Vec<_> = subscribers.mailboxes.iter().filter_map(Weak::upgrade).collect();
        let is_ready = others.iter().any(|other| locked(other).is_ready);
        let subscription = Subscription::new();
        let is_over = subscribers.has_ended;
        let state = State { subscription, is_ready, waker: None, is_over };
        let mailbox = Arc::new(Mutex::new(state));
        subscribers.mailboxes.push(Arc::downgrade(&mailbox));
        // Release the lock before `others` is dropped. Dropping the last reference to a mailbox
        // drops its waker, which is user code.
        drop(subscribers);
        (Subscriber { live: Arc::clone(self), mailbox }, !is_ready && !is_over)
    }
}

impl Source {
    fn tick(&mut self, scan: &Scan) -> Frame {
        self.key_frame = None;
        self.next.values.clear();
        self.columns.follow(scan, &mut self.next);
        self.next.encoder.tick(unix_ms(scan.time), &self.next.values)
    }

    fn key_frame(&mut self) -> Arc<[u8]> {
        let key_frame =
            self.key_frame.get_or_insert_with(|| self.next.encoder.key_frame().bytes.into());
        Arc::clone(key_frame)
    }
}

impl ColumnReader for NextFrame {
    type Column = u32;

    fn open(
        &mut self,
        family: &Definition,
        labels: &[(String, String)],
        Sample { part, number }: Sample,
    ) -> Option<u32> {
        let name = format!("{}{}", family.name, part.suffix());
        let mut text = String::new();
        let help = &family.help;
        let unit = family.unit.as_deref();
        let kind = match family.kind() {
            Kind::Counter => stream::Kind::Counter,
            Kind::Gauge => stream::Kind::Gauge,
            Kind::Histogram => stream::Kind::Histogram,
            Kind::Summary => stream::Kind::Summary,
        };
        let info = FamilyInfo { name: &name, help, unit, kind };
        let labels = labels.iter().map(|(name, value)| (&**name, &**value));
        self.encoder.add(info, labels.chain(part.label_text(&mut text)), number).ok()
    }

    fn retire(&mut self, column: u32) {
        self.encoder.retire(column);
    }

    fn write(&mut self, column: u32, number: Number) {
        self.values.push((column, number));
    }
}

impl State {
    fn take(&mut self) -> Take<Arc<[u8]>> {
        if self.is_ready { self.subscription.take() } else { Take::Nothing }
    }
}

impl Subscriber {
    /// Waits for the next frame; `None` once the sampler has stopped.
    ///
    /// Cancel-safe: a frame is taken only when it is returned.
    pub(crate) async fn next(&self) -> Option<Arc<[u8]>> {
        let take = poll_fn(|context| {
            let mut state = locked(&self.mailbox);
            match state.take() {
                Take::Nothing if state.is_over => Poll::Ready(Take::Nothing),
                Take::Nothing => {
                    state.waker = Some(context.waker().clone());
                    Poll::Pending
                }
                taken => Poll::Ready(taken),
            }
        });
        self.frame(take.await)
    }

    fn frame(&self, take: Take<Arc<[u8]>>) -> Option<Arc<[u8]>> {
        match take {
            Take::Nothing => None,
            Take::Frame(bytes) => Some(bytes),
            Take::KeyFrame => Some(locked(&self.live.source).key_frame()),
        }
    }
}
