//! The heap of tasks, for `tripod-scheduler`. It is not a stable interface.
//!
//! Each attempt of a task has a [`HeapAccount`]. An account that has ended stays in the table until
//! its last byte is freed. A [`HeapLoad`] adds up all accounts of a scheduler, and the heap outside
//! of them.
//!
//! The allocator takes the lock of an account. So nothing may be allocated or freed while such a
//! lock is held.

mod load;
mod room;

use std::cell::Cell;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use tripod_os::memory::avoid_huge_pages;

pub use self::load::{HeapLoad, Load, outside_bytes};
pub use self::room::{GroupRoom, Margin};
pub use super::brake::{note_async_thread, waiting_threads};
pub use super::outside::{allocated_outside_bytes, take_outside_changes};
use super::sum::{AllLines, Shard, Sum, not_negative};
use super::table::ChunkedArray;
use super::{UNCOUNTED, free_tags, thread};

/// The granularity of the heap's figures. A thread reports its allocations once they add up to this
/// many bytes, and the sums that count against a budget are rounded down to multiples of it.
pub const STEP_BYTES: u64 = 64 << 10;

static ACCOUNTS: ChunkedArray<Slot> = ChunkedArray::new();
/// The heap of all tasks of the process.
pub(super) static OF_ALL_TASKS: Sum<AllLines> = Sum::new();

thread_local! {
    static CONSUMED_BYTES: Cell<u64> = const { Cell::new(0) };
}

#[derive(Default)]
#[repr(align(128))]
struct Slot(Mutex<Account>);

#[derive(Default)]
struct Account {
    /// The allocated bytes. This is negative while another thread has freed memory that the task's
    /// own thread has not reported yet.
    bytes: i64,
    peak_bytes: i64,
    /// The bytes that a reservation in the budget has already paid for.
    covered_bytes: i64,
    /// The account counts for at least this many bytes, even before it has allocated that much.
    expected_bytes: i64,
    /// The peak since [`HeapAccount::begin_stage`].
    stage_peak_bytes: i64,
    consumed_bytes: u64,
    /// How many [`HeapAccount`]s exist for this entry.
    handles: u32,
    /// The total to which the account's bytes are added. A free slot keeps its total, because the
    /// next account usually has the same one, whose reference count all threads share.
    total: Option<Arc<HeapTotal>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Changes an account, updates its total, and frees its slot if it is closed and empty.
#[inline]
fn change(tag: u32, edit: impl FnOnce(&mut Account)) {
    let Some(slot) = ACCOUNTS.get(tag).filter(|_| tag != UNCOUNTED) else { return };
    let mut account = lock(&slot.0);
    let (before, was_free) = (account.amounts(), account.is_free());
    edit(&mut account);
    if let Some(total) = &account.total {
        total.replace(thread::shard(), before, account.amounts());
    }
    if account.is_free() && !was_free {
        drop(account);
        free_tags::give_back(tag);
    }
}

/// Adds `bytes` to an account. `high_bytes` is the highest that the change was in between, which
/// counts for the peak. Returns that peak.
#[inline]
pub(super) fn add(tag: u32, bytes: i64, high_bytes: i64) -> i64 {
    if tag == UNCOUNTED {
        super::outside::add(bytes);
        return 0;
    }
    let mut peak_bytes = 0;
    OF_ALL_TASKS.add(thread::shard(), bytes);
    super::brake::note_change(bytes);
    change(tag, |account| {
        account.stage_peak_bytes =
            account.stage_peak_bytes.max(account.bytes + high_bytes.max(bytes));
        account.peak_bytes = account.peak_bytes.max(account.stage_peak_bytes);
        account.bytes += bytes;
        peak_bytes = account.peak_bytes;
    });
    peak_bytes
}

/// Subtracts memory that was freed by other code than the account's own task. Such memory is
/// *consumed*.
pub(super) fn consume(tag: u32, bytes: i64) {
    if tag == UNCOUNTED {
        return super::outside::add(-bytes);
    }
    OF_ALL_TASKS.add(thread::shard(), -bytes);
    super::brake::note_change(-bytes);
    CONSUMED_BYTES.set(CONSUMED_BYTES.get() + not_negative(bytes));
    change(tag, |account| {
        account.bytes -= bytes;
        account.consumed_bytes += not_negative(bytes);
        if let Some(total) = &account.total {
            total.common.consumed_bytes.add(thread::shard(), bytes);
        }
    });
}

/// How much memory of other tasks this thread has freed so far.
pub fn consumed_by_thread_bytes() -> u64 {
    thread::flush();
    CONSUMED_BYTES.get()
}

impl Account {
    fn is_free(&self) -> bool {
        self.handles == 0 && self.bytes == 0
    }

    fn amounts(&self) -> Amounts {
        let Self { bytes, covered_bytes, expected_bytes, .. } = *self;
        Amounts { bytes, covered_bytes, expected_bytes }
    }
}

/// The fields of an [`Account`] that count in the totals.
#[derive(Clone, Copy)]
struct Amounts {
    bytes: i64,
    covered_bytes: i64,
    expected_bytes: i64,
}

impl Amounts {
    /// The account's contributions to the three [`CommonSums`].
    fn figures(self) -> [i64; 3] {
        let bytes = self.bytes.max(0);
        let reserved_bytes = self.covered_bytes.max(self.expected_bytes);
        [
            (bytes - reserved_bytes).max(0),
            (reserved_bytes - bytes).max(0),
            reserved_bytes - self.covered_bytes,
        ]
    }
}

/// Whether the global allocator is a [`CountingAllocator`](crate::CountingAllocator).
pub fn is_counted() -> bool {
    thread::is_counting()
}

/// Runs `code` without counting its allocations towards any task.
#[inline]
pub fn uncounted<R>(code: impl FnOnce() -> R) -> R {
    thread::outside_of_tasks(code)
}

/// The heap of one attempt of a task. Clones refer to the same account.
#[derive(Debug)]
pub struct HeapAccount(u32);

/// The figures of a [`HeapAccount`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeapUsage {
    /// The bytes that are allocated now.
    pub bytes: u64,
    /// The most bytes that were allocated at once.
    pub peak_bytes: u64,
    /// The most bytes that were allocated at once since [`HeapAccount::begin_stage`].
    pub stage_peak_bytes: u64,
    /// How many of the account's bytes other code has freed so far.
    pub consumed_bytes: u64,
}

impl HeapAccount {
    /// Opens an account whose bytes are a part of `total`.
    ///
    /// # Panics
    /// If 2³¹ accounts have memory.
    pub fn open(total: &Arc<HeapTotal>) -> Self {
        let tag = free_tags::take();
        let add_slot = || thread::outside_of_tasks(|| ACCOUNTS.get_or_add(tag));
        let mut account = lock(&ACCOUNTS.get(tag).unwrap_or_else(add_slot).0);
        let mut kept = account.total.take();
        let _replaced = kept.take_if(|kept| !Arc::ptr_eq(kept, total));
        let total = kept.or_else(|| Some(Arc::clone(total)));
        *account = Account { handles: 1, total, ..Account::default() };
        drop(account);
        Self(tag)
    }

    /// Runs `code`, and counts this thread's allocations towards the account meanwhile.
    pub fn count<R>(&self, code: impl FnOnce() -> R) -> R {
        thread::within_task(self.0, code).0
    }

    /// Like [`count`](Self::count), and also returns the account's peak if `code` may have raised
    /// it. That saves the lock of [`usage`](Self::usage).
    #[inline]
    pub fn count_with_peak<R>(&self, code: impl FnOnce() -> R) -> (R, u64) {
        let (result, peak_bytes) = thread::within_task(self.0, code);
        (result, not_negative(peak_bytes))
    }

    /// Sets how many of the account's bytes are already paid for by a reservation.
    pub fn cover(&self, bytes: u64) {
        change(self.0, |account| account.covered_bytes = i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Makes the account count for at least `bytes`, even while it has allocated less.
    pub fn expect(&self, bytes: u64) {
        change(self.0, |account| account.expected_bytes = i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Resets the stage's peak to the bytes that are allocated now.
    pub fn begin_stage(&self) {
        change(self.0, |account| account.stage_peak_bytes = account.bytes);
    }

    /// Returns the account's figures. They may lack up to [`STEP_BYTES`] that each other thread has
    /// not reported yet.
    pub fn usage(&self) -> HeapUsage {
        thread::flush();
        let account = lock(&ACCOUNTS.get_or_add(self.0).0);
        HeapUsage {
            bytes: not_negative(account.bytes),
            peak_bytes: not_negative(account.peak_bytes),
            stage_peak_bytes: not_negative(account.stage_peak_bytes),
            consumed_bytes: account.consumed_bytes,
        }
    }
}

impl Clone for HeapAccount {
    fn clone(&self) -> Self {
        change(self.0, |account| account.handles += 1);
        Self(self.0)
    }
}

impl Drop for HeapAccount {
    fn drop(&mut self) {
        change(self.0, |account| {
            account.handles -= 1;
            if account.handles == 0 {
                (account.covered_bytes, account.expected_bytes) = (0, 0);
            }
        });
    }
}

/// The bytes of several accounts, such as all tasks of one kind. The sums synchronise no other
/// memory, so all accesses are Relaxed.
#[derive(Debug, Default)]
pub struct HeapTotal {
    bytes: Sum,
    /// The larger total that includes this one.
    whole: Option<Arc<Self>>,
    common: Arc<CommonSums>,
}

/// The sums over all accounts of a scheduler.
#[derive(Debug, Default)]
struct CommonSums {
    /// Bytes that are allocated, but neither covered by a reservation nor expected.
    excess_bytes: Sum,
    /// Bytes that are covered by a reservation or expected, but not allocated yet.
    unallocated_bytes: AtomicI64,
    /// Bytes that are expected, but not covered by a reservation.
    expected_bytes: AtomicI64,
    consumed_bytes: Sum,
}

impl HeapTotal {
    /// Creates a total whose bytes count for this one too.
    pub fn part(self: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self {
            bytes: Sum::default(),
            whole: Some(Arc::clone(self)),
            common: Arc::clone(&self.common),
        })
    }

    /// The allocated bytes, including those of accounts that have ended.
    pub fn bytes(&self) -> u64 {
        thread::flush();
        self.bytes.bytes()
    }

    /// The bytes that all accounts of the scheduler have reserved and not yet allocated.
    pub fn unallocated_bytes(&self) -> u64 {
        not_negative(self.common.unallocated_bytes.load(Ordering::Relaxed))
    }

    /// The bytes that all accounts of the scheduler have allocated beyond their reservations,
    /// rounded down to whole steps.
    pub fn excess_bytes(&self) -> u64 {
        thread::flush();
        self.common.excess_bytes.bytes() / STEP_BYTES * STEP_BYTES
    }

    /// How many bytes of the scheduler's accounts were freed so far by other code than the task
    /// that allocated them.
    pub fn consumed_bytes(&self) -> u64 {
        self.common.consumed_bytes.bytes()
    }

    /// How many accounts of this total are open or still have memory.
    #[cfg(test)]
    pub(super) fn accounts(self: &Arc<Self>) -> usize {
        let is_own =
            |account: &Account| account.total.as_ref().is_some_and(|it| Arc::ptr_eq(it, self));
        let accounts = (0..).map_while(|tag| ACCOUNTS.get(tag)).map(|slot| lock(&slot.0));
        accounts.filter(|account| is_own(account) && !account.is_free()).count()
    }

    #[inline(always)]
    fn replace(&self, shard: Shard, old: Amounts, new: Amounts) {
        let common = &*self.common;
        if new.bytes != old.bytes {
            let mut next = Some(self);
            while let Some(total) = next {
                total.bytes.add(shard, new.bytes - old.bytes);
                next = total.whole.as_deref();
            }
        }
        if old.covered_bytes | old.expected_bytes | new.covered_bytes | new.expected_bytes == 0 {
            return common.excess_bytes.add(shard, new.bytes.max(0) - old.bytes.max(0));
        }
        common.replace(shard, old.figures(), new.figures());
    }
}

impl CommonSums {
    #[cold]
    fn replace(&self, shard: Shard, old: [i64; 3], new: [i64; 3]) {
        self.excess_bytes.add(shard, new[0] - old[0]);
        for (figure, sum) in [(1, &self.unallocated_bytes), (2, &self.expected_bytes)] {
            if new[figure] != old[figure] {
                sum.fetch_add(new[figure] - old[figure], Ordering::Relaxed);
            }
        }
    }
}
