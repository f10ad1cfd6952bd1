//! The Unix socket of a server: its path, and whether servers and clients can trust it.
//!
//! Clients of the socket may do everything, and they send it commands, environment variables and
//! their token. So both sides check who owns its directory: in `/tmp`, any user can create one with
//! any name.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::Mode;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::private;

/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Why a server cannot listen on its socket.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    #[error("{folder} belongs to another user or is open to others")]
    Shared { folder: PathBuf },
    #[error("{path} exists and is not a socket")]
    NoSocket { path: PathBuf },
    #[error("another server listens on {path}")]
    InUse { path: PathBuf },
    #[error("cannot listen on {path}: {error}")]
    System { path: PathBuf, error: io::Error },
}

/// The default path for servers and clients: `$XDG_RUNTIME_DIR/tripod/tripod.sock`, or
/// `/tmp/tripod-UID/tripod.sock` if there is no such directory.
pub fn default_path() -> PathBuf {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let folder = match runtime.filter(|folder| folder.is_absolute()) {
        Some(folder) => folder.join("tripod"),
        None => format!("/tmp/tripod-{}", rustix::process::getuid().as_raw()).into(),
    };
    folder.join("tripod.sock")
}

/// Where a client looks for a server. That is normally the [default path](default_path). If no
/// socket is there and the client has no `$XDG_RUNTIME_DIR`, as under cron, it uses the socket
/// under `/run/user/UID`, if that exists.
pub fn client_path() -> PathBuf {
    let path = default_path();
    let user = rustix::process::getuid().as_raw();
    let of_logins = PathBuf::from(format!("/run/user/{user}/tripod/tripod.sock"));
    let is_without_login = std::env::var_os("XDG_RUNTIME_DIR").is_none();
    if is_without_login && !path.exists() && of_logins.exists() { of_logins } else { path }
}

/// Whether there is no socket at the [client's path](client_path), or only one that a killed server
/// has left. Never blocks, and never connects to a socket that may belong to another user.
pub fn is_server_absent() -> bool {
    let connect = || {
        trusted_owner()?.ok_or(io::ErrorKind::PermissionDenied)?;
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.connect(&SockAddr::unix(client_path())?)
    };
    connect().is_err_and(|error| {
        matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
    })
}

/// A socket that a server listens on.
#[derive(Debug)]
pub struct BoundSocket {
    /// The listening socket, in non-blocking mode.
    pub listener: UnixListener,
    pub name: SocketName,
}

/// The path of a socket, with which it can be removed.
#[derive(Debug, Clone)]
pub struct SocketName {
    pub path: PathBuf,
    id: Id,
}

/// Identifies a file: device, inode and creation time, since inode numbers are reused.
type Id = (u64, u64, Option<SystemTime>);

impl BoundSocket {
    /// Listens on `path`, which only this user can open. Replaces a socket without a listener.
    pub fn bind(path: &Path) -> Result<Self, SocketError> {
        let failed = |error: io::Error| SocketError::System { path: path.to_owned(), error };
        if path == default_path() {
            let folder = path.parent().unwrap_or(path);
            private::create_folders(folder).map_err(failed)?;
            let owner = private_owner(folder).map_err(failed)?;
            if owner != Some(rustix::process::geteuid().as_raw()) {
                return Err(SocketError::Shared { folder: folder.to_owned() });
            }
        }
        remove_stale(path)?;
        let listener = listen(path).map_err(failed)?;
        let id = fs::symlink_metadata(path).map(|metadata| id(&metadata)).map_err(failed)?;
        Ok(Self { listener, name: SocketName { path: path.to_owned(), id } })
    }
}

impl SocketName {
    /// Removes the socket, unless another file has replaced it.
    pub fn remove(&self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|metadata| id(&metadata) == self.id) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn id(metadata: &Metadata) -> Id {
    (metadata.dev(), metadata.ino(), metadata.created().ok())
}

/// Returns the only user who can create a socket in `folder`, if there is just one.
fn private_owner(folder: &Path) -> io::Result<Option<u32>> {
    let metadata = fs::symlink_metadata(folder)?;
    let is_private = metadata.is_dir() && !private::is_open_to_others(&metadata);
    Ok(is_private.then_some(metadata.uid()))
}

/// Whether to trust a server of `owner` in `folder` with commands and tokens. Root also trusts the
/// server of another user, as with `sudo -E`, if that user owns the parent directory as well.
fn is_trusted(folder: &Path, owner: u32) -> bool {
    let user = rustix::process::geteuid();
    let has_above = || folder.parent()?.metadata().ok().map(|above| above.uid() == owner);
    owner == user.as_raw() || (user.is_root() && has_above() == Some(true))
}

/// Removes the socket of a server that was killed.
fn remove_stale(path: &Path) -> Result<(), SocketError> {
    let failed = |error: io::Error| SocketError::System { path: path.to_owned(), error };
    let found = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(failed)?,
    };
    if !found.file_type().is_socket() {
        return Err(SocketError::NoSocket { path: path.to_owned() });
    }
    match UnixStream::connect(path) {
        Ok(_) => return Err(SocketError::InUse { path: path.to_owned() }),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
        Err(error) => return Err(failed(error)),
    }
    SocketName { path: path.to_owned(), id: id(&found) }.remove();
    Ok(())
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    let mode = Mode::RUSR | Mode::WUSR;
    socket.set_nonblocking(true)?;
    // Only Linux can set the mode before the socket has a name. Elsewhere, nobody can connect
    // before it listens.
    on_linux!(rustix::fs::fchmod(&socket, mode)?);
    socket.bind(&SockAddr::unix(path)?)?;
    if crate::portable::is_selected() {
        rustix::fs::chmod(path, mode)?;
    }
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Returns the user whose server may listen at the [client's path](client_path); `None` if a client
/// must not trust that path.
pub fn trusted_owner() -> io::Result<Option<u32>> {
    let path = client_path();
    let folder = path.parent().unwrap_or(&path);
    Ok(private_owner(folder)?.filter(|owner| is_trusted(folder, *owner)))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_a_socket_without_a_listener_is_replaced() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("socket");
        fs::write(&path, "notes").unwrap();
        assert_matches!(BoundSocket::bind(&path), Err(SocketError::NoSocket { .. }));
        assert_eq!(fs::read(&path).unwrap(), b"notes");
        fs::remove_file(&path).unwrap();

        let first = BoundSocket::bind(&path).unwrap();
        assert_matches!(BoundSocket::bind(&path), Err(SocketError::InUse { .. }));
        let other = BoundSocket::bind(&home.path().join("other")).unwrap();
        fs::rename(&other.name.path, &path).unwrap();
        first.name.remove();
        assert!(path.exists(), "the name is another's");

        drop(other.listener);
        BoundSocket::bind(&path).unwrap().name.remove();
        assert!(!path.exists());
    }
}
