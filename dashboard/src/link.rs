//! The connection to the live stream: when to open it, when it counts as lost, and when to try
//! again.

/// A connection that delivers no byte for this long counts as lost, even if the cause is that the
/// machine was asleep.
const SILENCE_MAX_MS: f64 = 5_000.0;
/// The shown values count as outdated if no frame has arrived for this long.
const FRESH_MS: f64 = 3_000.0;
const RETRY_MS: f64 = 1_000.0;
/// The longest pause between attempts to connect. It is short because a refused connection costs
/// next to nothing, and a user who starts a server wants to see it soon.
const RETRY_MAX_MS: f64 = 3_000.0;

#[derive(Debug, Default)]
pub(crate) struct Link {
    state: State,
    /// How many attempts in a row have failed.
    failures: u32,
    last_frame_ms: Option<f64>,
    /// Whether the page is hidden. A hidden page closes its connection, since a browser allows only
    /// six connections for all pages of a server.
    is_hidden: bool,
    /// Whether other windows have used up the browser's connections. The page then has no
    /// connection, even if it is visible.
    pub(crate) is_crowded_out: bool,
}

#[derive(Debug, Default, PartialEq)]
enum State {
    #[default]
    New,
    Open {
        since_ms: f64,
        last_byte_ms: f64,
    },
    Lost {
        retry_ms: f64,
    },
    /// No connection is wanted: the server has no stream, a token is needed first, or the run has
    /// ended.
    Closed,
}

/// What to do with the connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ConnectionAction {
    Open,
    Close,
}

impl Link {
    /// Decides whether to open or close the connection. It must be called at least once a second.
    pub(crate) fn tick(&mut self, now_ms: f64) -> Option<ConnectionAction> {
        let is_suspended = self.is_suspended();
        match self.state {
            State::Open { .. } if is_suspended => {
                self.state = State::New;
                Some(ConnectionAction::Close)
            }
            State::Open { last_byte_ms, .. } if now_ms - last_byte_ms > SILENCE_MAX_MS => {
                self.lose(now_ms);
                Some(ConnectionAction::Close)
            }
            State::New if !is_suspended => Some(self.open(now_ms)),
            State::Lost { retry_ms } if !is_suspended && now_ms >= retry_ms => {
                Some(self.open(now_ms))
            }
            _ => None,
        }
    }

    fn open(&mut self, now_ms: f64) -> ConnectionAction {
        self.state = State::Open { since_ms: now_ms, last_byte_ms: now_ms };
        ConnectionAction::Open
    }

    /// Notes that bytes have arrived. `has_frame` is true if they completed a frame.
    pub(crate) fn note_bytes(&mut self, now_ms: f64, has_frame: bool) {
        if let State::Open { last_byte_ms, .. } = &mut self.state {
            *last_byte_ms = now_ms;
        }
        if has_frame {
            (self.last_frame_ms, self.failures) = (Some(now_ms), 0);
        }
    }

    /// Notes that the connection has ended, or could not be opened.
    pub(crate) fn lose(&mut self, now_ms: f64) {
        let pause_ms = (RETRY_MS * f64::from(1 << self.failures.min(5))).min(RETRY_MAX_MS);
        // Vary the pause, so that pages that lost the same server do not all reconnect at the same
        // moment.
        let jitter = 0.75 + 0.5 * (now_ms / 997.0).fract();
        self.state = State::Lost { retry_ms: now_ms + pause_ms * jitter };
        self.failures += 1;
    }

    /// Stops trying to connect: the server has no stream, a token is needed first, or the run has
    /// ended.
    pub(crate) fn close(&mut self) {
        (self.state, self.failures) = (State::Closed, 0);
    }

    /// Forgets the current connection, so that the next `tick` may open a new one without a delay.
    pub(crate) fn reset(&mut self) {
        self.state = State::New;
    }

    /// Whether the page must not keep streams open, because it is hidden or other windows need the
    /// connections.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_hidden || self.is_crowded_out
    }

    pub(crate) fn set_visible(&mut self, is_visible: bool) {
        self.is_hidden = !is_visible;
    }

    /// Whether the page shows current values: a frame has arrived recently, and no connection has
    /// failed since.
    pub(crate) fn is_live(&self, now_ms: f64) -> bool {
        self.failures == 0 && self.last_frame_ms.is_some_and(|last| now_ms - last < FRESH_MS)
    }

    /// Whether frames should be arriving, but are not.
    pub(crate) fn is_lost(&self, now_ms: f64) -> bool {
        let is_due =
            matches!(self.state, State::Open { since_ms, .. } if now_ms - since_ms >= FRESH_MS);
        self.failures > 0 || (is_due && self.last_frame_ms.is_some() && !self.is_live(now_ms))
    }

    /// How long it is until the next attempt.
    pub(crate) fn retry_in_ms(&self, now_ms: f64) -> Option<f64> {
        match self.state {
            State::Lost { retry_ms } => Some((retry_ms - now_ms).max(0.0)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_connection_is_opened_anew_after_growing_pauses() {
        let mut link = Link::default();
        let mut opened = Vec::new();
        for second in 0..120 {
            let now_ms = f64::from(second) * 1000.0;
            if link.tick(now_ms) == Some(ConnectionAction::Open) {
                opened.push(second);
            }
        }
        let gaps: Vec<i32> = opened.windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!(gaps[0] < gaps[3] && gaps.iter().all(|gap| *gap <= 10), "{gaps:?}");
        assert!(link.is_lost(120_000.0));
    }

    #[test]
    fn values_are_outdated_after_three_seconds() {
        let mut link = Link::default();
        assert_eq!(link.tick(0.0), Some(ConnectionAction::Open));
        assert!(!link.is_lost(100.0) && !link.is_live(100.0));
        link.note_bytes(1_000.0, true);
        assert!(link.is_live(3_900.0) && link.is_lost(4_000.0));
    }

    #[test]
    fn a_hidden_page_has_no_connection_and_gets_it_back_at_once() {
        let mut link = Link::default();
        link.tick(0.0);
        link.note_bytes(500.0, true);
        link.set_visible(false);
        assert_eq!(link.tick(1_000.0), Some(ConnectionAction::Close));
        assert_eq!(link.tick(99_000.0), None);
        link.set_visible(true);
        assert_eq!(link.tick(99_500.0), Some(ConnectionAction::Open));
        assert!(!link.is_lost(99_500.0));
    }
}
