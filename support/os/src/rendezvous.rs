//! Unix sockets by which two processes of one user find each other, given only a name.
//!
//! On Linux the name is abstract, so it needs no writable directory and ends with its process. Any
//! user can take or reach such a name, so both sides must check the user of their peer. On other
//! systems, the socket is a file in a private directory.

use std::io;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::PathBuf;

use crate::private::PrivateFolder;

/// Listens without blocking. The name is free again when this is dropped.
#[derive(Debug)]
pub struct Listener {
    pub socket: UnixListener,
    address: SocketAddr,
}

impl Listener {
    /// Listens under `name`. Fails if another process does so already.
    pub fn bind(name: &str) -> io::Result<Self> {
        let address = address_of(name)?;
        if let Some(stale) = address.as_pathname().filter(|_| connect(name).is_err()) {
            let _ = std::fs::remove_file(stale);
        }
        let socket = UnixListener::bind_addr(&address)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, address })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some(path) = self.address.as_pathname() {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Connects to the listener under `name`, and returns a stream that does not block.
pub fn connect(name: &str) -> io::Result<UnixStream> {
    let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&socket2::SockAddr::unix(path_of(name)?)?)?;
    Ok(std::os::fd::OwnedFd::from(socket).into())
}

fn address_of(name: &str) -> io::Result<SocketAddr> {
    on_linux!(return <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name));
    SocketAddr::from_pathname(path_of(name)?)
}

/// The socket path for `name`. On Linux it is an abstract name, which begins with a zero byte.
fn path_of(name: &str) -> io::Result<PathBuf> {
    on_linux!(return Ok(format!("\0{name}").into()));
    let folder = PathBuf::from(format!("/tmp/tripod-{}", crate::process::own_user()));
    PrivateFolder::open(&folder).map_err(io::Error::other)?;
    Ok(folder.join(name))
}
