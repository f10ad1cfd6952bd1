//! Which processes listen for connections, and who is connected to them.
//!
//! A process is *hidden* if its sockets cannot be listed. Agents that keep secrets, such as those
//! of gpg and ssh, hide from their own user. Outside Linux, all processes are hidden.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::{fs, io};

use super::connections::{self, Listener};
use super::{Visits, sockets_of};
use crate::process::{groups, table};

/// The sockets of the machine. The kernel's tables are read when they are first needed, and are not
/// read again.
#[derive(Debug, Default)]
pub struct Sockets {
    unix: OnceCell<HashMap<u32, Option<Listener>>>,
    unix_peers: OnceCell<HashMap<u32, u32>>,
    tcp: OnceCell<Tcp>,
}

#[derive(Debug)]
struct Tcp {
    listeners: HashMap<u32, Listener>,
    peers: HashMap<u32, u32>,
}

impl Sockets {
    /// Whether `pid` listens on a Unix or TCP socket that this process has not passed on to it. A
    /// hidden process counts if it has a session of its own.
    pub fn listens(&self, pid: i32) -> bool {
        if is_hidden(pid) {
            return groups::has_left_session(pid);
        }
        let is_inherited = |socket| sockets_of(&[crate::process::own_id()], 0).contains(socket);
        let own = sockets_of(&[pid], 0);
        own.iter().any(|it| self.listener(*it).is_some() && !is_inherited(it))
    }

    /// Whether one of the processes is known to listen on a TCP port.
    pub fn has_port(&self, pids: &[i32]) -> bool {
        let unix = || self.unix.get_or_init(connections::unix_sockets);
        let mut sockets = visible_sockets_of(pids).into_iter();
        sockets.any(|it| !unix().contains_key(&it) && self.listener(it).is_some())
    }

    /// Begins to watch for connections to the Unix sockets of these processes. A hidden process may
    /// name its socket in its arguments.
    pub fn watch_visits(&self, pids: &[i32]) -> Visits {
        let paths_of = |&pid: &i32| {
            let names = match is_hidden(pid) {
                true => table::words(pid),
                false => self.listeners_of(&[pid]).map(|it| it.address.clone()).collect(),
            };
            names.into_iter().map(move |name| Path::new(&format!("/proc/{pid}/cwd")).join(name))
        };
        Visits::watch(pids.iter().flat_map(paths_of))
    }

    /// Whether both sets of processes are known to listen at one address. Of two programs that have
    /// bound the same path, the later one has replaced the earlier.
    pub fn share_address(&self, one: &[i32], other: &[i32]) -> bool {
        let [one, other] = [one, other].map(|pids| {
            BTreeSet::from_iter(
                self.listeners_of(pids).filter(|it| it.is_absolute).map(|it| &it.address),
            )
        });
        !one.is_disjoint(&other)
    }

    /// Whether a connection to one of the processes `server` waits to be accepted.
    pub fn has_waiting_client(&self, server: &[i32]) -> bool {
        self.listeners_of(server).any(|listener| listener.has_waiting)
    }

    /// Whether one of the processes `server` is hidden, and one of the `clients` is connected to a
    /// Unix socket that belongs to none of them.
    pub fn may_be_connected(&self, server: &[i32], clients: impl FnOnce() -> Vec<i32>) -> bool {
        if crate::portable::is_selected() || !server.iter().copied().any(is_hidden) {
            return false;
        }
        // Sockets among the standard streams come from the caller.
        let own = sockets_of(&clients(), 3);
        self.unix_peers().iter().any(|(end, other)| own.contains(end) && !own.contains(other))
    }

    /// Whether one of the processes `server` is connected to one of the `clients`. These are listed
    /// only if necessary.
    pub fn are_connected(&self, server: &[i32], clients: impl FnOnce() -> Vec<i32>) -> bool {
        let own = visible_sockets_of(server);
        let ends = own.iter().filter_map(|it| self.peer(*it)).filter(|it| !own.contains(it));
        let ends = BTreeSet::from_iter(ends);
        !ends.is_empty() && !sockets_of(&clients(), 0).is_disjoint(&ends)
    }

    fn listener(&self, socket: u32) -> Option<&Listener> {
        match self.unix.get_or_init(connections::unix_sockets).get(&socket) {
            Some(listener) => listener.as_ref(),
            None => self.tcp().listeners.get(&socket),
        }
    }

    fn peer(&self, socket: u32) -> Option<u32> {
        let is_unix = self.unix.get_or_init(connections::unix_sockets).contains_key(&socket);
        if is_unix { self.unix_peers() } else { &self.tcp().peers }.get(&socket).copied()
    }

    fn unix_peers(&self) -> &HashMap<u32, u32> {
        // A kernel can lack the module `unix_diag`.
        let read = || connections::unix_peers().unwrap_or_default().into_iter().collect();
        self.unix_peers.get_or_init(read)
    }

    fn tcp(&self) -> &Tcp {
        self.tcp.get_or_init(|| {
            let tables = connections::tcp_tables();
            let peers = connections::tcp_peers(&tables).into_iter().collect();
            Tcp { listeners: connections::tcp_listeners(&tables), peers }
        })
    }

    fn listeners_of(&self, pids: &[i32]) -> impl Iterator<Item = &Listener> {
        visible_sockets_of(pids).into_iter().filter_map(|it| self.listener(it))
    }
}

fn visible_sockets_of(pids: &[i32]) -> BTreeSet<u32> {
    if crate::portable::is_selected() { BTreeSet::new() } else { sockets_of(pids, 0) }
}

fn is_hidden(pid: i32) -> bool {
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    crate::portable::is_selected()
        || (fs::read_link(format!("/proc/{pid}/cwd")).is_err_and(is_refused)
            && !table::is_exiting(pid))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::OwnedFd;
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::process::{Child, Command, Stdio};

    use super::*;

    /// A process that has `socket` as its standard output, until it is dropped.
    struct Holder(Child);

    impl Holder {
        fn of(socket: impl Into<OwnedFd>) -> Self {
            Self(Command::new("cat").stdin(Stdio::piped()).stdout(socket.into()).spawn().unwrap())
        }

        fn pids(&self) -> Vec<i32> {
            vec![self.0.id().cast_signed()]
        }
    }

    impl Drop for Holder {
        fn drop(&mut self) {
            self.0.wait().unwrap();
        }
    }

    #[test]
    fn listeners_their_waiting_connections_and_their_clients_are_found() {
        if crate::portable::is_selected() {
            return tripod_testing::skip("kernel support for /proc");
        }
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a socket");
        let (unix, tcp) =
            (UnixListener::bind(&path).unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let servers = [Holder::of(unix.try_clone().unwrap()), Holder::of(tcp.try_clone().unwrap())];
        let of_each = |ask: fn(&Sockets, &[i32]) -> bool| {
            servers.each_ref().map(|server| ask(&Sockets::default(), &server.pids()))
        };
        assert_eq!(of_each(Sockets::has_waiting_client), [false; 2]);
        let clients = [
            Holder::of(UnixStream::connect(&path).unwrap()),
            Holder::of(TcpStream::connect(tcp.local_addr().unwrap()).unwrap()),
        ];
        assert_eq!(of_each(Sockets::has_waiting_client), [true; 2]);

        let accepted = [Holder::of(unix.accept().unwrap().0), Holder::of(tcp.accept().unwrap().0)];
        let are_connected = |one: usize, other: usize| {
            Sockets::default().are_connected(&accepted[one].pids(), || clients[other].pids())
        };
        assert_eq!(
            [are_connected(0, 0), are_connected(1, 1), are_connected(0, 1)],
            [true, true, false]
        );

        assert_eq!(of_each(|sockets, pids| sockets.listens(pids[0])), [false; 2], "inherited");
        drop((unix, tcp));
        assert_eq!(of_each(|sockets, pids| sockets.listens(pids[0])), [true; 2]);
        assert_eq!(of_each(Sockets::has_port), [false, true]);
        assert!(!Sockets::default().listens(clients[0].pids()[0]));

        std::fs::remove_file(&path).unwrap();
        let successor = Holder::of(UnixListener::bind(&path).unwrap());
        let share =
            servers.map(|it| Sockets::default().share_address(&it.pids(), &successor.pids()));
        assert_eq!(share, [true, false]);
    }
}
