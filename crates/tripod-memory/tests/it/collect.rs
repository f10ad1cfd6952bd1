//! Collections of everything except idle memory.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tripod_memory::{BuildError, MemoryManager};
use tripod_testing::wait_until;

use crate::collected_by_hand;

const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_secs(10);

#[test]
fn objects_of_a_managers_pool_are_dropped_in_bounded_steps() {
    let memory = collected_by_hand(1 << 20);
    let pool = memory.object_pool(|| vec![0_u8; 10]).ttl(SECOND).build().unwrap();
    drop((0..100).map(|_| pool.take()).collect::<Vec<_>>());
    let start = Instant::now();
    assert_eq!(memory.collect(start, STEP).objects, 0);
    // Even without any time, a step makes progress, and reports that there is more to do.
    let step = memory.collect(start + SECOND, Duration::ZERO);
    assert!(step.objects > 0 && step.objects < 100 && !step.is_finished, "{step:?}");
    let rest = memory.collect(start + SECOND, STEP);
    assert_eq!((step.objects + rest.objects, rest.is_finished), (100, true));
    assert_eq!((pool.stats().idle, pool.stats().expired), (0, 100));
}

#[test]
fn a_panic_in_a_destructor_affects_nothing_else() {
    struct Explosive(bool);
    impl Drop for Explosive {
        fn drop(&mut self) {
            assert!(!self.0, "it explodes");
        }
    }
    let memory = collected_by_hand(1 << 20);
    let made = Arc::new(AtomicUsize::new(0));
    let count = made.clone();
    let make = move || Explosive(count.fetch_add(1, Ordering::SeqCst) == 0);
    let pool = memory.object_pool(make).ttl(SECOND).build().unwrap();
    let other = memory.object_pool(String::new).ttl(SECOND).build().unwrap();
    drop((pool.take(), pool.take(), other.take()));
    let start = Instant::now();
    memory.collect(start, STEP);
    memory.collect(start + SECOND, STEP);
    memory.collect(start + 2 * SECOND, STEP);
    assert_eq!((pool.stats().idle, other.stats().idle, memory.stats().panics), (0, 0, 1));
}

#[test]
fn a_pool_that_is_gone_or_outlives_its_manager_is_ignored() {
    let memory = collected_by_hand(1 << 20);
    let pool = memory.object_pool(String::new).ttl(SECOND).build().unwrap();
    drop(memory.object_pool(String::new).ttl(SECOND).build().unwrap());
    memory.collect(Instant::now(), STEP);
    drop(memory);
    drop(pool.take());
    assert_eq!(pool.stats().idle, 1);
}

#[test]
fn the_background_collects_a_pool_while_the_manager_has_no_memory_at_all() {
    let memory = MemoryManager::builder().build().unwrap();
    let pool = memory.object_pool(String::new).ttl(Duration::from_millis(8)).build().unwrap();
    for round in 1..=3 {
        // It sleeps after each round, because nothing is left to collect.
        drop(pool.take());
        wait_until(|| pool.stats().expired >= round);
    }
    assert_eq!(memory.stats().committed_bytes, 0);
}

#[test]
fn impossible_times_to_live_are_refused_and_long_ones_accepted() {
    let builder = MemoryManager::builder;
    assert_matches!(builder().ttl(Duration::ZERO).build(), Err(BuildError::ZeroTtl));
    let zero_class = builder().class_ttl(64, Duration::ZERO).build();
    assert_matches!(zero_class, Err(BuildError::ZeroTtl));
    let too_large = builder().class_ttl(usize::MAX, SECOND).build();
    assert_matches!(too_large, Err(BuildError::NoClass { size_bytes: usize::MAX }));

    let memory = builder().ttl(SECOND).class_ttl(4096, Duration::MAX).background_collection(false);
    let memory = memory.build().unwrap();
    drop((memory.acquire(4096).unwrap(), memory.acquire(65_536).unwrap()));
    let start = Instant::now();
    for second in 0..20 {
        memory.collect(start + second * SECOND, STEP);
    }
    assert_eq!(memory.stats().idle_bytes, 4096);
}
