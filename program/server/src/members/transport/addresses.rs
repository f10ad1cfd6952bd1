//! Resolves the host names of members. Each look-up has its own thread, since an unreachable name
//! server can block it for long. The last address that worked is kept as a fallback in
//! `cluster/addresses.json`, which may be deleted.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, thread};

use tokio::sync::watch;
use tripod_os::replace::{Durability, replace_file};

/// The result of a look-up; `None` while it runs.
type LookUpResult = Option<Result<Vec<SocketAddr>, Arc<io::Error>>>;

#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// The file that keeps the addresses that have worked across restarts.
    file: Option<PathBuf>,
    names: Mutex<Names>,
}

#[derive(Debug, Default)]
struct Names {
    worked: BTreeMap<String, SocketAddr>,
    /// The latest result for each name. It may have arrived after its caller had given up.
    answered: BTreeMap<String, Vec<SocketAddr>>,
    running: BTreeMap<String, watch::Receiver<LookUpResult>>,
}

impl Addresses {
    /// Loads the cached addresses from `file`. A file that cannot be read counts as empty, since
    /// names usually resolve without it.
    pub(super) fn in_file(file: PathBuf) -> Self {
        let worked = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let names = Names { worked: worked.unwrap_or_default(), ..Names::default() };
        Self { file: Some(file), names: Mutex::new(names) }
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The addresses that can be tried without waiting for a name server.
    pub(super) fn known(&self, name: &str) -> Vec<SocketAddr> {
        let names = self.names();
        let mut known = names.answered.get(name).cloned().unwrap_or_default();
        known.extend(names.worked.get(name).filter(|worked| !known.contains(worked)));
        known
    }

    /// Resolves a name, or waits for the look-up that is already running.
    pub(super) async fn look_up(self: &Arc<Self>, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let mut answer = self.start_look_up(name)?;
        let found = answer.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
        found.unwrap_or(Ok(Vec::new())).map_err(io::Error::other)
    }

    fn start_look_up(self: &Arc<Self>, name: &str) -> io::Result<watch::Receiver<LookUpResult>> {
        let mut names = self.names();
        if let Some(answer) = names.running.get(name) {
            return Ok(answer.clone());
        }
        let ((sender, answer), all, host) =
            (watch::channel(None), Arc::clone(self), name.to_owned());
        thread::Builder::new().name("look-up".to_owned()).spawn(move || {
            let found = host.to_socket_addrs().map(Vec::from_iter).map_err(Arc::new);
            let mut names = all.names();
            names.running.remove(&host);
            names.answered.extend(found.clone().ok().map(|found| (host, found)));
            sender.send_replace(Some(found));
        })?;
        names.running.insert(name.to_owned(), answer.clone());
        Ok(answer)
    }

    pub(super) fn record_success(&self, name: &str, address: SocketAddr) {
        let mut names = self.names();
        if name.parse() == Ok(address)
            || names.worked.insert(name.to_owned(), address) == Some(address)
        {
            return;
        }
        if let (Some(path), Ok(text)) = (&self.file, serde_json::to_vec(&names.worked)) {
            // The file matters only for a start while the name server is down, so errors are
            // ignored.
            let _ = replace_file(path, 0o666, Durability::Unsynced, |file| file.write_all(&text));
        }
    }
}
