//! The numbers of [the rule for memory](crate::rules::bank) and of its [estimates](crate::estimates), with their reasons.
//!
//! `cargo test -p tripod-machine simulator -- --nocapture` shows what a change costs in time and in kills.

use std::time::Duration;

const MIB: u64 = 1 << 20;

// Estimates

/// What a command of an unknown kind is expected to need before any has shown its size. Four always start at once, and
/// on a machine with ordinary memory for its processors, all jobs do.
pub(crate) fn first_guess_bytes(budget_bytes: u64) -> u64 {
    guessed_size_bytes_max(budget_bytes).min(512 * MIB)
}

/// So four unknown commands are always expected to fit.
pub(crate) fn guessed_size_bytes_max(budget_bytes: u64) -> u64 {
    budget_bytes / 4
}

/// The first guess halves in this time. An interpreter has loaded its program by then, and small commands use a hundred
/// jobs within three seconds.
pub(crate) const GUESS_HALF_LIFE: Duration = Duration::from_millis(500);

/// A command that is larger than anything known may exceed it by this many times as much in the end. With a lower
/// factor, commands that grow together fill the budget before the oldest is done.
pub(crate) const SURPRISE_FACTOR: u64 = 8;

/// The most that a command claims on a guess: three quarters of the budget while it grows, and half once it has settled,
/// since it may still peak at its end. The rest keeps other commands at work. Behind a budget that is not strict, the
/// machine has one of those quarters.
pub(crate) fn guessed_claim_bytes_max(
    budget_bytes: u64,
    is_strict: bool,
    has_settled: bool,
) -> u64 {
    let quarters = if has_settled { 2 } else { 3 };
    budget_bytes / 4 * if is_strict { quarters } else { quarters - 1 }
}

/// The most that a command of `share` claims while it does not grow. The longer it has run, the less a surprise is
/// likely: the factor falls from eight at the age of 4 seconds to two at 15.
pub(crate) fn settled_claim_bytes(held_bytes: u64, age: Duration) -> u64 {
    (held_bytes * 30 / age.as_secs().max(1)).max(2 * held_bytes)
}

/// What has to be free for a start. Where peaks vary, that is up to a fifth less than expected: the command may be a
/// small one, and if not, another has often ended before it needs the rest.
pub(crate) fn needed_to_start_bytes(expected_bytes: u64, claim_bytes: u64) -> u64 {
    let spread_bytes = claim_bytes.saturating_sub(with_room_for_noise(expected_bytes));
    (expected_bytes - spread_bytes.min(expected_bytes / 5)).max(1)
}

/// A command that is still growing may set a new record for its kind: by as much as the old one exceeds what is expected,
/// and at most by a quarter. So commands of one size can fill the budget.
pub(crate) fn with_room_for_a_record(record_bytes: u64, expected_bytes: u64) -> u64 {
    with_room_for_noise(record_bytes)
        .max(record_bytes + (record_bytes - expected_bytes).min(record_bytes / 4))
}

/// Two runs of the very same command differ by a few percent, through the allocator and the timing of threads.
pub(crate) fn with_room_for_noise(bytes: u64) -> u64 {
    bytes + bytes / 20
}

/// A killed command was cut short at an unknown point, on average halfway.
pub const RERUN_FACTOR: u64 = 2;

/// After so many kills a command gets the whole budget. It fails if that is not enough.
pub const KILLS_BEFORE_RUNNING_ALONE: u32 = 2;

/// How many peaks are kept: enough to recognise each command of a large run, in a file of 512 KiB.
pub(crate) const REMEMBERED_PEAKS: usize = 16_384;

/// How many of the latest peaks of a kind predict a new input. So an outlier raises the claims only for a while.
pub(crate) const COMPARED_PEAKS: usize = 64;

/// The expected size is levelled by so many of the latest peaks, so that it follows a sorted list.
pub(crate) const RECENT_PEAKS: usize = 8;

/// The sizes of inputs count if they explain this part of the variance of the peaks. Less may be chance.
pub(crate) const EXPLAINED_MIN: f64 = 0.5;

/// Peaks say nothing about an input that is more than this many times as large as theirs.
pub(crate) const EXTRAPOLATION_MAX: f64 = 2.0;

/// Below this size, asking the ledger or storing a peak takes about as long as the command may run.
pub const NEGLIGIBLE_BYTES: u64 = 16 * MIB;

// What a running command does

/// A command of this size has grown once it is larger than the result. Less is the noise of its allocator.
pub(crate) fn grown_from(bytes: u64) -> u64 {
    bytes + (bytes / 64).max(MIB)
}

/// At which age a command has settled, if it last grew at the age `grew_until`. One that grows slowly has longer gaps,
/// and any may wait a tenth of a second for a processor.
pub(crate) fn settled_at(grew_until: Duration) -> Duration {
    grew_until + grew_until / 4 + Duration::from_millis(100)
}

/// A command works if it wants a processor for one of so many parts of the time. A loop that polls and sleeps wants less.
pub(crate) const WORKING_PARTS: u32 = 5;

/// A longer gap between two measurements means that the whole run was stopped, as by Ctrl-Z.
pub(crate) const GAP_MAX: Duration = Duration::from_secs(1);

/// After this time without work a command is idle. Waits for a disk or a request are shorter.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(10);

/// After this time without work, nobody waits for a command any more. It is long, because a kill may follow.
pub(crate) const LASTING_AFTER: Duration = Duration::from_secs(120);

/// After this time without growth, no room is kept even for a busy command. It may be spinning on a paused one.
pub(crate) const CLAIM_LASTS: Duration = Duration::from_secs(600);

/// None of these three times ends before a command has run this many times as long as it usually does.
pub(crate) const OVERDUE_FACTOR: u32 = 2;

// Budgets

/// The end of a budget, where growth is paused. A command can take this much before its pause arrives.
pub(crate) fn cushion_bytes(budget_bytes: u64) -> u64 {
    (budget_bytes / 16).min(16 * MIB)
}

/// What a command of `share` may take without room, while so many `callers` are ahead of it. It shrinks with their
/// number, so that eight commands take a sixth of the budget in this way, and fifty less than a third.
pub(crate) fn allowance_bytes(budget_bytes: u64, callers: u64) -> u64 {
    (budget_bytes / 16 / callers.max(1)).max(NEGLIGIBLE_BYTES)
}

/// How much a killed command may still take to remove its partial output. It has to fit into the cushion.
pub const CLEAN_UP_BYTES: u64 = 4 * MIB;

/// How long it may take for that. The other commands stay paused meanwhile.
pub const CLEAN_UP_TIME: Duration = Duration::from_secs(1);

/// How much output that waits for its turn may stay in memory. The rest goes to files.
pub fn output_bytes_max(budget_bytes: u64) -> u64 {
    budget_bytes / 16
}

/// What stays available to other programs on a machine with this budget: a tenth of its memory. Less than 32 MiB would
/// not help them, and 4 GiB are enough to react in time.
pub fn floor_bytes(budget_bytes: u64) -> u64 {
    (budget_bytes / 8).clamp(32 * MIB, 4096 * MIB)
}

/// With less available memory than this, the kernel drops the pages of running programs, and is about to kill.
pub fn exhausted_bytes(floor_bytes: u64) -> u64 {
    floor_bytes / 4
}

/// With less available memory than this, a command of `share` that still grows is ended. The kernel's ceiling leaves half
/// of the floor, and a command at the ceiling can page for minutes before the kernel kills it.
pub(crate) fn runaway_bytes(floor_bytes: u64) -> u64 {
    floor_bytes / 4 * 3
}

/// No command starts while all processes stall for memory for this percentage of the time. Reading files causes less.
pub const STALLED_PERCENT: u8 = 10;

/// How long a command that the kernel has killed waits for other programs to free the memory that it lacked.
pub const SHORTAGE_LASTS: Duration = Duration::from_secs(30);
