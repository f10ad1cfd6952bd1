//! Stops one process at a moment when that cuts none of its [calls](super::calls) short, and
//! checks afterwards that it has not.
//!
//! The kernel shows the call of a sleeping thread, but not that of a running one. A running thread
//! that takes page faults is almost certainly in its own code. It may still enter a call in the
//! microseconds before the signal, and the counts of its transfers then show the outcome.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use super::calls::{self, ATOMIC_BYTES_MAX, Call, Thread, Transfer};
use crate::kernel_file::{self, Rows};
use crate::process::{is_shortage, table};
use crate::signal::{self, SIGCONT, SIGSTOP};

/// How long a running process is watched for page faults.
const WATCH_FOR: Duration = Duration::from_micros(100);
/// A running thread whose large writes tend to block is stopped only after this time without a
/// write. The chance of a cut is the delay of the signal, divided by the time between two writes.
const QUIET_FOR: Duration = Duration::from_millis(20);
/// The writes of a thread tend to block if it has slept at least once in this many of them.
const WRITES_PER_SLEEP_MAX: u64 = 16;
/// A process that has not obeyed the signal within this time is in a call that ignores it, or was
/// continued by somebody else.
const OBEYED_WITHIN: Duration = Duration::from_secs(1);

/// Why a process was not stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// A thread sleeps in a call that a signal would cut short.
    InCall,
    /// A thread runs, and may be in such a call.
    Unsure,
    /// Another try is of no use: see [`is_unstoppable`].
    Unstoppable,
}

/// A stop signal that was sent.
#[derive(Debug)]
pub(super) struct Stop {
    sent: Instant,
    /// The threads with their counts just before the signal. Empty once the stop is checked.
    unchecked: Vec<(Thread, Option<Counts>)>,
}

/// What earlier attempts have seen of running threads, by the IDs of process and thread.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// For a thread whose writes tend to block: its count of writes, and since when that has stood.
    writers: BTreeMap<(i32, i32), (u64, Instant)>,
    /// The figures of a thread at the last attempt, if that has failed.
    last: BTreeMap<(i32, i32), Progress>,
}

/// The finished reads and writes of a thread (proc_pid_io(5)).
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    reads: Count,
    writes: Count,
}

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    calls: u64,
    bytes: u64,
}

/// The figures of a running thread that tell what it is doing.
#[derive(Debug, Clone, Copy)]
struct Progress {
    counts: Option<Counts>,
    sleeps: u64,
    faults: u64,
}

impl Stop {
    /// Stops `pid`, unless that might cut a call short. It takes a fraction of a millisecond.
    pub(super) fn attempt(pid: i32, seen: &mut Sightings) -> Result<Self, Refusal> {
        // On other systems, a call goes on after a stop.
        if crate::portable::is_selected() {
            return Ok(Self::send(pid, Vec::new()));
        }
        let threads = Thread::all_of(pid).map_err(|_| Refusal::Unsure)?;
        let running = running_among(&threads)?;
        if let ([thread], [_]) = (&running[..], &threads[..]) {
            // The watch also shows whether it has gone to sleep, so the signal can follow at once.
            return Ok(Self::send(pid, vec![(*thread, watch(&running, true, seen)?[0].counts)]));
        }
        if !running.is_empty() {
            watch(&running, false, seen)?;
        }
        let counts = Vec::from_iter(threads.iter().map(|thread| (*thread, Counts::of(*thread))));
        let is_unwatched_writer = |thread: &Thread| {
            let is_it = |other: &Thread| other.id == thread.id;
            let is_large = counts.iter().any(|(it, counts)| {
                is_it(it) && counts.is_some_and(|counts| counts.writes.are_large())
            });
            (is_large || threads.len() == 1) && !running.iter().any(is_it)
        };
        let still_running = running_among(&threads)?;
        if still_running.iter().any(is_unwatched_writer) {
            return Err(Refusal::Unsure);
        }
        // The whole process stops soonest if a thread that runs gets the signal.
        Ok(Self::send(still_running.first().map_or(pid, |thread| thread.id), counts))
    }

    /// Stops `pid` whatever it is doing.
    #[cfg(test)]
    pub(super) fn force(pid: i32) -> Self {
        let threads = Thread::all_of(pid).unwrap();
        Self::send(pid, threads.into_iter().map(|it| (it, Counts::of(it))).collect())
    }

    fn send(id: i32, unchecked: Vec<(Thread, Option<Counts>)>) -> Self {
        signal::send(id, SIGSTOP);
        Self { sent: Instant::now(), unchecked }
    }

    /// Checks the threads that have stopped since the last call. Returns whether a call of one of
    /// them has come back short.
    pub(super) fn finds_cut(&mut self) -> bool {
        let mut is_cut = false;
        self.unchecked.retain(|(thread, before)| match stopped_call(*thread) {
            Ok(Call::Running) => true,
            Ok(Call::Harmless) => false,
            Ok(Call::Cuttable { transfer, bytes }) => {
                let counts = before.zip(Counts::of(*thread));
                is_cut |= counts.is_none_or(|(old, new)| may_be_short(transfer, bytes, old, new));
                false
            }
            Err(error) => is_shortage(&error),
        });
        is_cut
    }

    /// Whether nothing more can be learned of the stop. Until then, SIGCONT could hide a cut.
    pub(super) fn is_settled(&self) -> bool {
        self.unchecked.is_empty() || self.sent.elapsed() >= OBEYED_WITHIN
    }

    /// Makes sure that a stop of `pid` has no effect once it is forgotten. A process that has not
    /// obeyed yet would do so when its call returns, and nobody would continue it.
    pub(super) fn withdraw(&self, pid: i32) {
        if !self.unchecked.is_empty() {
            signal::send(pid, SIGCONT);
        }
    }
}

/// Whether no moment is known to be safe for a stop of `pid`: the kernel hides its calls, or it
/// runs like `dd` with a device open whose reads cause page faults.
pub(super) fn is_unstoppable(pid: i32) -> bool {
    match (Thread { pid, id: pid }).call() {
        Ok(call) => {
            call == Call::Running
                && table::has_one_thread(pid)
                && calls::has_endless_device_open(pid)
        }
        Err(error) => !is_shortage(&error) && table::is_alive(pid) && !table::is_exiting(pid),
    }
}

/// The `threads` that run, if none of the others forbids a stop.
fn running_among(threads: &[Thread]) -> Result<Vec<Thread>, Refusal> {
    let mut running = Vec::new();
    for thread in threads {
        match thread.call() {
            Ok(Call::Running) => running.push(*thread),
            Ok(Call::Harmless) => {}
            Ok(Call::Cuttable { .. }) => return Err(Refusal::InCall),
            Err(error) if is_shortage(&error) => return Err(Refusal::Unsure),
            Err(_) if is_unstoppable(thread.pid) => return Err(Refusal::Unstoppable),
            // The thread has ended.
            Err(_) => {}
        }
    }
    Ok(running)
}

/// Watches the `running` threads of a process for a moment. Returns their last figures if they
/// are in their own code.
fn watch(
    running: &[Thread],
    is_only_thread: bool,
    seen: &mut Sightings,
) -> Result<Vec<Progress>, Refusal> {
    let pid = running[0].pid;
    if is_only_thread && calls::has_endless_device_open(pid) {
        return Err(Refusal::Unstoppable);
    }
    let progress = || running.iter().map(|it| Progress::of(*it)).collect::<Option<Vec<_>>>();
    let faults = |progress: &[Progress]| match is_only_thread {
        true => Some(progress[0].faults),
        false => faults_in(&kernel_file::read(format!("/proc/{pid}/stat")).ok()?),
    };
    let look = || progress().and_then(|it| Some((faults(&it)?, it))).ok_or(Refusal::Unsure);
    let (faults_before, before) = look()?;
    let restless = running.iter().zip(&before).filter(|(it, now)| !seen.is_quiet(**it, **now));
    if restless.count() > 0 {
        return Err(Refusal::Unsure);
    }
    let before =
        Vec::from_iter(running.iter().zip(before).map(|(it, now)| seen.watched_since(*it, now)));
    std::thread::sleep(WATCH_FOR);
    let (faults_after, after) = look()?;
    let is_in_own_code = |(old, new): (&Progress, &Progress)| {
        let has_slept = new.sleeps > old.sleeps;
        if new.writes().are_large() {
            return new.faults > old.faults && !has_slept;
        }
        // The first large write of a thread is not counted until it is over.
        let reads = |it: &Progress| it.counts.map(|counts| counts.reads.calls);
        !(is_only_thread && has_slept && reads(new) == reads(old))
    };
    let pairs = || before.iter().zip(&after);
    let grows = faults_after > faults_before || pairs().any(|(old, new)| new.faults > old.faults);
    let is_safe = grows && pairs().all(is_in_own_code);
    // A thread that has slept between two reads may have gone on to a write.
    let is_in_call = || after[0].sleeps > before[0].sleeps && running_among(running).is_err();
    if is_safe && !(is_only_thread && is_in_call()) {
        return Ok(after);
    }
    seen.last.extend(running.iter().map(|it| (it.pid, it.id)).zip(after));
    Err(Refusal::Unsure)
}

/// The call of a stopped `thread`; [`Call::Running`] if it has not stopped yet.
fn stopped_call(thread: Thread) -> io::Result<Call> {
    match fields_of(&thread.read("stat")?).next() {
        Some("T" | "t") => thread.call(),
        Some("Z" | "X") => Ok(Call::Harmless),
        _ => Ok(Call::Running),
    }
}

/// Whether the last call between two readings of the counts may have transferred only a part of
/// its `bytes`. A call that has transferred nothing starts again.
fn may_be_short(transfer: Transfer, bytes: u64, old: Counts, new: Counts) -> bool {
    let transferred_bytes = match transfer {
        Transfer::Read => new.reads.bytes - old.reads.bytes,
        Transfer::Write => new.writes.bytes - old.writes.bytes,
        Transfer::Message => return true,
    };
    !transferred_bytes.is_multiple_of(bytes)
}

impl Sightings {
    /// Whether `thread` is unlikely to begin a write that blocks in the next moment.
    fn is_quiet(&mut self, thread: Thread, progress: Progress) -> bool {
        let writes = progress.writes();
        if !progress.tends_to_block() {
            return true;
        }
        let fresh = (writes.calls, Instant::now());
        let known = self.writers.entry((thread.pid, thread.id)).or_insert(fresh);
        if known.0 != writes.calls {
            *known = fresh;
        }
        known.1.elapsed() >= QUIET_FOR
    }

    /// The figures from which the watch of `thread` counts. On a busy machine, a thread seldom has
    /// a processor during one short watch. So the last attempt counts, unless it has slept since.
    fn watched_since(&mut self, thread: Thread, now: Progress) -> Progress {
        let last = self.last.remove(&(thread.pid, thread.id));
        last.filter(|last| last.sleeps == now.sleeps && !now.tends_to_block()).unwrap_or(now)
    }

    pub(super) fn retain(&mut self, pids: &[i32]) {
        self.writers.retain(|(pid, _), _| pids.contains(pid));
        self.last.retain(|(pid, _), _| pids.contains(pid));
    }
}

impl Counts {
    fn of(thread: Thread) -> Option<Self> {
        let text = thread.read("io").ok()?;
        let rows = Rows::of(&text);
        let number = |key| rows.value(key)?.parse().ok();
        Some(Self {
            reads: Count { calls: number("syscr:")?, bytes: number("rchar:")? },
            writes: Count { calls: number("syscw:")?, bytes: number("wchar:")? },
        })
    }
}

impl Count {
    fn are_large(self) -> bool {
        self.bytes > self.calls * ATOMIC_BYTES_MAX
    }
}

impl Progress {
    fn of(thread: Thread) -> Option<Self> {
        let counts = Counts::of(thread);
        let faults = faults_in(&thread.read("stat").ok()?)?;
        // This comes last, because a write that blocks shows here first.
        let status = thread.read("status").ok()?;
        let (_, rest) = status.rsplit_once("\nvoluntary_ctxt_switches:")?;
        Some(Self { counts, sleeps: rest.split_whitespace().next()?.parse().ok()?, faults })
    }

    fn writes(&self) -> Count {
        self.counts.unwrap_or_default().writes
    }

    fn tends_to_block(&self) -> bool {
        self.writes().are_large() && self.sleeps * WRITES_PER_SLEEP_MAX >= self.writes().calls
    }
}

/// The fields of proc_pid_stat(5), from the third on.
fn fields_of(stat: &str) -> impl Iterator<Item = &str> {
    stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace()
}

fn faults_in(stat: &str) -> Option<u64> {
    fields_of(stat).nth(10 - 3)?.parse().ok()
}
