//! The numbers of [the rules for commands](crate::rules) and of their
//! [estimates](crate::estimates), with their reasons.
//!
//! `cargo test -p tripod-machine simulator -- --nocapture` shows what a change costs in time and in
//! kills.

use std::time::Duration;

const MIB: u64 = 1 << 20;

// Estimates

/// The first guess of the memory that a command of an unknown kind needs, before any such command
/// has shown its size. With this guess four commands always start at once. On a machine with an
/// ordinary amount of memory for each processor, all jobs start.
pub(crate) fn first_guess_bytes(budget_bytes: u64) -> u64 {
    guessed_size_bytes_max(budget_bytes).min(512 * MIB)
}

/// The upper limit for the expected size of a command, if that size is only a guess. It is a
/// quarter of the budget, so that four unknown commands are always expected to fit.
pub(crate) fn guessed_size_bytes_max(budget_bytes: u64) -> u64 {
    budget_bytes / 4
}

/// The first guess halves in this time. An interpreter has loaded its program by then, and small
/// commands use a hundred jobs within three seconds.
pub(crate) const GUESS_HALF_LIFE: Duration = Duration::from_millis(500);

/// A command that has exceeded its claim is assumed to end up exceeding it by this many times as
/// much. With a lower factor, commands that grow together fill the budget before the oldest is
/// done. A command or job of unknown size begins with a claim of 0, so it claims this multiple of
/// its peak.
pub(crate) const SURPRISE_FACTOR: u64 = 8;

/// The most that a command claims on a guess: three quarters of the budget while it may still grow.
/// The rest keeps other commands at work. A command that has reached its size claims half, since it
/// may still peak at its end. If the budget is not strict, that is a quarter less, because the
/// machine's other memory can cover that quarter.
pub(crate) fn guessed_claim_bytes_max(
    budget_bytes: u64,
    is_strict: bool,
    has_reached_size: bool,
) -> u64 {
    let quarters = match (has_reached_size, is_strict) {
        (false, _) => 3,
        (true, true) => 2,
        (true, false) => 1,
    };
    budget_bytes / 4 * quarters
}

/// The most that a command of `share` claims while it does not grow. The longer it has run, the
/// less likely sudden growth is: the factor falls from eight at the age of 4 seconds to two at 15.
pub(crate) fn settled_claim_bytes(held_bytes: u64, age: Duration) -> u64 {
    (held_bytes * 30 / age.as_secs().max(1)).max(2 * held_bytes)
}

/// The memory that has to be free for a command to start. If peaks vary, this is up to a fifth less
/// than the expected size. The command may turn out small, and if it does not, another command has
/// often ended before the rest is needed.
pub(crate) fn needed_to_start_bytes(expected_bytes: u64, claim_bytes: u64) -> u64 {
    let spread_bytes = claim_bytes.saturating_sub(with_room_for_noise(expected_bytes));
    (expected_bytes - spread_bytes.min(expected_bytes / 5)).max(1)
}

/// Adds 5 % to `bytes`. Two runs of the very same command differ by a few percent, because of the
/// allocator and the timing of threads.
pub(crate) fn with_room_for_noise(bytes: u64) -> u64 {
    bytes + bytes / 20
}

/// Adds a margin to a peak, for a reservation or as the tolerance of a comparison. The margin is
/// 3 %. With `may_be_killed`, which suits a command that is killed when it needs more, it is 10 %
/// and 50 MiB, as in a [`Forecast`](tripod_model::Forecast).
pub fn with_margin(peak_bytes: u64, may_be_killed: bool) -> u64 {
    peak_bytes.saturating_add(if may_be_killed {
        peak_bytes / 10 + (50 << 20)
    } else {
        peak_bytes / 32
    })
}

/// The largest input that a command is expected to load whole. A larger file cannot fit, so the
/// command must read it in pieces.
pub(crate) fn loadable_bytes_max(budget_bytes: u64) -> u64 {
    budget_bytes.saturating_mul(2)
}

/// A killed command or job is expected to need this multiple of its last size, in its rerun and in
/// later runs. It was cut short at an unknown point, on average halfway.
pub const RERUN_FACTOR: u64 = 2;

/// After this many kills a command gets the whole budget. It fails if that is not enough.
pub const KILLS_BEFORE_RUNNING_ALONE: u32 = 2;

/// How many memory peaks of past commands are kept; older ones are dropped. The number is enough to
/// recognise each command of a large run, in a file of 512 KiB.
pub(crate) const REMEMBERED_PEAKS: usize = 16_384;

/// How many of the latest peaks of a kind predict a new input. So an outlier raises the claims only
/// for a while.
pub(crate) const COMPARED_PEAKS: usize = 64;

/// The level of the expected size is taken from this many of the latest peaks, so that it keeps up
/// with a list that is sorted by size.
pub(crate) const RECENT_PEAKS: usize = 8;

/// Known peaks give no estimate for an input that is more than this many times as large as the
/// largest known input.
pub(crate) const EXTRAPOLATION_MAX: f64 = 2.0;

/// An amount of memory that is too small to manage. A run's command that is expected to need less
/// reserves no memory in the ledger, and peaks are not stored for kinds that stay below it: either
/// would take about as long as such a command may run. A command of `share` may take this much even
/// if the budget has no room.
pub const NEGLIGIBLE_BYTES: u64 = 16 * MIB;

// The jobs of a build

/// The size up to which any job of a build can finish: half of the memory. A little more than half
/// of the budget is kept for it, since the budget ends where a kill begins, and pauses come late.
pub(crate) fn safe_job_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 15 * 8
}

/// Half of the memory, of which a build's budget is all but the last fortieth.
pub(crate) fn half_of_memory_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 39 * 20
}

/// What is kept for one job of a build that can run again. With a tenth, the kills cost more time
/// than the room saves. With a fifth, builds that fit are slowed by a tenth.
pub(crate) fn thin_margin_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 20 * 3
}

/// A build runs again after at most this many kills. By then its margin is all of its room.
pub const BUILD_RERUNS_MAX: u32 = 3;

/// The likely peak of a job of an unknown program, whose largest job has had `peer_bytes` so far.
/// With a lower guess, so many jobs begin that they fill their share half done.
pub(crate) fn guessed_job_bytes(peer_bytes: u64, budget_bytes: u64) -> u64 {
    (4 * peer_bytes).max(first_guess_bytes(budget_bytes) / 4)
}

/// How many times as much a job may need as in the last build. The job grows when a header file
/// does.
pub(crate) const JOB_GROWTH_FACTOR: u64 = 2;

/// How many times as much a program may need for a new job as for all earlier ones. A C++ compiler
/// takes 8 MiB for a file without headers, and 500 MiB for one with many templates. The small file
/// ends first.
pub(crate) const JOB_SPREAD_FACTOR: u64 = 64;

/// The memory that is set aside for a job: what it uses, and half of what it is still expected to
/// take. Compilers grow until their end, so while one takes its second half, another has ended.
pub(crate) fn job_planned_bytes(used_bytes: u64, expected_bytes: u64) -> u64 {
    used_bytes.midpoint(expected_bytes).min(expected_bytes)
}

/// If all running jobs have waited for input for this long, they may be waiting for a paused job. A
/// reply from a process that runs comes sooner.
pub const STANDSTILL_AFTER: Duration = Duration::from_millis(100);

/// While a build is known to need less than this, no guess pauses its jobs.
pub(crate) fn small_build_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 8
}

/// While all jobs of a build together are expected to need less than this, any number of them may
/// begin.
pub(crate) fn roomy_build_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 2
}

/// While this many jobs wait to begin, their build tools are stopped too, because each waiting job
/// holds a little memory. A few waiting jobs let a small job pass a large one.
pub(crate) const WAITING_JOBS_MAX: usize = 4;

// What a running command does

/// The size above which a command of `bytes` counts as having grown. A smaller increase is noise
/// from its allocator.
pub(crate) fn grown_from(bytes: u64) -> u64 {
    bytes + (bytes / 64).max(MIB)
}

/// How much the commands of a run may grow or shrink together before they are measured again. That
/// is their noise, as `grown_from` defines it, so a peak that is worth learning is seen. It is also
/// too little to use up `room_bytes`, the least room of any command: the commands may have to share
/// that room, and growth raises both expected sizes and claims by `SURPRISE_FACTOR` times as much.
pub fn unmeasured_bytes_max(sizes: impl ExactSizeIterator<Item = u64>, room_bytes: u64) -> u64 {
    let harmless_bytes = room_bytes / (sizes.len() as u64 + 2 * SURPRISE_FACTOR);
    sizes.map(|bytes| grown_from(bytes) - bytes).sum::<u64>().min(harmless_bytes)
}

/// How much a command of `share` may grow or shrink before it is measured again: its `room_bytes`,
/// but at least half of the pause margin, and at most an eighth of its size, so that the peaks of
/// its jobs are seen.
pub fn unwatched_bytes_max(used_bytes: u64, room_bytes: u64, budget_bytes: u64) -> u64 {
    room_bytes.min(used_bytes / 8).max(pause_margin_bytes(budget_bytes) / 2)
}

/// The age at which a command counts as settled, if it last grew at the age `grew_until`. A command
/// that grows slowly has longer gaps between its steps, and any command may wait a tenth of a
/// second for a processor.
pub(crate) fn settled_at(grew_until: Duration) -> Duration {
    grew_until + grew_until / 4 + Duration::from_millis(100)
}

/// A command that has grown within this time counts as growing, however young it is.
pub(crate) const GROWING_WITHIN: Duration = Duration::from_secs(1);

/// A command counts as working if it wants a processor for at least `1 / WORKING_PARTS` of the
/// time. A loop that polls and sleeps wants less.
pub(crate) const WORKING_PARTS: u32 = 5;

/// A longer gap between two measurements means that the whole run was suspended, as by Ctrl-Z.
pub(crate) const GAP_MAX: Duration = Duration::from_secs(1);

/// After this time without work a command is idle, and no room is kept for its growth if its size
/// is known. Waits for a disk or a request are shorter.
pub(crate) const IDLE_AFTER: Duration = Duration::from_secs(10);

/// After this time without work, a run's command is no longer expected to end, and no paused
/// command of the run waits for it. The time is long, because a kill may follow.
pub(crate) const LASTING_AFTER: Duration = Duration::from_secs(120);

/// After this time without growth, no room is kept even for a busy command. It may be spinning
/// while it waits for a paused command.
pub(crate) const CLAIM_LASTS: Duration = Duration::from_secs(600);

/// A command counts as working until it has run this many times as long as usual. Only then do
/// `IDLE_AFTER`, `LASTING_AFTER`, `CLAIM_LASTS` and `HOLDER_LASTING_AFTER` apply.
pub(crate) const OVERDUE_FACTOR: u32 = 2;

// The ledger's queue, in which callers wait for each other

/// After this time without work, a holder is no longer expected to end, so other callers do not
/// wait for it.
pub(crate) const HOLDER_IDLE_AFTER: Duration = Duration::from_secs(30);

/// The same for a holder with a pipe to another command. The time is shorter, because the holder
/// probably waits for the other command.
pub(crate) const PIPELINE_IDLE_AFTER: Duration = Duration::from_secs(2);

/// A holder that works is expected to end within this time. After that, other callers no longer
/// wait for it, unless it is still growing.
pub(crate) const HOLDER_LASTING_AFTER: Duration = Duration::from_secs(600);

/// How long a command waits before it may start on the machine's real free memory, although the
/// budget has no room. Within this time, commands that are not expected to end give up the memory
/// that they have not used.
pub(crate) const RELEASED_WITHIN: Duration = Duration::from_secs(1);

/// Once a command has waited this long, other members should give up memory that they only keep for
/// later. A command also counts as active for this long after it has started or last worked.
pub(crate) const REQUESTS_RELEASE_AFTER: Duration = Duration::from_secs(2);

/// The part of a budget that even the largest command leaves to small commands, such as editors.
pub(crate) fn kept_for_small_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 16
}

/// The most that a command gets at its start, if its need is only a guess.
pub(crate) fn guessed_share_bytes_max(budget_bytes: u64) -> u64 {
    budget_bytes / 2
}

/// The need of a holder, judged by its recent peak alone.
pub(crate) fn observed_need_bytes(peak_bytes: u64) -> u64 {
    peak_bytes + peak_bytes / 2
}

/// How many commands may have started without asking for memory. Each may take `NEGLIGIBLE_BYTES`
/// before it is paused, and together they may take half of the available memory.
pub(crate) fn unqueued_commands_max(available_bytes: u64) -> u64 {
    available_bytes / 2 / NEGLIGIBLE_BYTES
}

/// Once the commands of a budget use more than this, their jobservers start no more jobs.
pub(crate) fn jobs_start_within_bytes(budget_bytes: u64) -> u64 {
    budget_bytes / 8 * 7
}

/// A command that uses less than this fraction of a processor counts as using none.
pub(crate) const BUSY_PROCESSORS_MIN: f64 = 0.1;

/// A command that is expected to run for less than this time never waits for free processors.
pub const TAKES_TURNS_FROM: Duration = Duration::from_secs(2);

/// The niceness of a shared command. Beside a busy program, the command still gets a quarter of a
/// processor. With much less it would count as idle.
pub(crate) const NICENESS: i32 = 5;

// Budgets

/// The last part of a budget, in which growing commands are paused. A command can take this much
/// memory before its pause takes effect.
pub(crate) fn pause_margin_bytes(budget_bytes: u64) -> u64 {
    (budget_bytes / 16).min(16 * MIB)
}

/// How much memory a command of `share` may take without having room, while `callers` other callers
/// are ahead of it. The amount shrinks as their number grows. Eight commands take a sixth of the
/// budget in this way, and fifty take less than a third.
pub(crate) fn allowance_bytes(budget_bytes: u64, callers: u64) -> u64 {
    (budget_bytes / 16 / callers.max(1)).max(NEGLIGIBLE_BYTES)
}

/// How much more memory a command that is being killed may allocate while it removes its partial
/// output. The amount has to fit into the last part of the budget, which `pause_margin_bytes` keeps
/// free.
pub const CLEAN_UP_BYTES: u64 = 4 * MIB;

/// How long a command may take to remove its partial output: the usual time between SIGTERM and
/// SIGKILL. After a kill for memory, the other commands stay paused meanwhile.
pub const CLEAN_UP_TIME: Duration = Duration::from_secs(1);

/// How much output may stay in memory while it waits for the output of earlier commands. The rest
/// goes to files.
pub fn output_bytes_max(budget_bytes: u64) -> u64 {
    budget_bytes / 16
}

/// How much memory stays available to other programs on a machine with this budget: a tenth of its
/// memory. Less than 32 MiB would not help them, and 4 GiB are enough to react in time.
pub fn machine_reserve_bytes(budget_bytes: u64) -> u64 {
    (budget_bytes / 8).clamp(32 * MIB, 4096 * MIB)
}

/// With less available memory than this, the kernel drops the pages of running programs, and is
/// about to kill.
pub fn exhausted_bytes(machine_reserve_bytes: u64) -> u64 {
    machine_reserve_bytes / 4
}

/// How much of a container of `capacity_bytes` stays free if a kill by the kernel would end the
/// whole container. A command can take about 4 MiB in each millisecond by which a measurement is
/// late. If the commands have just grown by `stride_bytes` between two measurements, there is room
/// for two more such steps, in up to a sixth of the container.
pub fn container_margin_bytes(capacity_bytes: u64, stride_bytes: u64) -> u64 {
    (capacity_bytes / 20).clamp(12 * MIB, 64 * MIB).max((2 * stride_bytes).min(capacity_bytes / 6))
}

/// With less available memory than this, a command of `share` that still grows is killed. The
/// kernel's ceiling leaves half of `machine_reserve_bytes` available, and a command at the ceiling
/// can page for minutes before the kernel kills it.
pub(crate) fn runaway_bytes(machine_reserve_bytes: u64) -> u64 {
    machine_reserve_bytes / 4 * 3
}

/// While all processes stall for memory for this percentage of the time, new commands wait for the
/// running ones. Reading files causes less.
pub const STALLED_PERCENT: u8 = 10;

/// How long a command that the kernel has killed waits for other programs to free the memory that
/// it lacked. Then it stops waiting, since they seem to keep that memory for good.
pub const SHORTAGE_LASTS: Duration = Duration::from_secs(30);

/// Under `-j auto`, another command that computes starts once more than this part of a processor is
/// idle.
pub const IDLE_PROCESSORS_MAX: f32 = 0.1;

/// Without `-j`, a command starts only if the processors have room for this part of its width. If
/// it needed room for all of it, commands with a few threads would leave processors idle.
pub const FITTING_WIDTH_MIN: f32 = 1.0 / 3.0;

/// The most commands that run at once under `-j auto`. Commands that wait for one lock or server
/// gain nothing from more.
pub fn auto_jobs_max(processors: usize) -> usize {
    processors.saturating_mul(8)
}

/// The time after which a count of runnable threads has half of its weight in the load of a
/// command.
pub const LOAD_HALF_LIFE: Duration = Duration::from_millis(250);

/// The expected load of a command weighs as much as a measurement of this length.
pub const EXPECTED_LOAD_WEIGHT: Duration = Duration::from_millis(25);
