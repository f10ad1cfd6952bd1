//! Finds kinds by their names, and keeps their limits in the queue and their series in the metrics.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use super::SchedulerCore;
use crate::engine::kind::{Kind, KindSettings};
use crate::heap::Heap;

/// Once there are this many kinds, unused kinds are forgotten.
const KINDS_MAX: usize = 1_000;

/// All kinds of a scheduler, by name.
#[derive(Debug, Default)]
pub(super) struct Kinds(RwLock<HashMap<Arc<str>, Arc<Kind>>>);

impl Kinds {
    fn find(&self, name: &str) -> Option<Arc<Kind>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Kind>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }
}

impl SchedulerCore {
    /// Finds or creates a kind.
    pub(crate) fn kind(&self, name: &Arc<str>) -> Arc<Kind> {
        self.kinds.find(name).unwrap_or_else(|| self.add_kind(name))
    }

    #[cold]
    fn add_kind(&self, name: &Arc<str>) -> Arc<Kind> {
        let mut kinds = self.kinds.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(kind) = kinds.get(name) {
            return Arc::clone(kind);
        }
        if kinds.len() >= KINDS_MAX {
            self.forget_unused(&mut kinds);
        }
        let limiter = self.state().queue.add_kind();
        let class = self.admission.heap.as_ref().map(Heap::new_class);
        if let Some(class) = self.admission.counted_heap().and(class.as_ref()) {
            self.telemetry.observe_heap(name, &class.total);
        }
        let numbers = self.telemetry.of_kind(name);
        let kind = Arc::new(Kind::new(Arc::clone(name), limiter, numbers, class));
        kinds.insert(Arc::clone(name), Arc::clone(&kind));
        kind
    }

    /// Removes unused kinds, so that a program can use a new name for each task.
    fn forget_unused(&self, kinds: &mut HashMap<Arc<str>, Arc<Kind>>) {
        let mut state = self.state();
        for (name, kind) in kinds.extract_if(|_, kind| kind.is_unused()) {
            self.telemetry.forget_heap(&name);
            state.queue.remove_kind(kind.limiter());
        }
    }

    pub(crate) fn limit_kind(self: &Arc<Self>, name: &Arc<str>, limits: KindSettings) {
        let kind = self.kind(name);
        let KindSettings { concurrency, rate, .. } = limits;
        kind.set_limits(limits);
        self.change(|state, now| {
            let concurrency = kind.found_limit().unwrap_or(concurrency);
            state.queue.limit_kind(now, kind.limiter(), concurrency, rate);
        });
        let observed = Arc::clone(name);
        let read = self.reading(move |shared| shared.kind_concurrency(&observed).map(f64::from));
        self.telemetry.observe_limit(name, read);
    }

    /// Returns how many tasks of a kind may run at once, if that is limited.
    pub(crate) fn kind_concurrency(&self, name: &str) -> Option<u32> {
        // Hold `kind` until the function returns, so that the kind and its limiter are not removed.
        let kind = self.kinds.find(name)?;
        Some(self.state().queue.running_max(kind.limiter())).filter(|tasks| *tasks < u32::MAX)
    }
}
