//! Notices a *handoff*: a poll that passes work to `tokio::spawn`, `spawn_blocking` or a new
//! thread. Pausing the task does not stop such work.
//!
//! tokio does not announce a spawn, but two signs show it:
//!
//! - tokio allocates each task as a block that is padded to cache lines, which a counting allocator
//!   sees at no cost. The only other common blocks of that sort belong to channels, whose sizes are
//!   measured once.
//! - tokio numbers its tasks in order. That number and the number of threads show the remaining
//!   handoffs, but cost some microseconds. Other threads change them too, so a poll can be mistaken
//!   for a handoff, which only delays similar tasks.

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use tokio::sync::mpsc;
use tokio::task::LocalSet;
use tripod_memory::heap::{HeapAccount, HeapTotal, take_padded_sizes, uncounted};
use tripod_os::own_threads;

use super::lock;

/// How many tokio tasks the schedulers have spawned for their own work.
static OWN_SPAWNS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// If the current poll has made such a spawn, the padded blocks that it had allocated before.
    static BEFORE_OWN_SPAWN: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs code that spawns one tokio task for the scheduler. That is no handoff of the task which is
/// being polled: the blocking task that it has submitted is measured and held back by itself.
pub(crate) fn own_spawn<R>(spawn: impl FnOnce() -> R) -> R {
    BEFORE_OWN_SPAWN.set(Some(BEFORE_OWN_SPAWN.get().unwrap_or(0) | take_padded_sizes()));
    OWN_SPAWNS.fetch_add(1, Relaxed);
    let result = spawn();
    take_padded_sizes();
    result
}

#[derive(Debug)]
pub(super) struct Handoffs {
    /// The padded blocks of channels, as [`take_padded_sizes`] reports them.
    channel_sizes: u64,
    /// Whether the allocator sees any blocks.
    is_counted: bool,
}

/// Takes the number out of the ID of a tokio task.
#[derive(Default)]
struct IdNumber(u64);

impl Hasher for IdNumber {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.try_into().map_or(0, u64::from_ne_bytes);
    }
}

/// How many tokio tasks the process has spawned. This spawns a task that never runs, and leaves
/// out such tasks and those of [`own_spawn`].
fn spawned_tasks() -> u64 {
    static PROBES: Mutex<u64> = Mutex::new(0);
    let mut number = IdNumber::default();
    uncounted(|| {
        let (tasks, mut probes) = (LocalSet::new(), lock(&PROBES));
        tasks.spawn_local(async {}).id().hash(&mut number);
        *probes += 1;
        number.finish().wrapping_sub(*probes + OWN_SPAWNS.load(Relaxed))
    })
}

impl Handoffs {
    pub(super) fn new(is_counted: bool) -> Self {
        take_padded_sizes();
        HeapAccount::open(&Arc::<HeapTotal>::default()).count(|| {
            std::hint::black_box((mpsc::channel::<()>(1), mpsc::unbounded_channel::<()>()));
        });
        Self { channel_sizes: take_padded_sizes(), is_counted }
    }

    /// Runs a poll, and also returns whether it is pending after a handoff. A watch that
    /// `is_thorough` uses both signs.
    #[inline]
    pub(super) fn watch<R>(
        &self,
        is_thorough: bool,
        poll: impl FnOnce() -> Poll<R>,
    ) -> (Poll<R>, bool) {
        let before = is_thorough.then(|| (spawned_tasks(), own_threads::count()));
        take_padded_sizes();
        BEFORE_OWN_SPAWN.set(None);
        let result = poll();
        let before_own_spawn = BEFORE_OWN_SPAWN.get();
        let sizes = take_padded_sizes() | before_own_spawn.unwrap_or(0);
        let has_more_workers = |(tasks, threads)| {
            ((sizes != 0 || !self.is_counted) && spawned_tasks() != tasks)
                || (before_own_spawn.is_none() && own_threads::count() > threads)
        };
        let is_handoff = result.is_pending()
            && (sizes & !self.channel_sizes != 0 || before.is_some_and(has_more_workers));
        (result, is_handoff)
    }
}
