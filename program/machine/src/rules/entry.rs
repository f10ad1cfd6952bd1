//! What the rules know of a command.
//!
//! | amount of memory | meaning |
//! |---|---|
//! | need | what the command asks for: given by the user, learned, or guessed |
//! | share | what it gets at its start: its need, or less if that is more than the budget allows |
//! | used, peak | what was measured last, and the most in the last minute |
//! | held | what others cannot count on: the largest of share, used and peak. Users see it as "reserved" |
//! | unallocated | held, but not used yet |

use std::cmp::Reverse;
use std::time::Duration;

use tripod_model::Priority;

use crate::resources::Uses;
use crate::tuning;

/// The state of a command in the ledger.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EntryState {
    #[default]
    Waiting = 1,
    /// The command has taken its share, and has yet to check that no other command has taken the
    /// same memory.
    Claiming,
    Running,
    Paused,
    /// The command is being killed, to run again later.
    Evicted,
}

/// A command, as all members of the ledger see it. Times are those of [`tripod_os::clock`].
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    /// A random number that identifies the process which runs the command.
    pub member: u64,
    /// The number of the command among those of its member.
    pub number: u64,
    pub user: u32,
    pub pid: u32,
    /// The control group that limits the member's memory; 0 for none.
    pub group: u64,
    pub state: EntryState,
    pub priority: Priority,
    pub arrived: Duration,
    pub started: Duration,
    /// When the command last worked, or was paused; zero while the user has stopped it.
    pub active: Duration,
    /// How long the command is expected to run.
    pub expected: Option<Duration>,
    /// The budget of the command's control group, or the machine's budget if that is less.
    pub budget_bytes: u64,
    /// The budget of the machine, rounded up; 0 if the member is of an older release that did not
    /// record it.
    pub machine_budget_mib: u32,
    pub need_bytes: u64,
    /// The most that the command has used recently.
    pub peak_bytes: u64,
    pub used_bytes: u64,
    /// Whether the need is only a guess. It is also set when `tripod share` gives up a learned need
    /// to start at once.
    pub is_guess: bool,
    pub may_pause: bool,
    pub may_rerun: bool,
    /// Whether the command is a part of another one, which already counts its memory and jobs.
    pub is_nested: bool,
    /// Whether the command belongs to a run, a server or a worker, which has a budget of its own,
    /// with or without `--mem`. It is false for `tripod share`.
    pub has_cap: bool,
    /// Whether the command could use more job tokens: its jobserver has none left.
    pub wants_tokens: bool,
    /// Whether the command has just used more memory than ever before, has just started, or is
    /// paused.
    pub is_growing: bool,
    /// The pipes that are its standard input and output, by the last bits of their inodes; 0 for
    /// none.
    pub input_pipe: u16,
    pub output_pipe: u16,
    /// How many processors the command keeps busy, not counting jobs that have a token. This is the
    /// learned value until a measurement replaces it.
    pub load: u8,
    /// How many jobs the command may run besides the first.
    pub tokens: u16,
    /// How many more tokens the command claims.
    pub tokens_claimed: u16,
    pub tokens_max: u16,
    /// How many of its tokens are unused, in the jobserver's pipe.
    pub tokens_unused: u16,
    pub uses: Uses,
}

/// The order in which running commands are protected: by priority, then by age. The lowest value is
/// the most senior.
pub type Seniority = (Reverse<Priority>, Duration, EntryId);

/// Identifies a command among all entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub member: u64,
    pub number: u64,
}

impl Entry {
    pub fn id(&self) -> EntryId {
        EntryId { member: self.member, number: self.number }
    }

    /// Whether the command holds its share of memory, which it does in every state except waiting.
    pub fn is_holder(&self) -> bool {
        self.state != EntryState::Waiting
    }

    /// The memory that the command gets at its start.
    pub fn share_bytes(&self) -> u64 {
        let most_bytes = if self.is_guess {
            tuning::guessed_share_bytes_max(self.budget_bytes)
        } else {
            self.largest_share_bytes()
        };
        self.need_bytes.min(most_bytes)
    }

    pub fn largest_share_bytes(&self) -> u64 {
        self.budget_bytes - tuning::kept_for_small_bytes(self.budget_bytes)
    }

    /// The memory that others cannot count on while the command runs.
    pub fn held_bytes(&self) -> u64 {
        self.share_bytes().max(self.peak_bytes).max(self.used_bytes)
    }

    /// When a running command is expected to end.
    pub fn end(&self) -> Option<Duration> {
        self.expected.filter(|_| self.is_holder()).map(|expected| self.started + expected)
    }

    /// Whether the command is a service of a run, or a small idle process of `tripod work`. Other
    /// commands must not wait for its end.
    pub fn is_service(&self) -> bool {
        self.has_cap && !self.may_rerun
    }

    pub fn seniority(&self) -> Seniority {
        (Reverse(self.priority), self.started, self.id())
    }

    /// The position in the queue: by priority, then by arrival. The lowest value is served first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (Reverse(self.priority), self.arrived, self.id())
    }

    /// Estimates the command's need from its recent peak.
    pub(crate) fn observed_need_bytes(&self) -> u64 {
        tuning::observed_need_bytes(self.peak_bytes)
    }

    /// How much the command is still expected to allocate.
    pub(super) fn unallocated_bytes(&self) -> u64 {
        self.held_bytes() - self.used_bytes
    }
}
