use std::assert_matches;

use tripod_memory::{
    AcquireError, Budget, BudgetError, BuildError, MemoryManager, ReserveError, Spill,
};

use crate::{granted, in_line, manager};

#[test]
fn a_burst_from_the_cache_is_charged_to_its_own_budget() {
    const LEN: usize = 4096;
    let memory = manager(16 << 20);
    let child = memory.budget("child").limit_bytes(8 * LEN as u64).create().unwrap();
    let used_buffers = || [memory.root(), &child].map(|it| it.used_bytes() / LEN as u64);
    // The thread's cache grows from round to round, until it holds the whole burst.
    for _ in 0..200 {
        let mut burst = [(); 64].map(|()| memory.acquire(LEN).unwrap());
        burst.iter_mut().zip(0..).for_each(|(buffer, mark)| buffer[0] = mark);
        assert!(burst.iter().map(|buffer| buffer[0]).eq(0..64), "a slot was given out twice");
        assert_eq!(used_buffers(), [64, 0]);
    }
    let burst = Vec::from_iter((0..64).map_while(|_| child.acquire(LEN).ok()));
    assert_eq!((burst.len(), used_buffers()), (8, [8, 8]));
    drop(burst);
    assert_eq!(used_buffers(), [0, 0]);
}

#[test]
fn every_limit_on_the_path_binds() {
    let memory = manager(1000);
    let outer = memory.budget("outer").limit_bytes(500).create().unwrap();
    let inner = outer.budget("inner").limit_bytes(400).create().unwrap();

    let first = inner.try_reserve(300).unwrap();
    assert_eq!([inner.used_bytes(), outer.used_bytes(), memory.root().used_bytes()], [300; 3]);
    let refused = inner.try_reserve(200).unwrap_err();
    assert_matches!(refused, ReserveError::WouldWait { free_bytes: 100, ref budget, .. } if &**budget == "outer/inner");
    let second = outer.try_reserve(150).unwrap();
    let refused = inner.try_reserve(60).unwrap_err();
    assert_matches!(refused, ReserveError::WouldWait { free_bytes: 50, ref budget, .. } if &**budget == "outer");
    assert_eq!(
        refused.to_string(),
        "60 bytes are not free: budget `outer` has 50, and 0 requests wait"
    );

    drop((first, second));
    assert_eq!([inner.used_bytes(), outer.used_bytes(), memory.root().used_bytes()], [0; 3]);
    assert_eq!(
        [inner.peak_bytes(), outer.peak_bytes(), memory.root().peak_bytes()],
        [300, 450, 450]
    );
}

#[test]
fn buffers_are_charged_by_capacity_to_the_budget_that_acquired_them() {
    let memory = manager(10_000);
    let child = memory.budget("child").limit_bytes(4096).create().unwrap();
    let buffer = child.acquire(4000).unwrap();
    assert_eq!((child.used_bytes(), memory.stats().used_bytes), (4096, 4096));
    assert_matches!(child.acquire(1), Err(AcquireError::OverBudget { free_bytes: 0, .. }));
    assert_matches!(
        child.acquire(5000),
        Err(AcquireError::Unsatisfiable { budget_bytes: 4096, .. })
    );
    assert!(memory.acquire(1).is_ok());
    drop(buffer);
    // Idle memory in the shared pool is charged to no child; the root can use it.
    assert_eq!(child.used_bytes(), 0);
    let hits = memory.stats().hits;
    let _pooled = memory.acquire(4096).unwrap();
    assert_eq!(memory.stats().hits, hits + 1);
}

#[test]
fn a_request_above_a_childs_limit_is_unsatisfiable_at_once() {
    let memory = manager(1000);
    let child = memory.budget("child").limit_bytes(100).create().unwrap();
    let error = child.try_reserve(101).unwrap_err();
    let expected = ReserveError::Unsatisfiable {
        needed_bytes: 101,
        budget_bytes: 100,
        budget: "child".into(),
    };
    assert_eq!(error, expected);
    let reservation = child.try_reserve(60).unwrap();
    assert_matches!(
        reservation.try_grow(50),
        Err(ReserveError::Unsatisfiable { needed_bytes: 110, budget_bytes: 100, .. })
    );
    assert_matches!(reservation.try_grow(u64::MAX), Err(ReserveError::Unsatisfiable { .. }));
    assert_eq!(reservation.bytes(), 60);
}

#[test]
fn a_full_child_does_not_hold_up_its_sibling() {
    let memory = manager(1000);
    let full = memory.budget("full").limit_bytes(100).create().unwrap();
    let sibling = memory.budget("sibling").limit_bytes(100).create().unwrap();
    let held = full.try_reserve(100).unwrap();
    let mut waits = in_line(full.reserve(50));
    let passed = sibling.try_reserve(50).unwrap();
    let passed_too = memory.try_reserve(800).unwrap();
    // The root is short too, but the waiter waits for its own budget first.
    assert!(sibling.try_reserve(50).is_ok());
    drop((held, passed, passed_too));
    assert_eq!(granted(&mut waits).bytes(), 50);
}

#[test]
fn the_same_name_and_limit_is_the_same_budget() {
    let memory = manager(1000);
    let first = memory.budget("cache").limit_bytes(100).create().unwrap();
    let again = memory.clone().budget("cache").limit_bytes(100).create().unwrap();
    let held = first.try_reserve(70).unwrap();
    assert_eq!(again.used_bytes(), 70);
    // The name is taken only among siblings.
    let below = first.budget("cache").limit_bytes(50).create().unwrap();
    assert_eq!((below.path(), below.used_bytes()), ("cache/cache", 0));
    drop(held);
}

#[test]
fn budgets_that_could_not_work_are_refused() {
    let memory = manager(1000);
    memory.budget("taken").limit_bytes(10).create().unwrap();
    let refused = |name: &str, bytes| memory.budget(name).limit_bytes(bytes).create().unwrap_err();
    assert_matches!(refused("zero", 0), BudgetError::ZeroLimit { .. });
    assert_matches!(refused("large", 1001), BudgetError::AboveParent { parent_bytes: 1000, .. });
    assert_eq!(
        refused("taken", 11).to_string(),
        "budget `taken` exists with a limit of 10 bytes, not 11"
    );
    for name in ["", "a/b", "root"] {
        assert_matches!(refused(name, 1), BudgetError::InvalidName { .. });
    }
    let unbuilt = MemoryManager::builder().budget_bytes(0).build();
    assert_matches!(unbuilt, Err(BuildError::ZeroBudget));
}

#[test]
fn an_unlimited_manager_counts_to_the_last_byte() {
    let memory = MemoryManager::builder().build().unwrap();
    drop(memory.acquire(64).unwrap());
    let all = memory.try_reserve(u64::MAX).unwrap();
    assert_eq!((memory.stats().idle_bytes, memory.stats().committed_bytes), (0, u64::MAX));
    assert!(memory.try_reserve(1).is_err());
    assert!(memory.acquire(1).is_err());
    assert!(all.try_grow(1).is_err());
    drop(all);
    assert_eq!(memory.stats().committed_bytes, 0);
}

#[test]
fn customers_may_come_and_go_for_ever() {
    let metrics = tripod_metrics::MetricsCollector::new();
    let memory = MemoryManager::builder().budget_bytes(64 << 20).metrics(&metrics).build().unwrap();
    // More than there is room for at once.
    for number in 0..5000 {
        let customer = memory.budget(&format!("customer-{number}"));
        let customer = customer.limit_bytes(1 << 20).create().unwrap();
        // The thread keeps what it releases for its next request.
        drop((customer.acquire(4096).unwrap(), customer.try_reserve(1000).unwrap()));
        assert_eq!((customer.used_bytes(), customer.peak_bytes()), (0, 5096));
        assert!(number > 0 || metrics.encode_text().contains("customer-0"));
        customer.remove().unwrap();
    }
    assert!(!metrics.encode_text().contains("customer"));
}

/// A spiller that never helps.
struct Nothing;

impl Spill for Nothing {
    fn spillable_bytes(&self) -> u64 {
        0
    }

    fn spill(&self, _wanted_bytes: u64) -> u64 {
        0
    }
}

#[test]
fn a_budget_in_use_is_not_removed() {
    let memory = MemoryManager::builder().build().unwrap();
    let customer = || memory.budget("customer").create().unwrap();
    fn refused<T>(customer: Budget, user: T) {
        let refused = customer.remove().unwrap_err();
        assert_matches!(refused, BudgetError::InUse { .. });
        drop(user);
    }
    refused(customer(), customer());
    let buffer = customer().acquire(10).unwrap();
    refused(customer(), buffer);
    let reservation = customer().try_reserve(10).unwrap();
    refused(customer(), reservation);
    // It could grow.
    let reservation = customer().try_reserve(0).unwrap();
    refused(customer(), reservation);
    let spiller = std::sync::Arc::new(Nothing);
    let registration = customer().register_spiller(&spiller);
    refused(customer(), registration);
    let below = customer().budget("below").create().unwrap();
    refused(customer(), ());
    below.remove().unwrap();
    refused(memory.root().clone(), ());
    customer().remove().unwrap();
    assert_eq!(memory.budget("customer").limit_bytes(7).create().unwrap().limit_bytes(), 7);
}

#[test]
fn threads_that_remove_each_others_budgets_lose_no_byte() {
    let memory = MemoryManager::builder().budget_bytes(64 << 20).build().unwrap();
    let removed = std::thread::scope(|scope| {
        let threads = [0, 1, 2].map(|thread| {
            let memory = &memory;
            scope.spawn(move || {
                let mut removed = 0;
                for round in 0..2000 {
                    let customer =
                        memory.budget(["a", "b"][(round + thread) % 2]).create().unwrap();
                    let buffer = customer.acquire(100 * (thread + 1)).unwrap();
                    drop((buffer, customer.try_reserve(50).unwrap()));
                    removed += usize::from(customer.remove().is_ok());
                }
                removed
            })
        });
        threads.map(|thread| thread.join().unwrap()).iter().sum::<usize>()
    });
    assert!(removed > 0);
    for name in ["a", "b"] {
        let customer = memory.budget(name).create().unwrap();
        assert_eq!(customer.used_bytes(), 0, "{name}");
        customer.remove().unwrap();
    }
    assert_eq!(memory.stats().reserved_bytes, 0);
}
