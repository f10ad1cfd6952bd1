//! Calls registered spillers to free memory while requests wait.
//!
//! [`Spillers`] holds only [`Weak`] references and skips spillers that no longer exist. Spillers
//! run without a lock, so they may reserve, release and register, and several threads can call this
//! at once. A spiller is never called while it is already running: a spiller that needs memory in
//! order to free memory is not called recursively.
//!
//! The number of bytes that a spiller reports is only a statistic. Before each call of a spiller,
//! the engine reads from its ledger how many bytes are still missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crate::accounting::ledger::NodeId;
use crate::engine::record::BudgetRecord;
use crate::sync::try_lock::TryLock;

/// A holder of memory that can free it on request, such as a cache, or a sort that can continue
/// from a file.
///
/// A spiller is registered with [`Budget::register_spiller`](crate::Budget::register_spiller). It
/// is called while a request waits or a budget is [overdrawn](crate::Reservation::grow), in the
/// background, or by [`collect`](crate::MemoryManager::collect) if background collection is off. No
/// lock is held. The spillers that hold the most are called first, one at a time, until nothing is
/// missing or all have been called. While something is missing, they are called again ten times a
/// second. Requests that do not wait (`acquire`, `try_reserve`) do not call spillers.
///
/// One thread collects for all managers of the process, so nothing else is collected while a
/// spiller runs. A spiller that waits for memory itself may wait forever.
///
/// # Examples
/// ```
/// # use std::sync::Mutex;
/// # use tripod_memory::Spill;
/// /// Pages of which any can be read again.
/// #[derive(Default)]
/// struct PageCache {
///     pages: Mutex<Vec<Box<[u8; 4096]>>>,
/// }
///
/// impl Spill for PageCache {
///     fn spillable_bytes(&self) -> u64 {
///         self.pages.lock().unwrap().len() as u64 * 4096
///     }
///
///     fn spill(&self, wanted_bytes: u64) -> u64 {
///         let mut pages = self.pages.lock().unwrap();
///         let wanted = wanted_bytes.div_ceil(4096).min(pages.len() as u64);
///         let kept = pages.len() - wanted as usize;
///         pages.truncate(kept);
///         wanted * 4096
///     }
/// }
///
/// let cache = PageCache::default();
/// cache.pages.lock().unwrap().extend([Box::new([0; 4096]), Box::new([0; 4096])]);
/// assert_eq!(cache.spill(100), 4096);
/// assert_eq!(cache.spillable_bytes(), 4096);
/// ```
pub trait Spill: Send + Sync {
    /// Returns how many bytes the spiller could free at this moment. If the result is 0, it is not
    /// asked to spill.
    ///
    /// This is called often and should be fast.
    fn spillable_bytes(&self) -> u64;

    /// Frees at least `wanted_bytes`, or as much as possible, by dropping buffers and reservations
    /// before it returns. Returns how many bytes it has freed.
    ///
    /// A panic is caught and counts as 0 bytes; the next spiller is called.
    fn spill(&self, wanted_bytes: u64) -> u64;
}

/// The registered spillers. A clone refers to the same list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spillers {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    list: Mutex<List>,
    /// How many calls of spillers have panicked. This is only a statistic, so accesses are Relaxed.
    panics: AtomicU64,
}

#[derive(Debug, Default)]
struct List {
    next_id: u64,
    /// The spillers by ID, which is the order of registration.
    entries: BTreeMap<u64, Arc<RegisteredSpiller>>,
}

struct RegisteredSpiller {
    spiller: Weak<dyn Spill>,
    /// The budget to which the spiller's bytes are charged. That budget cannot be removed while
    /// this entry exists.
    node: NodeId,
    _budget: Option<Arc<BudgetRecord>>,
    /// Held while the spiller runs.
    lock: TryLock,
}

impl Spillers {
    /// Adds a spiller. It is called until the registration or the spiller itself is dropped.
    pub(crate) fn register<S: Spill + 'static>(
        &self,
        (node, budget): (NodeId, Option<Arc<BudgetRecord>>),
        spiller: &Arc<S>,
    ) -> SpillRegistration {
        let spiller: Arc<dyn Spill> = spiller.clone();
        let spiller = Arc::downgrade(&spiller);
        let entry = Arc::new(RegisteredSpiller {
            spiller,
            node,
            _budget: budget,
            lock: TryLock::default(),
        });
        let mut list = self.shared.lock();
        let id = list.next_id;
        list.next_id += 1;
        list.entries.insert(id, entry);
        SpillRegistration { shared: Arc::downgrade(&self.shared), id }
    }

    /// Calls spillers one at a time, the largest first, until nothing is missing or each useful one
    /// has been called once. Returns the sum of the bytes that they report.
    ///
    /// Before each choice, `wanted` is called with the sum so far, and returns the shortages that
    /// remain, in the order in which to relieve them. The spillers' sizes are read again too, since
    /// one spiller may change the size of another.
    pub(crate) fn relieve(&self, mut wanted: impl FnMut(u64) -> Vec<SpillRequest>) -> u64 {
        let mut given_back: u64 = 0;
        let mut asked = BTreeSet::new();
        loop {
            let choice = wanted(given_back).into_iter().find_map(|wanted| {
                let largest = self.largest(&asked, &*wanted.is_within)?;
                Some((largest, wanted.bytes))
            });
            let Some((largest, bytes)) = choice else { return given_back };
            asked.insert(largest.id);
            given_back = given_back.saturating_add(self.call(&largest, bytes));
        }
    }

    /// Whether no spiller is registered.
    pub(crate) fn is_empty(&self) -> bool {
        self.shared.lock().entries.is_empty()
    }

    /// How many calls of spillers have panicked.
    pub(crate) fn panics(&self) -> u64 {
        self.shared.panics.load(Ordering::Relaxed)
    }

    /// The spiller that can free the most; of equal ones, the first registered.
    fn largest(
        &self,
        asked: &BTreeSet<u64>,
        is_within: &dyn Fn(NodeId) -> bool,
    ) -> Option<Candidate> {
        let mut largest: Option<Candidate> = None;
        for (id, entry) in self.shared.entries() {
            // Skip a spiller that another thread is already calling, because its size is about to
            // change.
            if asked.contains(&id) || entry.lock.is_locked() || !is_within(entry.node) {
                continue;
            }
            let Some(spiller) = entry.spiller.upgrade() else { continue };
            let bytes = self.catch_panic(|| spiller.spillable_bytes());
            if bytes > largest.as_ref().map_or(0, |largest| largest.bytes) {
                largest = Some(Candidate { id, bytes, entry, spiller });
            }
        }
        largest
    }

    /// Calls a spiller, unless another thread is doing so.
    fn call(&self, candidate: &Candidate, wanted_bytes: u64) -> u64 {
        let Some(_guard) = candidate.entry.lock.try_lock() else { return 0 };
        self.catch_panic(|| candidate.spiller.spill(wanted_bytes))
    }

    /// Calls a method of a spiller. A panic is counted, and the result is then 0.
    fn catch_panic(&self, call: impl FnOnce() -> u64) -> u64 {
        // A panic can only leave the spiller's own state inconsistent.
        catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|_| {
            self.shared.panics.fetch_add(1, Ordering::Relaxed);
            0
        })
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, List> {
        // No user code runs under the lock.
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The registered spillers.
    fn entries(&self) -> Vec<(u64, Arc<RegisteredSpiller>)> {
        self.lock().entries.iter().map(|(&id, entry)| (id, entry.clone())).collect()
    }
}

impl fmt::Debug for RegisteredSpiller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegisteredSpiller").field("lock", &self.lock).finish_non_exhaustive()
    }
}

/// A spiller that could be called, kept alive until then.
struct Candidate {
    id: u64,
    bytes: u64,
    entry: Arc<RegisteredSpiller>,
    spiller: Arc<dyn Spill>,
}

/// Bytes that a budget lacks: for a waiting request or task, or to end an overdraft.
pub(crate) struct SpillRequest {
    pub(crate) bytes: u64,
    /// Tells for a budget whether releasing bytes in it would reduce this shortage.
    pub(crate) is_within: Box<dyn Fn(NodeId) -> bool>,
}

/// Keeps a [`Spill`] registered until it is dropped. Comes from
/// [`Budget::register_spiller`](crate::Budget::register_spiller).
///
/// The registration keeps neither the spiller nor the memory manager alive, so the spiller itself
/// may hold it. A call in progress on another thread continues when the registration is dropped. No
/// new call begins afterwards, except for a spiller that had already been chosen.
///
/// # Examples
/// ```
/// # use std::sync::Arc;
/// # use tripod_memory::{MemoryManager, Spill, SpillRegistration};
/// # struct Cache;
/// # impl Spill for Cache {
/// #     fn spillable_bytes(&self) -> u64 { 0 }
/// #     fn spill(&self, _: u64) -> u64 { 0 }
/// # }
/// let memory = MemoryManager::builder().build()?;
/// let cache = Arc::new(Cache);
/// let registration: SpillRegistration = memory.register_spiller(&cache);
/// // It is not called any more.
/// drop(registration);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "a spiller is called only while its registration exists"]
pub struct SpillRegistration {
    shared: Weak<Shared>,
    id: u64,
}

impl Drop for SpillRegistration {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            let entry = shared.lock().entries.remove(&self.id);
            drop(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;
    use std::sync::atomic::AtomicBool;

    use super::*;

    /// Holds bytes, and logs each request in a shared log.
    struct Holder {
        name: &'static str,
        bytes: AtomicU64,
        log: Arc<Mutex<Vec<(&'static str, u64)>>>,
        then: Box<dyn Fn() + Send + Sync>,
    }

    impl Spill for Holder {
        fn spillable_bytes(&self) -> u64 {
            self.bytes.load(Ordering::SeqCst)
        }

        fn spill(&self, wanted_bytes: u64) -> u64 {
            self.log.lock().unwrap().push((self.name, wanted_bytes));
            (self.then)();
            let given_back = wanted_bytes.min(self.bytes.load(Ordering::SeqCst));
            self.bytes.fetch_sub(given_back, Ordering::SeqCst);
            given_back
        }
    }

    /// Spillers and the log of their calls.
    #[derive(Default)]
    struct Fixture {
        spillers: Spillers,
        log: Arc<Mutex<Vec<(&'static str, u64)>>>,
    }

    /// Requests `bytes`, and trusts the reported numbers.
    fn relieve(spillers: &Spillers, bytes: u64) -> u64 {
        relieve_within(spillers, bytes, |_| true)
    }

    fn relieve_within(spillers: &Spillers, bytes: u64, is_within: fn(NodeId) -> bool) -> u64 {
        let rest = |given_back| bytes.saturating_sub(given_back);
        let wanted = |bytes| SpillRequest { bytes, is_within: Box::new(is_within) };
        spillers.relieve(|given_back| {
            Some(rest(given_back)).filter(|&rest| rest > 0).map(wanted).into_iter().collect()
        })
    }

    impl Fixture {
        fn holder(&self, name: &'static str, bytes: u64) -> Arc<Holder> {
            self.holder_that(name, bytes, || ())
        }

        fn holder_that(
            &self,
            name: &'static str,
            bytes: u64,
            then: impl Fn() + Send + Sync + 'static,
        ) -> Arc<Holder> {
            let bytes = AtomicU64::new(bytes);
            let log = self.log.clone();
            Arc::new(Holder { name, bytes, log, then: Box::new(then) })
        }

        #[track_caller]
        fn check(&self, wanted: u64, given_back: u64, asked: &[(&'static str, u64)]) {
            assert_eq!(relieve(&self.spillers, wanted), given_back);
            assert_eq!(std::mem::take(&mut *self.log.lock().unwrap()), asked);
        }
    }

    #[test]
    fn the_largest_is_called_first_and_none_once_there_is_enough() {
        let fixture = Fixture::default();
        let holders =
            [fixture.holder("a", 100), fixture.holder("b", 300), fixture.holder("c", 200)];
        let _kept = holders.each_ref().map(|holder| fixture.spillers.register((0, None), holder));
        fixture.check(0, 0, &[]);
        fixture.check(250, 250, &[("b", 250)]);
        // The holders `a`, `b` and `c` have 100, 50 and 200 bytes left.
        fixture.check(290, 290, &[("c", 290), ("a", 90)]);
        fixture.check(1000, 60, &[("b", 1000), ("a", 950)]);
        fixture.check(1, 0, &[]);
    }

    #[test]
    fn only_spillers_whose_memory_would_help_are_called() {
        let fixture = Fixture::default();
        let here = fixture.holder("here", 100);
        let there = fixture.holder("there", 900);
        let _kept = [
            fixture.spillers.register((3, None), &here),
            fixture.spillers.register((7, None), &there),
        ];
        assert_eq!(relieve_within(&fixture.spillers, 500, |node| node == 3), 100);
        assert_eq!(*fixture.log.lock().unwrap(), [("here", 500)]);
    }

    #[test]
    fn sizes_are_read_again_before_each_choice() {
        let fixture = Fixture::default();
        let small = fixture.holder("small", 10);
        let shared = small.clone();
        let large =
            fixture.holder_that("large", 500, move || shared.bytes.store(400, Ordering::SeqCst));
        let middle = fixture.holder("middle", 100);
        let _kept =
            [&small, &middle, &large].map(|holder| fixture.spillers.register((0, None), holder));
        fixture.check(850, 850, &[("large", 850), ("small", 350)]);
    }

    #[test]
    fn unregistered_and_dropped_spillers_are_not_called() {
        let fixture = Fixture::default();
        let left = fixture.holder("left", 30);
        let gone = fixture.holder("gone", 20);
        let there = fixture.holder("there", 10);
        let registration = fixture.spillers.register((0, None), &left);
        let _kept = [&gone, &there].map(|holder| fixture.spillers.register((0, None), holder));
        drop(registration);
        drop(gone);
        fixture.check(100, 10, &[("there", 100)]);
        let orphan = fixture.spillers.register((0, None), &left);
        drop(fixture);
        drop(orphan);
    }

    #[test]
    fn a_panic_is_counted_and_the_others_are_called() {
        struct Broken;
        impl Spill for Broken {
            fn spillable_bytes(&self) -> u64 {
                panic!("it does not know its size");
            }

            fn spill(&self, _: u64) -> u64 {
                unreachable!("a spiller without bytes is not called");
            }
        }
        let fixture = Fixture::default();
        let bad = fixture.holder_that("bad", 900, || panic!("the file cannot be written"));
        let good = fixture.holder("good", 50);
        let broken = Arc::new(Broken);
        let _kept = [&bad, &good].map(|holder| fixture.spillers.register((0, None), holder));
        fixture.check(40, 40, &[("bad", 40), ("good", 40)]);
        assert_eq!(fixture.spillers.panics(), 1);
        // The spiller that panicked is called again the next time, because the cause may have been
        // temporary.
        let _broken = fixture.spillers.register((0, None), &broken);
        fixture.check(100, 10, &[("bad", 100), ("good", 100)]);
        assert!(fixture.spillers.panics() >= 3);
    }

    #[test]
    fn a_spiller_may_use_the_list_while_it_spills() {
        let fixture = Fixture::default();
        let spillers = fixture.spillers.clone();
        let own = Arc::new(OnceLock::new());
        let own_inside = own.clone();
        let extra = fixture.holder("extra", 1);
        let extra_inside = extra.clone();
        let busy = fixture.holder_that("busy", 100, move || {
            let _registration = spillers.register((0, None), &extra_inside);
            // The spiller `busy` is running, so this calls only the others.
            assert_eq!(relieve(&spillers, 50), 31);
            own_inside
                .get()
                .map(|own: &Mutex<Option<SpillRegistration>>| own.lock().unwrap().take());
        });
        let other = fixture.holder("other", 30);
        let _kept = fixture.spillers.register((0, None), &other);
        own.set(Mutex::new(Some(fixture.spillers.register((0, None), &busy)))).unwrap();
        fixture.check(70, 70, &[("busy", 70), ("other", 50), ("extra", 20)]);
        // `busy` has 30 bytes left, but is no longer registered.
        fixture.check(70, 0, &[]);
    }

    #[test]
    fn no_spiller_is_called_by_two_threads_at_once() {
        const ROUNDS: usize = if cfg!(miri) { 10 } else { 500 };
        struct Alone {
            inside: AtomicBool,
            calls: AtomicU64,
        }
        impl Spill for Alone {
            fn spillable_bytes(&self) -> u64 {
                1
            }

            fn spill(&self, _: u64) -> u64 {
                assert!(!self.inside.swap(true, Ordering::SeqCst), "two at once");
                std::thread::yield_now();
                self.inside.store(false, Ordering::SeqCst);
                self.calls.fetch_add(1, Ordering::SeqCst);
                1
            }
        }
        let spillers = Spillers::default();
        let alone = Arc::new(Alone { inside: AtomicBool::new(false), calls: AtomicU64::new(0) });
        let _kept = spillers.register((0, None), &alone);
        let relieved: u64 = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..4)
                .map(|_| scope.spawn(|| (0..ROUNDS).map(|_| relieve(&spillers, 1)).sum::<u64>()))
                .collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).sum()
        });
        assert_eq!((spillers.panics(), relieved), (0, alone.calls.load(Ordering::SeqCst)));
        assert!(relieved > 0, "at least one call succeeds");
    }
}
