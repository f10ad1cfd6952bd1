//! The caches of the calling thread.
//!
//! There are two thread-local variables. One is a table of pointers, indexed by engine number. The
//! fast path reads it, and it has no destructor, so reading it takes one instruction. The other is
//! the list of caches behind those pointers; its destructor returns everything when the thread
//! ends. Only the thread itself accesses either.
//!
//! An engine's number is reused after its end. Until then the list keeps the engine alive, and the
//! entry is removed with it, so an entry never refers to an earlier engine. An engine whose number
//! is above [`NUMBER_MAX`] has no entry; its caches are found in the list.
#![allow(unsafe_code, reason = "the fast path reads pointers from the thread's table")]

use std::cell::{Cell, RefCell};
use std::ptr;
use std::sync::Arc;

use crate::cache::Cache;
use crate::engine::Engine;
use crate::sys::heap::FallibleArc;

/// The highest engine number with an entry in the table. A buffer handle has 8 bits for it. Under
/// Miri the limit is low, so that tests cover engines above it.
pub(crate) const NUMBER_MAX: u32 = if cfg!(miri) { 2 } else { 253 };

/// A table entry that is always empty, so that lookups with it miss the fast path. It serves
/// engines with a number above `NUMBER_MAX`, and buffers that have no size class or belong to a
/// budget below the root.
pub(crate) const NO_ENTRY: u8 = NUMBER_MAX as u8 + 1;

/// A second table entry that is always empty. Its index marks buffers that are wiped on release.
pub(crate) const WIPING_ENTRY: u8 = NO_ENTRY + 1;

const ENTRIES: usize = WIPING_ENTRY as usize + 1;

/// Thread-local storage for loom's threads, which are not threads of the system.
#[cfg(loom)]
macro_rules! thread_local {
    ($(static $name:ident: $t:ty = const { $init:expr };)*) => {
        loom::thread_local! { $(static $name: $t = $init;)* }
    };
}

thread_local! {
    static TABLE: [Cell<*const Cache>; ENTRIES] = const { [const { Cell::new(ptr::null()) }; ENTRIES] };
    static OWNED: RefCell<Owned> = const { RefCell::new(Owned(Vec::new())) };
}

/// The table index for an engine number.
pub(crate) fn entry(number: u32) -> u8 {
    number.min(NUMBER_MAX + 1) as u8
}

/// Runs `work` on the calling thread's cache of the engine with this entry; `None` if there is
/// none.
///
/// `work` must not call functions that access the table or the list.
#[inline(always)]
pub(crate) fn with_cache<R>(entry: u8, work: impl FnOnce(&Cache) -> R) -> Option<R> {
    // The compiler inlines `with` only if its closure is as small as this.
    let cache = TABLE.with(|table| table[usize::from(entry)].get());
    // SAFETY: an entry is null or points to a cache in the list `OWNED`. Only `own` and the end of
    // the thread remove caches from it, and they clear the entry first; `work` calls neither.
    unsafe { cache.as_ref() }.map(work)
}

/// Hands cached memory back to the engine with this `entry`. A reclaimer asked for that memory
/// while the calling thread was in the middle of using its cache.
///
/// Yielding wakes tasks, which may end the engine and the cache. Both are kept alive until this
/// function returns, and the caller borrows neither.
#[cold]
#[inline(never)]
pub(crate) fn yield_revoked(entry: u8) {
    let held = OWNED.try_with(|owned| owned.try_borrow().ok()?.held(entry.into()));
    if let Ok(Some((engine, cache))) = held {
        engine.yield_revoked(&cache, true);
    }
}

/// The calling thread's cache of `engine`, created if necessary.
///
/// `None` if the engine is closed, there is no memory for a cache, or the thread is ending and its
/// thread-local storage is gone.
pub(crate) fn own(engine: &Engine) -> Option<FallibleArc<Cache>> {
    // In a loom model, threads have caches only on request, because trying all interleavings with
    // caches takes long.
    if cfg!(loom) { known(engine) } else { known_or_new(engine) }
}

/// Creates a cache for the calling thread of a model, as [`own`] does elsewhere.
#[cfg(all(test, loom))]
pub(crate) fn attach(engine: &Engine) -> FallibleArc<Cache> {
    known_or_new(engine).expect("the engine is open")
}

fn known(engine: &Engine) -> Option<FallibleArc<Cache>> {
    let cache = OWNED.try_with(|owned| owned.try_borrow().ok()?.find(engine));
    cache.ok().flatten()
}

fn known_or_new(engine: &Engine) -> Option<FallibleArc<Cache>> {
    let mut ended = Vec::new();
    let cache = OWNED.try_with(|owned| {
        let mut owned = owned.try_borrow_mut().ok()?;
        if let Some(known) = owned.find(engine) {
            return Some(known);
        }
        let owned = &mut owned.0;
        owned.try_reserve(1).ok()?;
        let (engine, cache) = engine.register()?;
        // Collect the caches of closed engines. Those that do not fit into `ended`, because its
        // allocation failed, are removed next time.
        ended.try_reserve(owned.len()).ok();
        let room = ended.capacity();
        ended.extend(owned.extract_if(.., |(engine, _)| engine.is_closed()).take(room));
        ended.iter().for_each(|(engine, _)| withdraw(engine));
        publish(&engine, &cache);
        owned.push((engine, cache.clone()));
        Some(cache)
    });
    // Dropping these may end an engine and run user code, so the list must not be borrowed.
    drop(ended);
    cache.ok().flatten()
}

fn publish(engine: &Engine, cache: &FallibleArc<Cache>) {
    if engine.number() <= NUMBER_MAX {
        let entry = usize::from(entry(engine.number()));
        TABLE.with(|table| table[entry].set(FallibleArc::as_ptr(cache)));
    }
}

fn withdraw(engine: &Engine) {
    let entry = usize::from(entry(engine.number()));
    // `TABLE` has no destructor, so it always exists, except in a loom model.
    let _ = TABLE.try_with(|table| table[entry].set(ptr::null()));
}

/// The caches that the table points to. Their memory is returned when the thread ends.
struct Owned(Vec<(Arc<Engine>, FallibleArc<Cache>)>);

impl Owned {
    fn held(&self, number: u32) -> Option<(Arc<Engine>, FallibleArc<Cache>)> {
        self.0.iter().find(|(known, _)| known.number() == number).cloned()
    }

    fn find(&self, engine: &Engine) -> Option<FallibleArc<Cache>> {
        let found = self.0.iter().find(|(known, _)| ptr::eq(&**known, engine));
        found.map(|(_, cache)| cache.clone())
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        for (engine, cache) in self.0.drain(..) {
            withdraw(&engine);
            engine.retire(&cache);
        }
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests;
