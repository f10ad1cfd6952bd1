//! Whether the tasks of a new class really do what one of them was seen to do.
//!
//! [Handoffs](super::handoff), their results and native memory show only in figures of a whole
//! thread or process, so a task can get the blame for other work. Ends would correct that, but the
//! tasks of some classes never end. So each task that only waits in the same poll, counted from its
//! start, is a *witness* against it. This is a plain state machine without clock or lock.

use super::class::CROWD;
use super::handoff::Handoff;

#[derive(Debug, Default)]
pub(super) struct Witnesses {
    /// A bit for each poll in which a task has only waited. The last bit is for all later polls.
    waits: u64,
    /// The poll in which a task was last seen to grow or to hand off work.
    poll: u64,
    /// How many witnesses are still needed against that.
    missing: u64,
    /// Whether a task was seen to hand off work.
    hands_off: bool,
    /// The poll in which tasks were seen to spawn a tokio task, until it has a witness.
    spawning_poll: Option<u64>,
    /// The same for the result of a handoff that was not seen.
    result_poll: Option<u64>,
}

/// What a class was wrongly thought to need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refuted {
    /// Heap outside of its tasks.
    Outside,
    /// That, and native memory.
    All,
}

fn bit(poll: u64) -> u64 {
    1 << poll.min(u64::from(u64::BITS) - 1)
}

impl Witnesses {
    pub(super) fn hands_off(&self) -> bool {
        self.hands_off
    }

    pub(super) fn has_waited_in(&self, poll: u64) -> bool {
        self.waits & bit(poll) != 0
    }

    pub(super) fn note_handoff(&mut self, poll: u64, handoff: Handoff) {
        self.hands_off = true;
        self.note_growth(poll, true);
        match handoff {
            Handoff::Task if self.has_waited_in(poll) => {}
            Handoff::Task => self.spawning_poll = Some(poll),
            Handoff::Thread => self.spawning_poll = None,
        }
    }

    /// Whether memory that a thread has shown when it woke a task counts as that of a handoff. The
    /// thread may as well have allocated it for others, over a long time.
    pub(super) fn accepts_result(&mut self, poll: u64) -> bool {
        let is_accepted = !self.has_waited_in(poll);
        self.result_poll = is_accepted.then_some(poll).or(self.result_poll);
        is_accepted
    }

    /// Notes that a task has grown. While witnesses are missing, only growth that `is_typical`
    /// starts their count anew.
    pub(super) fn note_growth(&mut self, poll: u64, is_typical: bool) {
        if is_typical || self.missing == 0 {
            (self.poll, self.missing) = (poll, CROWD);
        }
    }

    /// Notes that a task has only waited. It takes one witness against a tokio task or a result,
    /// and a crowd against all else. The polls of a task that has been light are not counted, so it
    /// can only be a part of the crowd.
    pub(super) fn note_wait(&mut self, poll: Option<u64>) -> Option<Refuted> {
        self.waits |= poll.map_or(0, bit);
        let is_witness = self.missing > 0 && poll.is_none_or(|poll| poll == self.poll);
        self.missing -= u64::from(is_witness);
        let is_last = is_witness && self.missing == 0;
        self.hands_off &= !is_last;
        let [has_spawn, has_result] = [&mut self.spawning_poll, &mut self.result_poll]
            .map(|suspect| suspect.take_if(|it| Some(*it) == poll).is_some());
        (has_spawn || is_last).then_some(Refuted::All).or(has_result.then_some(Refuted::Outside))
    }
}
