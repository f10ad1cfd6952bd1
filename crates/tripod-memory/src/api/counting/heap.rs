//! The heap of tasks, for `tripod-scheduler`. It is not a stable interface.
//!
//! Each attempt of a task has a [`HeapAccount`]. The task's reservation *covers* a part of its bytes. The rest is its
//! *excess*, and a [`HeapCharge`] reserves the excess of all accounts, beyond the limit if necessary. An account that has
//! ended covers nothing, and stays in the table until its last byte is freed.
//!
//! The allocator takes the lock of an account, and that of the free list. So nothing is allocated or freed under them.

mod queued;
mod room;

use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use self::queued::{
    Observer, QueuedRequest, Spend, have_one_manager, observe_waits, reserve_in_turn,
    served_waiters,
};
pub(crate) use self::queued::{report_refusal, report_wait};
pub use self::room::GroupRoom;
use super::table::Table;
use super::tally::not_negative;
use super::{STATIC, UNCOUNTED, thread};
pub use crate::accounting::standstills::Standstills;
use crate::api::budget::Budget;
use crate::api::reserve::Reservation;
use crate::engine::collector;
use crate::engine::housekeeping::ChargedAccount;

/// Threads report, and budgets are charged, in steps of this size.
pub const STEP_BYTES: u64 = 64 << 10;

static ACCOUNTS: Table<Slot> = Table::new();
static FREE: Mutex<FreeList> = Mutex::new(FreeList { first: UNCOUNTED, used: 0 });

#[derive(Default)]
#[repr(align(64))]
struct Slot(Mutex<Account>);

#[derive(Default)]
struct Account {
    /// Negative while another thread has freed what the task's own has not yet reported.
    bytes: i64,
    peak_bytes: i64,
    covered_bytes: i64,
    /// Whether its [`HeapAccount`] exists.
    is_open: bool,
    /// `None` while the slot is free.
    total: Option<Arc<HeapTotal>>,
    next_free: u32,
}

struct FreeList {
    first: u32,
    /// The highest tag so far.
    used: u32,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Changes an account, updates its total, and frees its slot if it is closed and empty.
fn change(tag: u32, edit: impl FnOnce(&mut Account)) {
    let Some(slot) = ACCOUNTS.get(tag).filter(|_| tag != UNCOUNTED) else { return };
    let mut account = lock(&slot.0);
    let before = account.figures();
    edit(&mut account);
    if let Some(total) = &account.total {
        total.replace(before, account.figures());
    }
    let is_over = !account.is_open && account.bytes == 0;
    let Some(total) = account.total.take_if(|_| is_over) else { return };
    let mut free = lock(&FREE);
    account.next_free = std::mem::replace(&mut free.first, tag);
    drop((free, account));
    drop(total);
}

/// Adds `bytes` to an account. On the way there, it had `high_bytes` more than before.
pub(super) fn add(tag: u32, bytes: i64, high_bytes: i64) {
    change(tag, |account| {
        account.peak_bytes = account.peak_bytes.max(account.bytes + high_bytes.max(bytes));
        account.bytes += bytes;
    });
}

impl Account {
    /// Its bytes, its excess, and the covered bytes that it has not allocated.
    fn figures(&self) -> [i64; 3] {
        let beyond_bytes = self.bytes.max(0) - self.covered_bytes;
        [self.bytes, beyond_bytes.max(0), (-beyond_bytes).max(0)]
    }
}

/// Whether the global allocator is a [`CountingAllocator`](crate::CountingAllocator).
pub fn is_counted() -> bool {
    thread::is_counting()
}

/// Counts to no task what `code` allocates.
pub fn uncounted<R>(code: impl FnOnce() -> R) -> R {
    thread::within_task(UNCOUNTED, code)
}

/// The heap of one attempt of a task.
#[derive(Debug)]
pub struct HeapAccount(u32);

/// The figures of a [`HeapAccount`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeapUsage {
    /// What is allocated now.
    pub bytes: u64,
    /// The most that was allocated at once.
    pub peak_bytes: u64,
}

impl HeapAccount {
    /// Opens an account whose bytes are a part of `total`.
    ///
    /// # Panics
    /// If 2³¹ accounts have memory.
    pub fn open(total: &Arc<HeapTotal>) -> Self {
        let tag = loop {
            let mut free = lock(&FREE);
            let first = free.first;
            let Some(slot) = ACCOUNTS.get(first).filter(|_| first != UNCOUNTED) else {
                free.used += 1;
                break free.used;
            };
            // Elsewhere the account is locked first. The thread that has freed it is about to let go.
            if let Ok(account) = slot.0.try_lock() {
                free.first = account.next_free;
                break first;
            }
            drop(free);
            drop(lock(&slot.0));
        };
        assert!(tag < STATIC, "too many tasks have memory");
        let slot = thread::outside_of_accounts(|| ACCOUNTS.get_or_add(tag));
        *lock(&slot.0) =
            Account { is_open: true, total: Some(Arc::clone(total)), ..Account::default() };
        Self(tag)
    }

    /// Counts what this thread allocates while `code` runs.
    pub fn count<R>(&self, code: impl FnOnce() -> R) -> R {
        thread::within_task(self.0, code)
    }

    /// Sets how many of its bytes are reserved elsewhere.
    pub fn cover(&self, bytes: u64) {
        change(self.0, |account| account.covered_bytes = i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// The figures, without up to [`STEP_BYTES`] of each other thread.
    pub fn usage(&self) -> HeapUsage {
        thread::flush();
        let account = lock(&ACCOUNTS.get_or_add(self.0).0);
        HeapUsage {
            bytes: not_negative(account.bytes),
            peak_bytes: not_negative(account.peak_bytes),
        }
    }
}

impl Drop for HeapAccount {
    fn drop(&mut self) {
        change(self.0, |account| (account.is_open, account.covered_bytes) = (false, 0));
    }
}

/// The bytes of several accounts, such as those of a kind of task. The sums order no other memory, so they are Relaxed.
#[derive(Debug, Default)]
pub struct HeapTotal {
    bytes: AtomicI64,
    common: Arc<CommonSums>,
}

/// What a total shares with its siblings.
#[derive(Debug, Default)]
struct CommonSums {
    excess_bytes: AtomicI64,
    unallocated_bytes: AtomicI64,
}

impl HeapTotal {
    /// Creates another total, whose excess is charged together with that of this one.
    pub fn sibling(&self) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicI64::new(0), common: Arc::clone(&self.common) })
    }

    /// What is allocated, also by accounts that have ended.
    pub fn bytes(&self) -> u64 {
        thread::flush();
        not_negative(self.bytes.load(Ordering::Relaxed))
    }

    /// What the reservations of all accounts, also those of its siblings, cover beyond their bytes.
    pub fn unallocated_bytes(&self) -> u64 {
        not_negative(self.common.unallocated_bytes.load(Ordering::Relaxed))
    }

    fn replace(&self, old: [i64; 3], new: [i64; 3]) {
        let sums = [&self.bytes, &self.common.excess_bytes, &self.common.unallocated_bytes];
        for (sum, (old, new)) in sums.into_iter().zip(old.into_iter().zip(new)) {
            if new != old {
                sum.fetch_add(new - old, Ordering::Relaxed);
            }
        }
    }
}

/// Keeps the excess of a [`HeapTotal`] and its siblings reserved, rounded down to [`STEP_BYTES`].
pub struct HeapCharge {
    sums: Arc<CommonSums>,
    reservation: Reservation,
    /// How many calls of `update` the thread that runs it has yet to serve.
    calls: AtomicUsize,
}

impl HeapCharge {
    /// Charges `total` to `budget`, at each [`update`](Self::update), each collection, and each request that takes the lock.
    pub fn new(total: &HeapTotal, budget: &Budget) -> Arc<Self> {
        let (sums, reservation) = (Arc::clone(&total.common), Reservation::empty(budget));
        let charge = Arc::new(Self { sums, reservation, calls: AtomicUsize::new(0) });
        let housekeeping = &budget.engine().housekeeping;
        housekeeping.accounts.add(&charge);
        housekeeping.heaps.get_or_init(Default::default).add(&charge);
        collector::wake();
        charge
    }

    /// What is reserved now.
    pub fn bytes(&self) -> u64 {
        self.reservation.bytes()
    }

    /// Adjusts the reservation, or leaves that to a thread that is at it. Wakes requests that then fit.
    pub fn update(&self) {
        thread::flush();
        // AcqRel, so that the thread at work sees the excess that this one has seen.
        if self.wanted_bytes() == self.bytes() || self.calls.fetch_add(1, Ordering::AcqRel) > 0 {
            return;
        }
        let mut calls = 1;
        while calls > 0 {
            let (wanted, held) = (self.wanted_bytes(), self.bytes());
            if wanted > held {
                self.reservation.grow(wanted - held);
            } else if wanted < held {
                self.reservation.shrink(held - wanted);
            }
            calls = self.calls.fetch_sub(calls, Ordering::AcqRel) - calls;
        }
    }

    fn wanted_bytes(&self) -> u64 {
        not_negative(self.sums.excess_bytes.load(Ordering::Relaxed)) / STEP_BYTES * STEP_BYTES
    }
}

impl ChargedAccount for HeapCharge {
    fn catch_up(&self) {
        self.update();
    }

    fn uncharged_bytes(&self) -> u64 {
        0
    }
}

impl fmt::Debug for HeapCharge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeapCharge").field("reservation", &self.reservation).finish_non_exhaustive()
    }
}
