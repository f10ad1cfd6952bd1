//! Finds the daemons that work for a command, such as Gradle's or sccache. Such a daemon was left
//! behind by an earlier command, and the current command has a connection to it. This works only on
//! Linux.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use super::oom::{self, Preference};
use super::own_id;
use super::table::{self, Processes};
use crate::signal::{self, SIGKILL};

mod connections;

/// After a search, the next one waits this many times as long as it took: the first if no daemon is
/// known, and the second otherwise.
const SEARCH_PAUSE_FACTORS: [u32; 2] = [400, 50];
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Daemons {
    serving: Vec<Daemon>,
    search_due: Option<Instant>,
    /// The least memory that each daemon has held since the command began, by process ID. The
    /// daemon uses that much with or without the command.
    idle_bytes: BTreeMap<i32, u64>,
}

#[derive(Debug)]
struct Daemon {
    pid: i32,
    /// The number of the daemon's connections to this command. `all_clients` counts its connections
    /// to all processes but its own.
    own_clients: u64,
    all_clients: u64,
}

impl Daemons {
    /// How much the daemons that serve the processes `clients` have grown since the first call. If
    /// a daemon serves several commands, each is charged in proportion to its connections.
    pub fn measure(&mut self, clients: &[i32], is_left_behind: impl Fn(i32) -> bool) -> u64 {
        let now = Instant::now();
        if !crate::portable::is_selected() && self.search_due.is_none_or(|due| now >= due) {
            let found = self.search(clients, is_left_behind);
            self.serving.retain(|old| !found.iter().any(|new| new.pid == old.pid));
            self.release();
            self.serving = found;
            // Make the daemons preferred victims of the OOM killer. Otherwise the kernel would kill
            // every small command before a daemon that leaks.
            self.pids().for_each(|pid| oom::prefer(pid, Preference::BySize));
            let factor = SEARCH_PAUSE_FACTORS[usize::from(!self.idle_bytes.is_empty())];
            self.search_due = Some(now + (now.elapsed() * factor).min(SEARCH_PAUSE_MAX));
        }
        let part_bytes = |daemon: &Daemon| {
            let used_bytes = family(daemon.pid).used_bytes;
            let idle_bytes = self.idle_bytes.entry(daemon.pid).or_insert(used_bytes);
            *idle_bytes = used_bytes.min(*idle_bytes);
            (used_bytes - *idle_bytes) * daemon.own_clients / daemon.all_clients
        };
        self.serving.iter().map(part_bytes).sum()
    }

    /// Kills the largest process of the serving daemons. For Gradle that is the daemon itself, but
    /// for sccache only the compiler.
    pub fn kill_largest(&self) {
        if let Some(pid) = self.pids().max_by_key(|pid| table::used_bytes_of(&[*pid]).unwrap_or(0))
        {
            signal::send(pid, SIGKILL);
        }
    }

    /// Forgets the serving daemons, and stops making them preferred victims of the kernel's OOM
    /// killer.
    pub fn release(&mut self) {
        self.serving.drain(..).for_each(|daemon| oom::spare(family(daemon.pid).pids));
    }

    fn pids(&self) -> impl Iterator<Item = i32> {
        self.serving.iter().flat_map(|daemon| family(daemon.pid).pids)
    }

    fn search(&mut self, clients: &[i32], is_left_behind: impl Fn(i32) -> bool) -> Vec<Daemon> {
        // Skip the standard streams, because coding agents give their commands sockets for standard
        // input and output.
        let own_sockets = sockets_of(clients, 3);
        // The first search runs even without sockets, to record the idle sizes: a daemon grows as
        // soon as it gets a request, before a search can find the connection.
        if own_sockets.is_empty() && self.search_due.is_some() {
            return Vec::new();
        }
        let peers = std::cell::LazyCell::new(connections::peers);
        let serving = left_behind(clients, is_left_behind).into_iter().filter_map(|pid| {
            let family = family(pid);
            self.idle_bytes.entry(pid).or_insert(family.used_bytes);
            if own_sockets.is_empty() {
                return None;
            }
            let sockets = sockets_of(&family.pids, 0);
            let ends =
                || sockets.iter().filter_map(|it| peers.get(it)).filter(|it| !sockets.contains(it));
            let own_clients = ends().filter(|end| own_sockets.contains(end)).count() as u64;
            (own_clients > 0).then(|| Daemon {
                pid,
                own_clients,
                all_clients: ends().count() as u64,
            })
        });
        serving.collect()
    }
}

/// The first process of each daemon that earlier commands have left.
fn left_behind(clients: &[i32], is_left_behind: impl Fn(i32) -> bool) -> Vec<i32> {
    let mut left = BTreeSet::from_iter(table::all_pids().unwrap_or_default());
    left.retain(|pid| !clients.contains(pid) && is_left_behind(*pid));
    // A terminal multiplexer that was left behind may have started this very command.
    let is_root = |pid: &i32| {
        *pid != own_id()
            && !table::is_ancestor(*pid)
            && !table::ancestors(*pid).any(|above| left.contains(&above))
    };
    left.iter().copied().filter(is_root).collect()
}

fn family(root: i32) -> Processes {
    let mut processes = Processes::default();
    // After an error, the processes that were read so far still give a lower bound.
    let _ = processes.add_tree(root);
    processes
}

/// For each set of processes, the addresses of the servers to which it is connected. They are empty
/// outside Linux.
pub fn servers_of(commands: &[Vec<i32>]) -> Vec<std::collections::BTreeSet<String>> {
    let addresses = connections::addresses();
    // Sockets among the standard streams come from the caller.
    let of = |pids: &Vec<i32>| {
        sockets_of(pids, 3).iter().filter_map(|it| addresses.get(it).cloned()).collect()
    };
    commands.iter().map(of).collect()
}

/// The inodes of the sockets that `pids` have open, from `first_descriptor` on.
pub fn sockets_of(pids: &[i32], first_descriptor: u32) -> BTreeSet<u32> {
    let inode = |link: fs::DirEntry| {
        link.file_name()
            .to_str()?
            .parse()
            .ok()
            .filter(|number: &u32| *number >= first_descriptor)?;
        let target = fs::read_link(link.path()).ok()?;
        target.to_str()?.strip_circumfix("socket:[", ']')?.parse().ok()
    };
    let folders = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")));
    folders.flatten().flatten().filter_map(inode).collect()
}
