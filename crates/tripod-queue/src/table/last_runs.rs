//! Finds the newest task of each schedule, in one pass over the tasks.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::trouble::schedule_identity;
use super::{Search, Table};
use crate::task::{NewTask, TaskId};

/// A search for the newest task of each schedule. It works in parts, so that the table can be
/// unlocked in between.
#[derive(Debug)]
pub(crate) struct LastRuns {
    /// The schedules whose task was not seen yet, sorted by [`schedule_identity`].
    open: Vec<(Arc<str>, NewTask)>,
    below: Option<TaskId>,
    pub(crate) found: BTreeMap<Arc<str>, TaskId>,
}

impl LastRuns {
    pub(crate) fn new(table: &Table) -> Self {
        let all = table.schedules.iter();
        let mut open = Vec::from_iter(all.map(|(name, own)| (Arc::clone(name), own.task.clone())));
        open.sort_by(|one, other| schedule_identity(&one.1).cmp(&schedule_identity(&other.1)));
        Self { open, below: None, found: BTreeMap::new() }
    }

    /// Looks at `looks_max` more tasks; returns whether the search must continue.
    pub(crate) fn advance(&mut self, table: &Table, looks_max: usize) -> bool {
        let below = table.visit(&Search::default(), self.below, looks_max, |id, task| {
            let own = (&*table.queues[task.queue as usize].name, &*task.kind, &*task.payload);
            while let Ok(place) =
                self.open.binary_search_by(|(_, new)| schedule_identity(new).cmp(&own))
            {
                self.found.insert(self.open.remove(place).0, id);
            }
            ControlFlow::Continue(())
        });
        self.below = below.unwrap_or_default();
        self.below.is_some() && !self.open.is_empty()
    }
}
