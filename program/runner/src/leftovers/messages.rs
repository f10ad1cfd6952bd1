//! What the user is told about the processes and files that commands leave behind.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tripod_text::units::Size;

use crate::monitor::StoppedServers;

/// The messages for the user about leftover processes. Only the first message of each kind is kept.
#[derive(Debug, Default)]
pub struct Messages(Mutex<Unread>);

#[derive(Debug, Default)]
struct Unread {
    kinds: BTreeSet<&'static str>,
    texts: Vec<String>,
    /// A message about a command that is ending. It is printed after the output of that command.
    after_output: Option<String>,
}

impl Messages {
    /// Adds a message for the user: a leftover process with this `name` was killed, and its command
    /// is not known.
    pub(crate) fn stopped_stray(&self, name: &str) {
        self.add("stopped", |unread| unread.texts.push(stopped_text(name)));
    }

    pub(crate) fn left_files(&self, bytes: u64) {
        let text = || {
            format!(
                "ended commands have left {} of files in a tmpfs, such as /dev/shm; that memory comes on top of the budget",
                Size(bytes)
            )
        };
        self.add("files", |unread| unread.texts.push(text()));
    }

    pub(super) fn stopped(&self, name: &str) {
        self.add("stopped", |unread| unread.after_output = Some(stopped_text(name)));
    }

    pub(crate) fn stopped_servers(&self, servers: StoppedServers) {
        servers.unused.iter().for_each(|name| self.stopped_daemon(name));
        servers.unfinished.iter().for_each(|name| self.stopped_unfinished(name));
    }

    pub(super) fn stopped_daemon(&self, name: &str) {
        let text = format!(
            "stopped `{name}`, which a command left in the background; if other commands need it, start it before the run"
        );
        self.add("stopped", |unread| unread.texts.push(text));
    }

    fn stopped_unfinished(&self, name: &str) {
        let text = format!(
            "stopped `{name}` after 10 s, perhaps before it had handled all input of its named pipe; to let it finish, start it before the run"
        );
        self.add("unfinished", |unread| unread.texts.push(text));
    }

    pub(crate) fn draining(&self, name: &str) {
        let text = format!("waiting up to 10 s for `{name}` to handle the input of its named pipe");
        self.add("draining", |unread| unread.texts.push(text));
    }

    pub(crate) fn doubted(&self, name: &str) {
        let text = format!(
            "new commands wait up to 10 s to see whether the running ones use the `{name}` that a command has left"
        );
        self.add("doubted", |unread| unread.texts.push(text));
    }

    pub(super) fn waiting(&self, name: &str, activity: &str) {
        let text = format!("waiting for `{name}`, which still {activity} an ended command");
        self.add("waiting", |unread| unread.texts.push(text));
    }

    fn add(&self, kind: &'static str, add: impl FnOnce(&mut Unread)) {
        let mut unread = self.lock();
        if unread.kinds.insert(kind) {
            add(&mut unread);
        }
    }

    pub(crate) fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().texts)
    }

    pub(crate) fn take_after_output(&self) -> Option<String> {
        self.lock().after_output.take()
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn stopped_text(name: &str) -> String {
    format!(
        "stopped `{name}`, which a command left in the background; to let it finish, end the command with `wait`"
    )
}
