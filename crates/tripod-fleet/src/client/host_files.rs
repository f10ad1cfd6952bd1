//! Follows the files of `--sshloginfile` while a run lasts.

use std::time::Duration;

use tripod_runner::command::Output;

use super::Client;
use super::sources::Source;
use crate::engine::HostList;

const READ_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct HostFiles {
    list: HostList,
    read_at: Duration,
    /// The error of the last attempt to read the files. It has been reported already.
    error: Option<String>,
}

impl HostFiles {
    pub(super) fn new(list: HostList) -> Self {
        Self { list, read_at: Duration::ZERO, error: None }
    }
}

impl<O: Output> Client<O> {
    /// Reads the host files again if that is due. A new host gets a worker. A host that is gone from the list finishes
    /// its commands, and gets no more.
    pub(super) fn review_host_files(&mut self, now: Duration) {
        let Some(files) =
            self.host_files.as_mut().filter(|files| now >= files.read_at + READ_EVERY)
        else {
            return;
        };
        files.read_at = now;
        let read = files.list.read().map_err(|error| error.to_string());
        let known_error = std::mem::replace(&mut files.error, read.as_ref().err().cloned());
        let logins = match read {
            // An editor may have emptied the file for a moment.
            Ok(logins) if logins.is_empty() => return,
            Ok(logins) => logins,
            Err(error) if known_error.as_ref() == Some(&error) => return,
            Err(error) => return self.say(format!("the hosts stay as they are: {error}")),
        };
        let mut unknown = std::collections::HashSet::<_>::from_iter(&logins);
        for source in &mut self.sources {
            source.is_removed = source.engine.login().is_some_and(|login| !unknown.remove(login));
        }
        let added = logins.iter().filter(|login| unknown.contains(login));
        self.sources.extend(added.map(|login| Source::new(files.list.engine(login))));
        tripod_os::files::raise_open_limit(super::descriptors_for(self.sources.len()));
    }
}
