//! Where the members are. Names are looked up on threads of their own, which a silent name server may hold for long,
//! and the address that has worked last is kept for when it does not answer. Those addresses are in
//! `cluster/addresses.json`, which may be deleted.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io, thread};

use tokio::sync::watch;

/// The result of a look-up; `None` while it runs.
type Found = Option<Result<Vec<SocketAddr>, String>>;

#[derive(Debug, Default)]
pub(super) struct Addresses {
    /// Keeps `worked` over a restart.
    file: Option<PathBuf>,
    names: Mutex<Names>,
}

#[derive(Debug, Default)]
struct Names {
    worked: BTreeMap<String, SocketAddr>,
    /// The answer that came last, which may have been too late for the one who asked.
    answered: BTreeMap<String, Vec<SocketAddr>>,
    asking: BTreeMap<String, watch::Receiver<Found>>,
}

impl Addresses {
    /// A file that cannot be read counts as empty, since names usually resolve.
    pub(super) fn in_file(file: PathBuf) -> Self {
        let worked = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let names = Names { worked: worked.unwrap_or_default(), ..Names::default() };
        Self { file: Some(file), names: Mutex::new(names) }
    }

    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What can be tried without waiting for a name server.
    pub(super) fn known(&self, name: &str) -> Vec<SocketAddr> {
        let names = self.names();
        let mut known = names.answered.get(name).cloned().unwrap_or_default();
        known.extend(names.worked.get(name).filter(|worked| !known.contains(worked)));
        known
    }

    /// Asks the system, unless that is under way.
    pub(super) async fn look_up(self: &Arc<Self>, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let mut answer = self.begin(name)?;
        let found = answer.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
        found.unwrap_or(Ok(Vec::new())).map_err(io::Error::other)
    }

    fn begin(self: &Arc<Self>, name: &str) -> io::Result<watch::Receiver<Found>> {
        let mut names = self.names();
        if let Some(answer) = names.asking.get(name) {
            return Ok(answer.clone());
        }
        let ((tell, answer), all, own) = (watch::channel(None), Arc::clone(self), name.to_owned());
        thread::Builder::new().name("look-up".to_owned()).spawn(move || {
            let found =
                own.to_socket_addrs().map(Vec::from_iter).map_err(|error| error.to_string());
            let mut names = all.names();
            names.asking.remove(&own);
            names.answered.extend(found.clone().ok().map(|found| (own, found)));
            tell.send_replace(Some(found));
        })?;
        names.asking.insert(name.to_owned(), answer.clone());
        Ok(answer)
    }

    pub(super) fn note_worked(&self, name: &str, address: SocketAddr) {
        let mut names = self.names();
        if name.parse() == Ok(address)
            || names.worked.insert(name.to_owned(), address) == Some(address)
        {
            return;
        }
        if let (Some(file), Ok(text)) = (&self.file, serde_json::to_vec(&names.worked)) {
            // Without it, only a start during an outage of the name server fails.
            let _ = fs::write(file, text);
        }
    }
}
