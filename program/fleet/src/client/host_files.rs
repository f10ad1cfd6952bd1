//! Follows the files of `--sshloginfile` while a run lasts.

use std::collections::HashSet;
use std::time::Duration;

use tripod_runner::command::Output;
use tripod_text::units::Elapsed;

use super::Client;
use super::sources::WorkerSource;
use crate::engine::{HostList, Login};

const READ_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct HostFiles {
    list: HostList,
    read_at: Duration,
    last_read: Option<Vec<Login>>,
    /// The error of the last attempt to read the files. It has been reported already.
    error: Option<String>,
}

impl HostFiles {
    pub(super) fn new(list: HostList) -> Self {
        Self { list, read_at: Duration::ZERO, last_read: None, error: None }
    }
}

impl<O: Output> Client<O> {
    /// Reads the host files again if that is due. A new host gets a worker. A host that is gone
    /// from the list finishes its commands, and gets no more.
    pub(super) fn review_host_files(&mut self, now: Duration) {
        let Some(files) =
            self.host_files.as_mut().filter(|files| now >= files.read_at + READ_EVERY)
        else {
            return;
        };
        files.read_at = now;
        let read = files.list.read().map_err(|error| error.to_string());
        let known_error = std::mem::replace(&mut files.error, read.as_ref().err().cloned());
        // An editor may be in the middle of writing, so a change counts only when two readings
        // agree.
        let logins = match read {
            Ok(logins) if files.last_read.as_ref() == Some(&logins) => logins,
            Ok(logins) => return files.last_read = Some(logins),
            Err(error) if known_error.as_ref() == Some(&error) => return,
            Err(error) => return self.say(format!("the hosts stay as they are: {error}")),
        };
        let listed = HashSet::<_>::from_iter(&logins);
        let in_use = self
            .sources
            .iter()
            .filter(|source| !source.is_removed)
            .filter_map(|source| source.engine.login());
        if listed == in_use.collect() {
            return;
        }
        let known = HashSet::<_>::from_iter(
            self.sources.iter().filter_map(|source| source.engine.login().cloned()),
        );
        let added = logins.iter().filter(|login| !known.contains(login));
        self.sources.extend(added.map(|login| WorkerSource::new(files.list.engine(login))));
        for source in &mut self.sources {
            source
                .set_listed(now, source.engine.login().is_some_and(|login| listed.contains(login)));
        }
        if logins.is_empty() {
            self.say(format!(
                "the list of hosts is empty; waiting up to {} for a host",
                Elapsed(2 * self.setup.silence)
            ));
        }
        tripod_os::files::raise_open_limit(super::descriptors_for(self.sources.len()));
    }
}
