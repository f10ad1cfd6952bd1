//! A lock without waiting, for work that only one thread does at a time.

use crate::sync::{AtomicBool, Ordering};

/// A lock that can only be tried. User code may run while it is held: if that code tries to take it
/// again, it gets `None` and does not deadlock.
#[derive(Debug, Default)]
pub(crate) struct TryLock {
    // The Acquire of locking pairs with the Release of unlocking, as in any lock.
    is_locked: AtomicBool,
}

impl TryLock {
    /// Takes the lock until the guard is dropped; `None` if it is taken.
    pub(crate) fn try_lock(&self) -> Option<TryLockGuard<'_>> {
        let acquire = Ordering::Acquire;
        let relaxed = Ordering::Relaxed;
        let free = self.is_locked.compare_exchange(false, true, acquire, relaxed);
        // The guard is created only on success, since dropping a guard releases the lock.
        free.is_ok().then(|| TryLockGuard(self))
    }

    /// Whether the lock is taken.
    pub(crate) fn is_locked(&self) -> bool {
        self.is_locked.load(Ordering::Relaxed)
    }
}

/// Releases the lock when it is dropped.
#[derive(Debug)]
pub(crate) struct TryLockGuard<'a>(&'a TryLock);

impl Drop for TryLockGuard<'_> {
    fn drop(&mut self) {
        self.0.is_locked.store(false, Ordering::Release);
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_failed_attempt_does_not_release_the_lock() {
        let lock = TryLock::default();
        let guard = lock.try_lock();
        assert!(guard.is_some());
        for _ in 0..3 {
            assert!(lock.try_lock().is_none());
            assert!(lock.is_locked());
        }
        drop(guard);
        assert!(!lock.is_locked() && lock.try_lock().is_some());
    }
}

#[cfg(all(test, loom))]
#[allow(unsafe_code, reason = "loom checks for concurrent access")]
mod model {
    use std::sync::Arc;

    use loom::cell::UnsafeCell;
    use loom::thread;

    use super::*;

    /// Work that needs the lock, and sees the result of the previous thread.
    struct Work {
        lock: TryLock,
        done: UnsafeCell<u32>,
    }

    // SAFETY: `done` is accessed only with the lock held.
    unsafe impl Sync for Work {}

    impl Work {
        /// Returns whether this thread got the lock.
        fn attempt(&self) -> bool {
            let guard = self.lock.try_lock();
            if guard.is_some() {
                // SAFETY: the lock is held, so the pointer is unique; loom checks that.
                self.done.with_mut(|done| unsafe { *done += 1 });
            }
            guard.is_some()
        }
    }

    #[test]
    fn only_one_thread_works_at_a_time() {
        loom::model(|| {
            let work = Arc::new(Work { lock: TryLock::default(), done: UnsafeCell::new(0) });
            let others = [(); 2].map(|()| {
                let work = Arc::clone(&work);
                thread::spawn(move || u32::from(work.attempt()) + u32::from(work.attempt()))
            });
            let own = u32::from(work.attempt());
            let all = others.map(|other| other.join().unwrap()).iter().sum::<u32>() + own;
            // SAFETY: the other threads have ended.
            assert_eq!(work.done.with(|done| unsafe { *done }), all);
            assert!(all > 0 && work.lock.try_lock().is_some());
        });
    }
}
