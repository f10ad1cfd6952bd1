//! Counts a page once, although several processes of a command have it.
//!
//! The size of a fork includes all pages of its parent. Only a walk through the page tables shows
//! which pages are still shared, and that takes a second for 64 forks of 1 GiB. So such a *count*
//! runs on a thread of its own, and the latest count gives each process a discount. Where nothing
//! is known, the lower figure applies: a new fork shares all that it has. So no command is paused
//! or killed for pages that were counted twice.
//!
//! A command can itself be a fork of another command, its *template*. The template counts in full,
//! so such a command counts only the pages that no other process has.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::{Duration, Instant};

use crate::process::table::{Process, Proportion};

/// After a count, the next one waits this many times as long as it took, for each command that
/// needs counts.
const COUNT_PAUSE_FACTOR: u32 = 20;

/// How many commands of this process need counts.
static COUNTED_COMMANDS: AtomicU32 = AtomicU32::new(0);

/// A process, and whether it is a fork. Its exec ends all sharing.
type Key = (i32, bool);

/// How much of the size of a process belongs to other processes.
#[derive(Debug, Default, Clone, Copy)]
struct Discount {
    anonymous_bytes: u64,
    shared_memory_bytes: u64,
    /// The process's own part of its shared memory, at the last count.
    own_shared_memory_bytes: u64,
}

/// The discounts that a count has found, and how long it has taken.
type Count = (Vec<(Key, Discount)>, Duration);

#[derive(Debug, Default)]
pub(super) struct SharedPages {
    discounts: BTreeMap<Key, Discount>,
    /// The count that is under way, and when it began.
    running: Option<(Receiver<Count>, Instant)>,
    /// When the latest complete count began.
    counted: Option<Instant>,
    due: Option<Instant>,
    needs_counts: bool,
    /// Set if the command is a fork of a template.
    inherited: Option<Inherited>,
}

/// How much the first process of a command still shares with its template. That can only fall.
#[derive(Debug, Clone, Copy)]
struct Inherited {
    pid: i32,
    bytes: u64,
}

fn key_of(process: &Process) -> Key {
    (process.pid, process.is_fork())
}

impl SharedPages {
    /// Says that the first process of the command, `pid`, is a fork of a template.
    pub(super) fn inherit(&mut self, pid: i32) {
        self.inherited = Some(Inherited { pid, bytes: u64::MAX });
    }

    pub(super) fn has_template(&self) -> bool {
        self.inherited.is_some()
    }

    /// The memory of the `processes`, with each page counted once. If they run, it begins a count
    /// when one is due.
    pub(super) fn used_bytes(&mut self, processes: &[Process], do_run: bool, now: Instant) -> u64 {
        self.receive_count(now);
        let discount_of = |process: &Process| {
            let anonymous_bytes = if process.is_fork() { process.anonymous_bytes() } else { 0 };
            let new = Discount { anonymous_bytes, ..Discount::default() };
            (key_of(process), self.discounts.get(&key_of(process)).copied().unwrap_or(new))
        };
        self.discounts = processes.iter().map(discount_of).collect();
        let inherited_bytes = self.inherited.as_mut().map_or(0, |inherited| {
            let own = self.discounts.get(&(inherited.pid, true));
            inherited.bytes =
                own.map_or(inherited.bytes, |it| inherited.bytes.min(it.anonymous_bytes));
            inherited.bytes
        });
        let all = || processes.iter().map(|it| (it, self.discounts[&key_of(it)]));
        let used_bytes = anonymous_bytes(all(), inherited_bytes) + shared_memory_bytes(all());
        let doubtful = all().map(|(process, discount)| {
            let may_share = process.is_fork() || discount.anonymous_bytes > 0;
            if may_share { process.used_bytes() } else { process.shared_memory_bytes() }
        });
        self.set_need(doubtful.sum::<u64>() > (used_bytes / 16).max(1 << 20));
        let is_due = self.running.is_none() && self.due.is_none_or(|due| now >= due);
        if self.needs_counts && do_run && is_due {
            self.begin_count(processes, now);
        }
        used_bytes
    }

    /// Whether the discounts may be those of a time before `moment`.
    pub(super) fn lags_behind(&self, moment: Instant) -> bool {
        self.needs_counts && self.counted.is_none_or(|counted| counted < moment)
    }

    /// If the system refuses a thread, the next measurement tries again.
    fn begin_count(&mut self, processes: &[Process], now: Instant) {
        let with_discount = |it: &Process| (it.clone(), self.discounts[&key_of(it)]);
        let processes = Vec::from_iter(processes.iter().map(with_discount));
        let (sender, receiver) = mpsc::channel();
        let thread = std::thread::Builder::new().name("count".to_owned());
        let has_template = self.has_template();
        self.running = thread
            .spawn(move || sender.send(count(&processes, has_template)))
            .ok()
            .map(|_| (receiver, now));
    }

    fn receive_count(&mut self, now: Instant) {
        let Some((receiver, began)) = &self.running else { return };
        match receiver.try_recv() {
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Disconnected) => {}
            Ok((discounts, time)) => {
                self.counted = Some(*began);
                self.discounts.extend(discounts);
                let commands = COUNTED_COMMANDS.load(Ordering::Relaxed);
                self.due = Some(now + time * COUNT_PAUSE_FACTOR * commands);
            }
        }
        self.running = None;
    }

    fn set_need(&mut self, needs_counts: bool) {
        match (std::mem::replace(&mut self.needs_counts, needs_counts), needs_counts) {
            (false, true) => COUNTED_COMMANDS.fetch_add(1, Ordering::Relaxed),
            (true, false) => COUNTED_COMMANDS.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }
}

impl Drop for SharedPages {
    fn drop(&mut self) {
        self.set_need(false);
    }
}

/// The discounts of the survivors are too high when a process ends, but the command still has its
/// largest process.
fn anonymous_bytes<'a>(
    all: impl Iterator<Item = (&'a Process, Discount)>,
    inherited_bytes: u64,
) -> u64 {
    let (mut sum_bytes, mut largest_bytes) = (0, 0);
    for (process, discount) in all {
        sum_bytes += process.anonymous_bytes().saturating_sub(discount.anonymous_bytes);
        largest_bytes = largest_bytes.max(process.anonymous_bytes());
    }
    sum_bytes.max(largest_bytes.saturating_sub(inherited_bytes))
}

/// A process grows when it reads shared memory that another has written, so growth since the count
/// is not summed up.
fn shared_memory_bytes<'a>(all: impl Iterator<Item = (&'a Process, Discount)>) -> u64 {
    let (mut sum_bytes, mut largest_bytes) = (0, 0);
    for (process, discount) in all {
        let bytes = process.shared_memory_bytes();
        sum_bytes += bytes.min(discount.own_shared_memory_bytes);
        largest_bytes = largest_bytes.max(bytes.saturating_sub(discount.shared_memory_bytes));
    }
    sum_bytes.max(largest_bytes)
}

/// Finds the new discounts of the `processes`, which come with their present ones.
fn count(processes: &[(Process, Discount)], has_template: bool) -> Count {
    let began = Instant::now();
    let discount_of = |(process, present): &(Process, Discount)| {
        let parent = processes.iter().map(|(it, _)| it).find(|it| it.pid == process.parent());
        let (anonymous_bytes, own_shared_memory_bytes) = match process.proportion(parent) {
            Proportion::Counted { own_shared_memory_bytes, unshared_bytes, .. } if has_template => {
                (process.anonymous_bytes().saturating_sub(unshared_bytes), own_shared_memory_bytes)
            }
            Proportion::Counted { others_anonymous_bytes, own_shared_memory_bytes, .. } => {
                (others_anonymous_bytes, own_shared_memory_bytes)
            }
            Proportion::OfParent => (process.anonymous_bytes(), 0),
            // A fork cannot have got more from its parent than the parent has.
            Proportion::Unknown => {
                let most_bytes = parent.map_or(u64::MAX, Process::anonymous_bytes);
                let anonymous_bytes = present.anonymous_bytes.min(most_bytes);
                return (key_of(process), Discount { anonymous_bytes, ..*present });
            }
        };
        let shared_memory_bytes =
            process.shared_memory_bytes().saturating_sub(own_shared_memory_bytes);
        (
            key_of(process),
            Discount { anonymous_bytes, shared_memory_bytes, own_shared_memory_bytes },
        )
    };
    (processes.iter().map(discount_of).collect(), began.elapsed())
}
