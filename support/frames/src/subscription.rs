//! The queue of one subscriber: it holds at most two frames, however slow the subscriber is.

use std::collections::VecDeque;

use super::FrameKind;

/// The maximum number of queued frames per subscriber.
pub const QUEUED_FRAMES_MAX: usize = 2;

/// What happened to an offered frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Offered {
    /// It was queued.
    Queued,
    /// The frame was dropped. The subscriber will get a key frame instead, which includes the
    /// frame's changes.
    Skipped,
}

/// What to send to a subscriber that is ready for more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Take<B> {
    /// There is nothing to send until the next tick.
    Nothing,
    /// Send this frame.
    Frame(B),
    /// A key frame, to be created now with [`Encoder::key_frame`](super::Encoder::key_frame).
    ///
    /// Ticks may be offered before it is created: the decoder skips delta frames that its state
    /// already includes.
    KeyFrame,
}

/// The frames of one subscriber; `B` is a shared buffer, such as `Arc<[u8]>`.
///
/// The first frame is a key frame. The ticking thread offers every frame to every subscription, and
/// the sending thread takes frames when the subscriber is ready. If a third frame would have to be
/// queued, all are replaced by a key frame, which is created only when it can be sent. So a slow
/// subscriber needs no extra memory: it sees fewer ticks, but each state that it sees is correct.
///
/// # Examples
/// ```
/// # use tripod_frames::{FrameKind, Offered, Subscription, Take};
/// let mut subscription = Subscription::new();
/// assert_eq!(subscription.take(), Take::KeyFrame);
/// for frame in ["second", "third"] {
///     assert_eq!(subscription.offer(FrameKind::Delta, frame), Offered::Queued);
/// }
/// assert_eq!(subscription.take(), Take::Frame("second"));
/// subscription.offer(FrameKind::Delta, "fourth");
/// assert_eq!(subscription.offer(FrameKind::Delta, "fifth"), Offered::Skipped);
/// assert_eq!(subscription.take(), Take::KeyFrame);
/// assert_eq!(subscription.take(), Take::Nothing);
/// ```
#[derive(Debug, Clone)]
pub struct Subscription<B> {
    waiting: VecDeque<B>,
    key_frame_due: bool,
    skipped_count: u64,
}

impl<B> Subscription<B> {
    /// Creates a subscription that starts with a key frame.
    #[must_use]
    pub fn new() -> Self {
        Self {
            waiting: VecDeque::with_capacity(QUEUED_FRAMES_MAX),
            key_frame_due: true,
            skipped_count: 0,
        }
    }

    /// Queues a frame, or replaces the queued frames by a key frame.
    ///
    /// An offered key frame replaces all queued frames.
    pub fn offer(&mut self, kind: FrameKind, frame: B) -> Offered {
        if kind == FrameKind::Key {
            self.skipped_count += self.waiting.len() as u64;
            self.waiting.clear();
            self.key_frame_due = false;
        } else if self.key_frame_due || self.waiting.len() == QUEUED_FRAMES_MAX {
            self.skipped_count += self.waiting.len() as u64 + 1;
            self.waiting.clear();
            self.key_frame_due = true;
            return Offered::Skipped;
        }
        self.waiting.push_back(frame);
        Offered::Queued
    }

    /// Takes the next frame to send.
    pub fn take(&mut self) -> Take<B> {
        if std::mem::take(&mut self.key_frame_due) {
            return Take::KeyFrame;
        }
        self.waiting.pop_front().map_or(Take::Nothing, Take::Frame)
    }

    /// Makes the next frame a key frame, for a subscriber that has lost a frame.
    pub fn restart(&mut self) {
        self.skipped_count += self.waiting.len() as u64;
        self.waiting.clear();
        self.key_frame_due = true;
    }

    /// The number of queued frames, at most [`QUEUED_FRAMES_MAX`].
    #[must_use]
    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// The number of frames not sent to the subscriber since it subscribed.
    #[must_use]
    pub fn skipped_count(&self) -> u64 {
        self.skipped_count
    }
}

impl<B> Default for Subscription<B> {
    fn default() -> Self {
        Self::new()
    }
}
