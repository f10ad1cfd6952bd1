//! Object pools: taking, returning, resetting and expiring objects, and user code that misbehaves.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Barrier, OnceLock};
use std::time::{Duration, Instant};

use tripod_memory::{BuildError, MemoryManager, ObjectPool, ObjectPoolBuilder, Pooled};

use crate::collected_by_hand;

/// Starts a pool that nobody collects.
fn builder<T: Send + 'static>(
    make: impl Fn() -> T + Send + Sync + 'static,
) -> ObjectPoolBuilder<T> {
    collected_by_hand(1).object_pool(make)
}

/// Does all work that is due at `now`, and returns how many objects were dropped.
fn collect(memory: &MemoryManager, now: Instant) -> u64 {
    memory.collect(now, Duration::MAX).objects
}

/// Counts its drops.
struct Counted {
    value: u64,
    drops: Arc<AtomicUsize>,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.drops.fetch_add(1, Ordering::SeqCst);
    }
}

/// A pool of counted objects, and the count.
fn counted(idle_max: usize) -> (ObjectPool<Counted>, Arc<AtomicUsize>) {
    let drops = Arc::new(AtomicUsize::new(0));
    let counter = drops.clone();
    let make = move || Counted { value: 0, drops: counter.clone() };
    let pool = builder(make).idle_max(idle_max).build().expect("it may keep some");
    (pool, drops)
}

#[test]
fn the_object_returned_last_is_taken_first() {
    let pool = builder(|| 0_u32).build().unwrap();
    let mut taken: Vec<Pooled<u32>> = (0..3).map(|_| pool.take()).collect();
    for (number, object) in taken.iter_mut().enumerate() {
        **object = number as u32;
    }
    taken.into_iter().for_each(drop);
    let again = [(); 3].map(|()| pool.take());
    assert_eq!(again.map(|object| *object), [2, 1, 0]);
}

#[test]
fn an_object_is_reset_when_returned() {
    let resets = Arc::new(AtomicUsize::new(0));
    let counter = resets.clone();
    let pool = builder(Vec::<u8>::new)
        .reset(move |bytes| {
            counter.fetch_add(1, Ordering::SeqCst);
            bytes.clear();
        })
        .build()
        .unwrap();
    pool.take().push(1);
    assert_eq!(resets.load(Ordering::SeqCst), 1);
    assert!(pool.take().is_empty());
    assert_eq!(pool.stats().out, 0);
}

#[test]
fn objects_returned_above_idle_max_are_dropped() {
    let (pool, drops) = counted(3);
    let taken: Vec<_> = (0..5).map(|_| pool.take()).collect();
    assert_eq!(pool.stats().out, 5);
    drop(taken);
    assert_eq!(drops.load(Ordering::SeqCst), 2);
    assert_eq!((pool.stats().idle, pool.stats().dropped), (3, 2));
}

#[test]
fn a_pool_that_could_keep_nothing_is_refused() {
    let without_ttl = builder(|| 0).ttl(Duration::ZERO).build();
    assert_matches!(without_ttl, Err(BuildError::ZeroTtl));
    let without_room = builder(|| 0).idle_max(0).build();
    assert_matches!(without_room, Err(BuildError::ZeroIdleMax));
}

#[test]
fn no_ttl_is_too_long() {
    let memory = collected_by_hand(1);
    let pool = memory.object_pool(|| 0).ttl(Duration::MAX).build().unwrap();
    drop(pool.take());
    let start = Instant::now();
    collect(&memory, start);
    assert_eq!(collect(&memory, start + Duration::from_secs(1 << 30)), 0);
}

#[test]
fn objects_in_regular_use_do_not_expire() {
    let memory = collected_by_hand(1);
    let drops = Arc::new(AtomicUsize::new(0));
    let counter = drops.clone();
    let pool =
        memory.object_pool(move || Counted { value: 0, drops: counter.clone() }).build().unwrap();
    let second = Duration::from_secs(1);
    let start = Instant::now();
    let taken: Vec<_> = (0..8).map(|_| pool.take()).collect();
    drop(taken);
    // Thirty seconds of work that needs two objects at a time, so six are not needed.
    for passed in 0..=30 {
        let taken = (pool.take(), pool.take());
        drop(taken);
        collect(&memory, start + second * passed);
    }
    assert_eq!((pool.stats().idle, drops.load(Ordering::SeqCst)), (2, 6));
    collect(&memory, start + second * 62);
    assert_eq!(pool.stats().idle, 0);
    assert_eq!(drops.load(Ordering::SeqCst), 8);
}

#[test]
fn a_panic_in_make_leaves_the_pool_as_it_was() {
    let fails = Arc::new(AtomicBool::new(true));
    let switch = fails.clone();
    let pool = builder(move || {
        assert!(!switch.load(Ordering::SeqCst), "this one cannot be made");
        7
    })
    .build()
    .unwrap();
    assert!(catch_unwind(AssertUnwindSafe(|| pool.take())).is_err());
    assert_eq!((pool.stats().misses, pool.stats().out), (0, 0));
    fails.store(false, Ordering::SeqCst);
    assert_eq!(*pool.take(), 7);
}

#[test]
fn a_panic_in_reset_drops_that_object_and_no_other() {
    let drops = Arc::new(AtomicUsize::new(0));
    let counter = drops.clone();
    let pool = builder(move || Counted { value: 0, drops: counter.clone() })
        .reset(|object| assert_ne!(object.value, 13, "this one cannot be reset"))
        .build()
        .unwrap();
    let good = pool.take();
    let mut bad = pool.take();
    drop(good);
    bad.value = 13;
    assert!(catch_unwind(AssertUnwindSafe(|| drop(bad))).is_err());
    let stats = pool.stats();
    assert_eq!((stats.idle, stats.dropped, stats.out), (1, 1, 0));
    assert_eq!(drops.load(Ordering::SeqCst), 1);
    assert_eq!(pool.take().value, 0);
}

#[test]
fn an_object_held_by_a_panicking_thread_is_not_used_again() {
    let (pool, drops) = counted(8);
    let pool_of_thread = pool.clone();
    let thread = std::thread::spawn(move || {
        let mut object = pool_of_thread.take();
        object.value = 1;
        panic!("half way through");
    });
    assert!(thread.join().is_err());
    assert_eq!(drops.load(Ordering::SeqCst), 1);
    assert_eq!((pool.take().value, pool.stats().dropped), (0, 1));
}

#[test]
fn a_panic_in_the_drop_of_an_expired_object_leaves_the_others_for_the_next_call() {
    let memory = collected_by_hand(1);
    struct Explosive(bool);
    impl Drop for Explosive {
        fn drop(&mut self) {
            assert!(!self.0, "this one cannot be dropped");
        }
    }
    let pool = memory.object_pool(|| Explosive(false)).ttl(Duration::from_secs(1)).build().unwrap();
    let mut first = pool.take();
    let second = pool.take();
    first.0 = true;
    drop(first);
    drop(second);
    let start = Instant::now();
    assert_eq!(collect(&memory, start), 0);
    let later = start + Duration::from_secs(1);
    collect(&memory, later);
    collect(&memory, later);
    assert_eq!((pool.stats().idle, memory.stats().panics), (0, 1));
}

/// If a lock were held, this would deadlock, because there may be only one shard.
#[test]
fn make_reset_and_drop_may_use_the_pool() {
    let memory = collected_by_hand(1);
    struct Chatty;
    static POOL: OnceLock<ObjectPool<Chatty>> = OnceLock::new();
    fn talk() {
        let pool = POOL.get().expect("it is set below");
        assert!(pool.stats().idle <= 1);
    }
    impl Drop for Chatty {
        fn drop(&mut self) {
            talk();
        }
    }
    let make = || {
        talk();
        Chatty
    };
    let ttl = Duration::from_secs(1);
    let pool = POOL.get_or_init(|| {
        memory.object_pool(make).reset(|_| talk()).ttl(ttl).idle_max(1).build().unwrap()
    });
    let start = Instant::now() + ttl;
    // The second one is returned to a full pool, and is dropped.
    drop((pool.take(), pool.take()));
    assert_eq!(pool.stats().dropped, 1);
    collect(&memory, start);
    assert_eq!(collect(&memory, start + ttl), 1);
}

#[test]
fn the_last_handle_drops_idle_objects_and_others_are_dropped_when_returned() {
    let (pool, drops) = counted(8);
    let other_handle = pool.clone();
    let out = pool.take();
    let longer = pool.take();
    drop(pool.take());
    drop(pool);
    assert_eq!(drops.load(Ordering::SeqCst), 0);
    drop(other_handle);
    assert_eq!(drops.load(Ordering::SeqCst), 1);
    assert_eq!(out.value, 0);
    // Another object is still in use. Objects that are returned now must not stay in the
    // unreachable pool.
    drop(out);
    assert_eq!(drops.load(Ordering::SeqCst), 2);
    drop(longer);
    assert_eq!(drops.load(Ordering::SeqCst), 3);
}

#[test]
fn send_only_objects_can_return_on_another_thread() {
    let pool = builder(|| Cell::new(0_u64)).build().unwrap();
    let (to_consumer, objects) = channel::<Pooled<Cell<u64>>>();
    let consumer =
        std::thread::spawn(move || objects.iter().map(|object| object.take()).sum::<u64>());
    for number in 0..1000 {
        let object = pool.take();
        object.set(number);
        to_consumer.send(object).unwrap();
    }
    drop(to_consumer);
    assert_eq!(consumer.join().unwrap(), 999 * 1000 / 2);
    let stats = pool.stats();
    assert_eq!((stats.out, stats.dropped, stats.idle), (0, 0, stats.misses));
    // The consumer's thread has ended, but the objects that it returned still exist.
    let all: Vec<_> = (0..stats.idle).map(|_| pool.take()).collect();
    assert_eq!((pool.stats().misses, pool.stats().idle), (stats.misses, 0));
    drop(all);
}

#[test]
fn an_object_may_come_back_while_its_thread_ends() {
    thread_local! {
        static KEPT: RefCell<Option<Pooled<Counted>>> = const { RefCell::new(None) };
    }
    let (pool, drops) = counted(8);
    let pool_of_thread = pool.clone();
    let thread = std::thread::spawn(move || KEPT.set(Some(pool_of_thread.take())));
    thread.join().unwrap();
    assert_eq!((pool.stats().idle, drops.load(Ordering::SeqCst)), (1, 0));
}

#[test]
fn a_thousand_short_threads_need_as_many_objects_as_ran_at_once() {
    let (pool, drops) = counted(64);
    for _ in 0..250 {
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| pool.take().value += 1);
            }
        });
    }
    let stats = pool.stats();
    assert_eq!((stats.hits + stats.misses, stats.out), (1000, 0));
    // Four are in use at once, and three threads that each move half of a shard hide at most seven.
    assert!(stats.misses <= 8, "{stats:?}");
    assert_eq!(drops.load(Ordering::SeqCst), 0);
    let all = Vec::from_iter((0..stats.idle).map(|_| pool.take()));
    let uses: u64 = all.iter().map(|object| object.value).sum();
    assert_eq!(uses, 1000);
}

#[test]
fn no_object_has_two_owners_while_eight_threads_use_the_pool() {
    let memory = collected_by_hand(1);
    const ROUNDS: usize = 2_000;
    let made = Arc::new(AtomicUsize::new(0));
    let counter = made.clone();
    let make = move || {
        counter.fetch_add(1, Ordering::SeqCst);
        AtomicBool::new(false)
    };
    let pool = memory
        .object_pool(make)
        .reset(|is_held| assert!(is_held.swap(false, Ordering::SeqCst), "reset without a holder"))
        .idle_max(16)
        .ttl(Duration::from_millis(1))
        .build()
        .unwrap();
    let start = Barrier::new(8);
    let began = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let (pool, memory) = (&pool, &memory);
            let start = &start;
            scope.spawn(move || {
                let mut held = Vec::new();
                start.wait();
                for round in 0..ROUNDS {
                    let object = pool.take();
                    assert!(!object.swap(true, Ordering::SeqCst), "two holders");
                    held.push(object);
                    match (round + thread) % 7 {
                        0 => held.clear(),
                        1 => drop(held.pop()),
                        2 => _ = collect(memory, began + Duration::from_millis(round as u64)),
                        _ => drop(held.swap_remove(0)),
                    }
                }
            });
        }
    });
    let stats = pool.stats();
    assert_eq!((stats.out, stats.misses), (0, made.load(Ordering::SeqCst) as u64));
    assert_eq!(stats.hits + stats.misses, 8 * ROUNDS as u64);
    assert!(stats.idle <= 16, "{stats:?}");
}
