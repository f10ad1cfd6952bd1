//! Distinguishes signals to the whole process group from signals to the proxy alone. The command
//! has received the first kind itself, so only the second kind has to be passed on.
//!
//! The watcher is in the same process group, so a signal that it also receives was probably sent to
//! the group. But `kill $(pidof ...)` reaches the proxy and the watcher without the command. So
//! SIGHUP and SIGTERM are never dropped: they are passed on late, when the command has had time to
//! clean up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tripod_os::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH};

/// How long a command is left alone after a signal, so that it can clean up and end. Meanwhile it
/// is not paused, and a SIGHUP or SIGTERM that it has probably received already is not passed on.
pub(super) const SIGNAL_GRACE: Duration = Duration::from_secs(10);
const TERMINAL_SIGNALS: [i32; 6] = [SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH];
/// The signals with which supervisors end a job. They must not be passed on at once, because a
/// second delivery ends a shell in the middle of its trap.
const SUPERVISOR_SIGNALS: [i32; 2] = [SIGHUP, SIGTERM];
/// A signal counts as sent to the whole process group if the proxy reports it within this time
/// after the watcher has received it.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct GroupSignals {
    /// When the watcher last received each signal.
    witnessed: BTreeMap<i32, Instant>,
    /// For each signal that was held back, when to pass it on after all.
    withheld: BTreeMap<i32, Instant>,
}

impl GroupSignals {
    pub(super) fn witness(&mut self, now: Instant, signal: i32) {
        if TERMINAL_SIGNALS.contains(&signal) || SUPERVISOR_SIGNALS.contains(&signal) {
            self.witnessed.insert(signal, now);
        }
    }

    /// Whether the whole group may be about to get `signal`, which only the proxy has received so
    /// far. `timeout` signals its child before the group, and `pkill` signals one process after the
    /// other.
    pub(super) fn may_follow(&self, signal: i32) -> bool {
        (SUPERVISOR_SIGNALS.contains(&signal) || signal == SIGINT)
            && !self.witnessed.contains_key(&signal)
    }

    /// Whether a signal that the proxy reports was sent to the whole group. `timeout` sends SIGTERM
    /// twice, to its child and to the group, and the proxy may report both.
    pub(super) fn was_to_group(&mut self, now: Instant, signal: i32) -> bool {
        self.witnessed.retain(|_, time| now < *time + REPORTED_WITHIN);
        if TERMINAL_SIGNALS.contains(&signal) {
            self.witnessed.remove(&signal).is_some()
        } else {
            self.witnessed.contains_key(&signal)
        }
    }

    /// Holds back a signal that the command has probably received itself. SIGHUP and SIGTERM are
    /// passed on after `SIGNAL_GRACE` all the same; other signals are dropped.
    pub(super) fn withhold(&mut self, now: Instant, signal: i32) {
        if SUPERVISOR_SIGNALS.contains(&signal) {
            self.withheld.entry(signal).or_insert(now + SIGNAL_GRACE);
        }
    }

    pub(super) fn take_due(&mut self, now: Instant) -> impl Iterator<Item = i32> {
        self.withheld.extract_if(.., move |_, due| now >= *due).map(|(signal, _)| signal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_end_is_passed_on_late_and_once_and_a_key_never() {
        let mut signals = GroupSignals::default();
        let now = Instant::now();
        for (signal, is_second_too) in [(SIGTERM, true), (SIGINT, false)] {
            assert!(!signals.was_to_group(now, signal));
            signals.witness(now, signal);
            assert_eq!([(); 2].map(|()| signals.was_to_group(now, signal)), [true, is_second_too]);
            signals.withhold(now, signal);
        }
        assert!(!signals.was_to_group(now + REPORTED_WITHIN, SIGTERM));
        let due =
            [0, 1, 2].map(|times| Vec::from_iter(signals.take_due(now + times * SIGNAL_GRACE)));
        assert_eq!(due, [vec![], vec![SIGTERM], vec![]]);
    }
}
