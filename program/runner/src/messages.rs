//! Messages for the user that are given only once in a run.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct Messages(Mutex<Unread>);

#[derive(Debug, Default)]
struct Unread {
    told: BTreeSet<&'static str>,
    texts: Vec<String>,
}

impl Messages {
    /// Adds a message, unless one of its `kind` was added before.
    pub(crate) fn add(&self, kind: &'static str, text: impl FnOnce() -> String) {
        let mut unread = self.lock();
        if unread.told.insert(kind) {
            unread.texts.push(text());
        }
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().texts)
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
