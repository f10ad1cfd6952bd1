//! "Pause updates": the page shows one moment, until the user goes elsewhere or changes something.

use super::{App, Effect, METRICS};

#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// The time at the server that the page shows.
    pub(super) shown_ms: u64,
    /// Whether the page waits for one more frame, and will then show the moment of that frame
    /// instead.
    wants_frame: bool,
}

impl App {
    pub(crate) fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    pub(super) fn wants_frames(&self) -> bool {
        self.pause.is_none_or(|pause| pause.wants_frame)
    }

    pub(super) fn switch_pause(&mut self) {
        match self.pause.take() {
            Some(_) => self.link.reset(),
            None => self.pause_at(self.server_now_ms()),
        }
    }

    /// Moves a paused page to the present as a whole, so that it does not mix old and new numbers.
    pub(super) fn catch_up(&mut self) {
        self.pause.iter_mut().for_each(|pause| pause.wants_frame = true);
    }

    /// Pauses the page again, after the frame that it was waiting for has arrived.
    pub(super) fn note_caught_up(&mut self) {
        if self.is_paused() {
            self.pause_at(self.server_now_ms());
            // Only this data needs to be expired here. All other data is requested again after any
            // new connection.
            self.data.cluster.expire();
            self.data.kinds.expire();
            self.data.longer.expire();
            self.data.run.expire();
        }
    }

    fn pause_at(&mut self, shown_ms: u64) {
        self.pause = Some(Pause { shown_ms, wants_frame: false });
        self.outbox.effects.push(Effect::Close { stream: METRICS });
        self.link.reset();
    }
}
