//! Whether a command should run, and which signal to send next.
//!
//! A signal may miss some processes of a command: they may have left its process group, and /proc,
//! where the others are found, may be unreadable (a shortage of descriptors) or change during the
//! scan. So the intended state and the confirmed state are separate. **A resumed command counts as
//! running only once a sample has found none of its processes stopped**; until then every sample
//! sends SIGCONT again. An incomplete sample changes nothing.
//!
//! A command may stop processes of its own. So a process that is still stopped after several
//! signals that certainly reached all processes is left alone.

use crate::signal::Signal;

/// After SIGCONT has reached all processes this many times, the command counts as running, even if
/// a process is still stopped.
const SENT_TO_ALL_MAX: u8 = 3;

/// The intended state of a command, and whether it is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunState {
    /// No signal was ever sent, or a sample has confirmed that the command runs again.
    Running,
    /// Paused or suspended.
    Paused,
    /// Allowed to run again, but not yet confirmed.
    Resuming { sent_to_all: u8 },
    /// Killed by SIGKILL. Final.
    Killed,
}

impl RunState {
    pub(super) fn is_paused(self) -> bool {
        self == Self::Paused
    }

    pub(super) fn is_killed(self) -> bool {
        self == Self::Killed
    }

    /// Whether a sample must check which processes are stopped.
    pub(super) fn is_resuming(self) -> bool {
        matches!(self, Self::Resuming { .. })
    }

    pub(super) fn pause(&mut self) {
        self.become_unless_killed(Self::Paused);
    }

    pub(super) fn resume(&mut self) {
        self.become_unless_killed(Self::Resuming { sent_to_all: 0 });
    }

    pub(super) fn kill(&mut self) {
        *self = Self::Killed;
    }

    /// Marks a resuming command as running if a measurement of all its processes has found none
    /// stopped.
    pub(super) fn observe(&mut self, has_stopped: bool) {
        if self.is_resuming() && !has_stopped {
            *self = Self::Running;
        }
    }

    /// The signal to send with this sample.
    pub(super) fn due(self) -> Option<Signal> {
        match self {
            Self::Running => None,
            Self::Paused => Some(Signal::STOP),
            Self::Resuming { .. } => Some(Signal::CONT),
            Self::Killed => Some(Signal::KILL),
        }
    }

    /// Records that the signal was sent, and whether it reached all processes. Once it has reached
    /// all of them `SENT_TO_ALL_MAX` times, a resuming command counts as running.
    pub(super) fn sent(&mut self, is_to_all: bool) {
        if let Self::Resuming { sent_to_all } = self
            && is_to_all
        {
            *sent_to_all += 1;
            if *sent_to_all == SENT_TO_ALL_MAX {
                *self = Self::Running;
            }
        }
    }

    fn become_unless_killed(&mut self, next: Self) {
        if !self.is_killed() {
            *self = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Events between two samples, and the second sample.
    #[derive(Debug, Clone, Copy)]
    struct Sample {
        /// Whether the processes could be read.
        is_read: bool,
        /// If so, whether there is memory for the command.
        is_within: bool,
        /// Which of its processes the signal reaches, and whether those are known to be all.
        reached: [bool; 3],
        is_to_all: bool,
    }

    /// Processes a sample as a driver does: observe, decide, send.
    fn sample(run_state: &mut RunState, stopped: &mut [bool; 3], sample: Sample) {
        if sample.is_read {
            run_state.observe(stopped.contains(&true));
            match sample.is_within {
                true if run_state.is_paused() => run_state.resume(),
                true => {}
                false => run_state.pause(),
            }
        }
        let Some(signal) = run_state.due() else { return };
        for (stopped, is_reached) in stopped.iter_mut().zip(sample.reached) {
            if is_reached || sample.is_to_all {
                *stopped = signal == Signal::STOP;
            }
        }
        run_state.sent(sample.is_to_all);
    }

    const GOOD: Sample =
        Sample { is_read: true, is_within: true, reached: [true; 3], is_to_all: true };

    fn any_sample() -> impl Strategy<Value = Sample> {
        let flag = any::<bool>();
        let flags = any::<[bool; 3]>();
        (flag, any::<bool>(), flags, any::<bool>()).prop_map(
            |(is_read, is_within, reached, is_to_all)| Sample {
                is_read,
                is_within,
                reached,
                is_to_all,
            },
        )
    }

    proptest! {
        // A command that counts as running but stays stopped would hang the run.
        #[test]
        fn running_means_no_process_is_stopped_and_two_good_samples_always_reach_it(
            samples in prop::collection::vec(any_sample(), 0..40)
        ) {
            let mut run_state = RunState::Running;
            let mut stopped = [false; 3];
            for each in samples {
                sample(&mut run_state, &mut stopped, each);
                prop_assert!(run_state != RunState::Running || stopped == [false; 3]);
            }
            for _ in 0..2 {
                sample(&mut run_state, &mut stopped, GOOD);
            }
            prop_assert_eq!((run_state, stopped), (RunState::Running, [false; 3]));
        }

        #[test]
        fn an_incomplete_sample_neither_pauses_nor_resumes(
            samples in prop::collection::vec(any_sample(), 0..40)
        ) {
            let mut run_state = RunState::Running;
            let mut stopped = [false; 3];
            for each in samples {
                let before = run_state;
                sample(&mut run_state, &mut stopped, each);
                prop_assert!(each.is_read || run_state.is_paused() == before.is_paused());
            }
        }
    }

    #[test]
    fn a_process_that_the_command_keeps_stopping_gets_sigcont_only_a_few_times() {
        let mut run_state = RunState::Paused;
        let mut signals = 0;
        for _ in 0..10 {
            let mut stopped = [true, false, false];
            sample(&mut run_state, &mut stopped, GOOD);
            signals += u8::from(!stopped[0]);
        }
        assert_eq!((run_state, signals), (RunState::Running, SENT_TO_ALL_MAX));
    }

    #[test]
    fn a_kill_is_final_and_is_repeated_at_each_sample() {
        let mut run_state = RunState::Paused;
        run_state.kill();
        run_state.resume();
        run_state.pause();
        run_state.observe(false);
        assert!(run_state.is_killed());
        assert_eq!(run_state.due(), Some(Signal::KILL));
    }
}
