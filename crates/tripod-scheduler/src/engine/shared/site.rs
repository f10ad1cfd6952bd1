//! What the tasks that one thread creates at one place have in common.
//!
//! A task refers to its scheduler, its kind and its forecast. All threads would write the reference
//! counts of these, so each thread holds them once, in a *site* of its own, and its tasks refer to
//! that.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tripod_memory::heap::uncounted;
use tripod_model::Priority;
use tripod_os::own_threads;

use crate::admission::Route;
use crate::engine::extra::Extra;
use crate::engine::kind::Kind;
use crate::engine::shared::SchedulerCore;
use crate::heap::{Class, Source};
use crate::sync::CachePadded;

/// How many threads can look up sites without sharing a lock.
const SHARDS: usize = 64;
/// How many kinds a shard keeps. A program can make up names, so a full shard begins anew.
const KINDS_MAX: usize = 64;

/// It is aligned so that other threads read it without touching its reference count.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Site {
    pub(crate) core: Arc<SchedulerCore>,
    /// The kind of work in place. A submitted task has its kind among its options.
    pub(crate) kind: Option<Arc<Kind>>,
    pub(crate) route: Option<Route>,
    /// The type of the future, by which tasks without a kind are told apart.
    pub(crate) future: Option<TypeId>,
    /// The classes of such tasks.
    classes: [OnceLock<Arc<Class>>; Priority::COUNT],
}

impl Site {
    pub(crate) fn new(
        core: &Arc<SchedulerCore>,
        kind: Option<Arc<Kind>>,
        route: Option<Route>,
    ) -> Self {
        let core = Arc::clone(core);
        Self { core, kind, route, future: None, classes: Default::default() }
    }

    /// The size of a task's input. A request has an `extra` unless its body is empty.
    #[inline]
    pub(crate) fn input_bytes(&self, extra: Option<&Extra>) -> Option<u64> {
        extra.map_or_else(|| self.route.as_ref().map(|_| 0), Extra::input_bytes)
    }

    /// The class of the tasks without a kind; `None` if memory is not measured.
    #[inline]
    pub(crate) fn class(
        &self,
        location: &'static Location<'static>,
        priority: Priority,
    ) -> Option<&Class> {
        let heap = self.core.admission.heap.as_ref()?;
        let find =
            || uncounted(|| heap.class_of(Source { location, future: self.future, priority }));
        Some(self.classes[priority.index()].get_or_init(find))
    }
}

/// The sites of all threads. They keep their scheduler alive, so it [forgets](Self::forget) them
/// when it closes.
#[derive(Debug)]
pub(crate) struct Sites(Box<[CachePadded<Mutex<Option<Shard>>>]>);

#[derive(Debug, Default)]
struct Shard {
    /// The key has the address of the location, which is quick to compare.
    by_source: BTreeMap<(usize, TypeId), Arc<Site>>,
    by_kind: BTreeMap<Arc<str>, Arc<Site>>,
}

impl Default for Sites {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| CachePadded(Mutex::new(Some(Shard::default())))).collect())
    }
}

impl Sites {
    #[inline]
    fn lock(&self, shard: usize) -> MutexGuard<'_, Option<Shard>> {
        self.0[shard].0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn own(&self) -> MutexGuard<'_, Option<Shard>> {
        self.lock(own_threads::number() % SHARDS)
    }

    /// Drops all sites, and keeps none from now on.
    pub(crate) fn forget(&self) {
        (0..SHARDS).for_each(|shard| *self.lock(shard) = None);
    }
}

impl SchedulerCore {
    /// This thread's site for futures of one type from one place in the source.
    #[inline]
    pub(crate) fn site_of_source(
        self: &Arc<Self>,
        location: &'static Location<'static>,
        future: TypeId,
    ) -> Arc<Site> {
        let key = (std::ptr::from_ref(location).addr(), future);
        let mut shard = self.sites.own();
        if let Some(site) = shard.as_ref().and_then(|shard| shard.by_source.get(&key)) {
            return Arc::clone(site);
        }
        uncounted(|| {
            let site = Arc::new(Site { future: Some(future), ..Site::new(self, None, None) });
            shard.as_mut().map(|shard| shard.by_source.insert(key, Arc::clone(&site)));
            site
        })
    }

    /// This thread's site for a kind.
    pub(crate) fn site_of_kind(self: &Arc<Self>, name: &str) -> Arc<Site> {
        if let Some(site) = self.sites.own().as_ref().and_then(|shard| shard.by_kind.get(name)) {
            return Arc::clone(site);
        }
        uncounted(|| {
            let name = Arc::from(name);
            let site = Arc::new(Site::new(self, Some(self.kind(&name)), None));
            if let Some(Shard { by_kind, .. }) = &mut *self.sites.own() {
                if by_kind.len() >= KINDS_MAX {
                    by_kind.clear();
                }
                by_kind.insert(name, Arc::clone(&site));
            }
            site
        })
    }
}
