//! The named pipes at which a daemon takes its input, as a logger does.

use std::collections::BTreeMap;

use crate::process::pipes::{self, Ends, Pipe, ReadEnd};
use crate::process::{groups, own_id};

/// Each pipe, with the end that a daemon has open.
#[derive(Debug, Default)]
pub struct NamedPipes(BTreeMap<Pipe, ReadEnd>);

impl NamedPipes {
    /// The named pipes that `pid` has open for reading, if it is a daemon. Pipes that this process
    /// has passed on to it are left out. There are none outside Linux.
    pub fn of(pid: i32) -> Self {
        if crate::portable::is_selected() || !groups::has_left_session(pid) {
            return Self::default();
        }
        let inherited = pipes::named_inputs(own_id());
        let mut own = pipes::named_inputs(pid);
        own.retain(|pipe, _| !inherited.contains_key(pipe));
        Self(own)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the `clients` has one of the pipes open for writing. The clients are listed
    /// only if necessary.
    pub fn has_writer(&self, clients: impl FnOnce() -> Vec<i32>) -> bool {
        !self.is_empty() && Ends::of(&clients()).written.iter().any(|it| self.0.contains_key(it))
    }

    /// Whether one of the pipes holds bytes that the daemon has not read yet.
    pub fn has_unread(&self) -> bool {
        self.0.values().any(|end| end.unread_bytes() > 0)
    }
}
