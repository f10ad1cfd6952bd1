//! Estimates the memory that a command will need. The estimate combines the knowledge from before
//! its start with measurements of the command and of other running commands of its kind.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::UsageHistory;
use crate::tuning;

/// The memory that a command will need.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Estimate {
    /// The command's likely peak.
    pub expected_bytes: u64,
    /// The most memory that the command may plausibly need.
    pub claim_bytes: u64,
}

/// The knowledge about a command's memory before the command is measured.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Prior {
    #[default]
    Unknown,
    /// The size is fixed: the user has given it, or Tripod has reserved exactly this much, as for a
    /// process of `tripod work`. The sizes of other commands do not change it.
    Given(u64),
    /// The very same command has run before, to its end or until it was killed for memory.
    Repeated(Estimate),
    /// Other commands of the same kind have ended.
    Similar(Estimate),
}

/// The memory budgets within which a command runs. Guesses are fractions of these budgets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budgets {
    /// The budget of the run. `is_strict` says whether a command is killed for exceeding it.
    pub(crate) budget_bytes: u64,
    pub(crate) is_strict: bool,
    /// The smallest of the budgets that apply: the run's, or the machine's if that is less.
    pub(crate) tightest_bytes: u64,
}

/// A summary of the running commands of one kind. Small commands end first, so the ended commands
/// alone would give too low an estimate.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct RunningPeers {
    /// The longest time that a command of unknown size has run.
    watched: Duration,
    /// The sum of the amounts by which the commands are projected to exceed their expected sizes,
    /// each weighted by its run time.
    excess_byte_seconds: f64,
    seconds: f64,
    /// The largest amount by which any of the commands has exceeded its expected size.
    excess_bytes_max: u64,
    /// Whether one of the commands reads its input piece by piece.
    read_in_pieces: bool,
}

impl Estimate {
    pub fn exactly(bytes: u64) -> Self {
        Self { expected_bytes: bytes, claim_bytes: bytes }
    }

    /// Returns `peak_bytes` if it is within the claim. Otherwise returns the larger size that the
    /// command may go on to reach.
    pub(crate) fn extrapolate(self, peak_bytes: u64) -> u64 {
        let surprise_bytes = peak_bytes.saturating_sub(self.claim_bytes);
        peak_bytes + surprise_bytes * (tuning::SURPRISE_FACTOR - 1)
    }

    /// The size for which a command seems to be heading.
    fn projected_bytes(self, history: &UsageHistory) -> u64 {
        if history.has_settled() {
            history.peak_bytes
        } else {
            self.extrapolate(history.peak_bytes)
        }
    }
}

impl RunningPeers {
    pub(crate) fn add(&mut self, prior: Prior, history: &UsageHistory) {
        let known = prior.known().unwrap_or_default();
        let excess = |bytes: u64| bytes.saturating_sub(known.expected_bytes);
        let seconds = history.last.ran.as_secs_f64();
        self.excess_byte_seconds += excess(known.projected_bytes(history)) as f64 * seconds;
        self.seconds += seconds;
        self.read_in_pieces |= history.last.reads_in_pieces;
        self.excess_bytes_max = self.excess_bytes_max.max(excess(history.peak_bytes));
        if prior == Prior::Unknown {
            self.watched = self.watched.max(history.last.ran);
        }
    }

    fn mean_excess_bytes(&self) -> u64 {
        if self.seconds > 0.0 { (self.excess_byte_seconds / self.seconds) as u64 } else { 0 }
    }

    /// The guessed memory need of a command of unknown size. The guess shrinks the longer such
    /// commands have run, because by then they show their real sizes.
    fn guess_bytes(&self, budget_bytes: u64, load_bytes: u64) -> u64 {
        let half_lives = self.watched.div_duration_f64(tuning::GUESS_HALF_LIFE);
        let first_bytes =
            tuning::first_guess_bytes(budget_bytes).max(load_bytes * tuning::SURPRISE_FACTOR);
        (first_bytes as f64 / half_lives.exp2()) as u64
    }

    /// How much a command of unknown size may yet take in one step, by loading its input with a
    /// single `read`. No pause can stop that step, so the command is treated as if it had taken it
    /// already.
    fn load_bytes(&self, input_bytes: u64, history: &UsageHistory, budget_bytes: u64) -> u64 {
        let could_fit = input_bytes < tuning::loadable_bytes_max(budget_bytes);
        let is_ahead = input_bytes > history.peak_bytes.max(tuning::NEGLIGIBLE_BYTES);
        let is_ruled_out = self.read_in_pieces || self.watched > tuning::IDLE_AFTER;
        if could_fit && is_ahead && !is_ruled_out { input_bytes } else { 0 }
    }
}

impl Prior {
    pub fn known(self) -> Option<Estimate> {
        match self {
            Self::Unknown => None,
            Self::Given(bytes) => Some(Estimate::exactly(bytes)),
            Self::Repeated(estimate) | Self::Similar(estimate) => Some(estimate),
        }
    }

    /// Raises this estimate for a command that was killed for memory `kills` times, most recently
    /// at a size of `peak_bytes`. After repeated kills, the command gets the whole budget.
    pub fn after_kills(self, kills: u32, peak_bytes: u64) -> Self {
        let claim_bytes = self.known().unwrap_or_default().claim_bytes;
        match claim_bytes.max(peak_bytes * tuning::RERUN_FACTOR) {
            _ if kills >= tuning::KILLS_BEFORE_RUNNING_ALONE => {
                Self::Repeated(Estimate::exactly(u64::MAX))
            }
            bytes if kills > 0 && bytes > 0 => Self::Repeated(Estimate::exactly(bytes)),
            _ => self,
        }
    }

    /// Raises this estimate for a killed command to the claim of `newer`, the latest estimate for
    /// its kind, if that claim is larger. A claim is the size up to which a command may grow.
    pub(crate) fn raised_to(self, newer: Self) -> Self {
        let [own, newer] = [self, newer].map(|it| it.known().unwrap_or_default().claim_bytes);
        if newer > own { Self::Repeated(Estimate::exactly(newer)) } else { self }
    }

    /// The estimate for a command with this `history`, at most the budget of its run.
    pub(crate) fn estimate(
        self,
        input_bytes: u64,
        history: &UsageHistory,
        peers: &RunningPeers,
        space: Budgets,
    ) -> Estimate {
        let Budgets { budget_bytes, tightest_bytes, is_strict } = space;
        let known = self.known().unwrap_or_default();
        let known_bytes = known.expected_bytes.min(budget_bytes);
        let peers = if matches!(self, Self::Given(_)) { &RunningPeers::default() } else { peers };
        let has_settled = history.has_settled();

        // Measured sizes count in full.
        let mut measured_bytes = known_bytes.max(history.peak_bytes);
        let record_bytes =
            known.claim_bytes.max(known_bytes + peers.excess_bytes_max).min(budget_bytes);

        // Guesses count only up to a part of the budget.
        let mut likely_bytes = known.projected_bytes(history);
        if !has_settled {
            likely_bytes = likely_bytes.max(known_bytes + peers.mean_excess_bytes());
        }
        let mut possible_bytes = known.extrapolate(history.peak_bytes);
        match self {
            Self::Unknown => {
                let load_bytes = peers.load_bytes(input_bytes, history, tightest_bytes);
                measured_bytes = measured_bytes.max(load_bytes);
                likely_bytes = likely_bytes.max(peers.guess_bytes(tightest_bytes, load_bytes));
            }
            Self::Similar(_) if !has_settled => {
                possible_bytes = possible_bytes.max(tuning::with_room_for_noise(record_bytes));
            }
            _ => {}
        }
        let guess_bytes_max =
            tuning::guessed_claim_bytes_max(tightest_bytes, is_strict, history.has_reached_size());
        let expected_bytes =
            likely_bytes.min(guess_bytes_max).max(measured_bytes).min(budget_bytes);
        let claim_bytes = possible_bytes.min(guess_bytes_max).max(record_bytes).max(expected_bytes);
        Estimate { expected_bytes, claim_bytes }
    }
}
