//! The runner's loop: the work that no command triggers, and the notices for the user.
//!
//! The owner of a [`Runner`] polls [`Runner::drive`] beside its own events, and shows the notices
//! in its own way.

use std::time::Instant;

use tripod_machine::tuning;
use tripod_os::process::cgroup::CommandGroups;
use tripod_text::units::Size;

use super::Runner;
use crate::context::RunnerContext;
use crate::limits::Cap;
use crate::sharing::TURN_EVERY;

/// A message for the user.
#[derive(Debug)]
pub struct Notice {
    pub text: String,
    /// Whether an operator may have to act.
    pub is_warning: bool,
}

impl Notice {
    /// Writes the notice to the program's log.
    pub fn log(self) {
        let Self { text, is_warning } = self;
        if is_warning { tracing::warn!("{text}") } else { tracing::info!("{text}") }
    }
}

impl Runner {
    /// Starts the submitted commands that fit, and takes a turn in the ledger every 100 ms while
    /// there are commands.
    ///
    /// Returns after each turn, since the runner may then have room for more commands, and as soon
    /// as there are notices. Call it again at once. In a biased `select!`, put it before the
    /// branches that may always be ready. Cancel-safe.
    pub async fn drive(&mut self) -> Vec<Notice> {
        loop {
            let now = Instant::now();
            let is_due = !self.submitted.is_empty() && now >= self.turn_due;
            if is_due {
                self.take_turn(now);
            }
            let mut notices = Vec::new();
            if std::mem::take(&mut self.has_new_commands) || is_due {
                self.monitor().start_what_fits();
                self.mirror_reservations();
                notices.extend(self.shortage_notice());
            }
            notices.extend(self.take_notices());
            if is_due || !notices.is_empty() {
                return notices;
            }
            if self.submitted.is_empty() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep_until(self.turn_due.into()).await;
        }
    }

    fn take_turn(&mut self, now: Instant) {
        self.turn_due = now + TURN_EVERY;
        self.throttle.raise(now, self.limits.jobs.get());
        self.environment.groups.iter().for_each(CommandGroups::renew_limits);
        self.others_lack_memory =
            self.environment.sharing.take_turn(self.monitor(), self.limits.cap == Cap::Strict);
    }

    pub(super) fn mirror_reservations(&self) {
        let bytes_max =
            self.limits.budget_bytes - tuning::output_bytes_max(self.limits.budget_bytes);
        let bytes = self.monitor().reserved_bytes().min(bytes_max);
        self.reserved.shrink(self.reserved.bytes().saturating_sub(bytes));
        // Buffered output may hold this memory. The failure is ignored, because no command waits
        // for this reservation.
        let _ = self.reserved.try_grow(bytes - self.reserved.bytes());
    }

    /// Tells of a shortage of system memory, the first time that one delays a command.
    fn shortage_notice(&mut self) -> Option<Notice> {
        let shortage = self.monitor().shortage()?;
        let text = format!("system memory is low; no new commands start {shortage}");
        (!std::mem::replace(&mut self.has_told_shortage, true))
            .then_some(Notice { text, is_warning: true })
    }

    /// The notices that [`drive`](Self::drive) has not returned yet. Call it when a command has
    /// ended, since the run may be over before the next turn.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        let RunnerContext { sharing, messages, monitor, groups, .. } = &*self.environment;
        let left_bytes = groups.as_ref().map_or(0, CommandGroups::left_bytes);
        if left_bytes > self.limits.budget_bytes / 4 {
            messages.add("files", || {
                let left = Size(left_bytes);
                format!("ended commands have left {left} of files in a tmpfs, such as /dev/shm; that memory comes on top of the budget")
            });
        }
        let beyond = monitor.first_beyond_budget().filter(|_| {
            // Exceeding a budget that the user has not chosen is a normal part of the rule.
            self.limits.cap == Cap::Soft && !std::mem::replace(&mut self.has_told_excess, true)
        });
        let excess = beyond.map(|number| {
            let budget = Size(monitor.totals().budget_bytes);
            format!("the command for `{}` may use more than the memory budget of {budget}, so that it can finish", self.label(number))
        });
        let doubts = monitor.take_doubted().into_iter().map(|label| {
            format!("the kernel has killed an unknown process for memory, probably of another program; check the result for `{label}`")
        });
        let texts =
            excess.into_iter().chain(doubts).chain(sharing.take_messages()).chain(messages.take());
        texts.map(|text| Notice { text, is_warning: false }).collect()
    }
}
