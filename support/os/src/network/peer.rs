//! Which user is at the other end of a TCP connection within this machine (sock_diag(7)).

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;

use socket2::{SockRef, Socket, Type};

use crate::kernel_file;

const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
/// The size of a `nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// The places of fields in an `inet_diag_msg`.
const REMOTE_PORT_AT: usize = 6;
const USER_AT: usize = 64;
const INODE_AT: usize = 68;
/// What a user namespace shows for all the users that it does not know.
const OVERFLOW_USER: u32 = 65534;

/// Whether the kernel confirms that the other end of `connection` is a socket of this process's
/// user. Only Linux can, and only while that socket is open.
pub fn is_from_own_user(connection: &impl AsFd) -> bool {
    let connection = SockRef::from(connection);
    let remote = || connection.peer_addr().ok()?.as_socket();
    let local = connection.local_addr().ok().and_then(|address| address.as_socket());
    let user = remote().zip(local).and_then(|(remote, local)| user_of(remote, local).ok()?);
    // After a reset, the same ports may belong to a new connection of another user.
    user.is_some_and(is_own) && remote().is_some()
}

fn is_own(user: u32) -> bool {
    let knows_all =
        || kernel_file::read("/proc/self/uid_map").is_ok_and(|it| it.contains("4294967295"));
    user == rustix::process::geteuid().as_raw() && (user != OVERFLOW_USER || knows_all())
}

/// The owner of the open socket that is bound to `from` and connected to `to`.
fn user_of(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    if cfg!(not(target_os = "linux")) {
        return Ok(None);
    }
    let mut kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    // The kernel answers within the call that sends the request.
    kernel.set_nonblocking(true)?;
    kernel.send(&request(from, to))?;
    let mut answer = [0; 512];
    let len = kernel.read(&mut answer)?;
    Ok(user_in(&answer[..len], to.port()))
}

/// A `nlmsghdr` and an `inet_diag_req_v2`.
fn request(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let family = if from.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let padded = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let (all_states, any_interface, any_cookie) = ([0xff; 4], [0; 4], [0xff; 8]);
    let body = [
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0][..],
        &all_states,
        &from.port().to_be_bytes(),
        &to.port().to_be_bytes(),
        &padded(from),
        &padded(to),
        &any_interface,
        &any_cookie,
    ]
    .concat();
    let len = (HEADER_BYTES + body.len()) as u32;
    let (kind, flags) = (SOCK_DIAG_BY_FAMILY.to_ne_bytes(), NLM_F_REQUEST.to_ne_bytes());
    [&len.to_ne_bytes()[..], &kind, &flags, &[0; 8], &body].concat()
}

fn user_in(answer: &[u8], remote_port: u16) -> Option<u32> {
    let (header, socket) = answer.split_at_checked(HEADER_BYTES)?;
    let number = |at: usize| socket.get(at..)?.first_chunk().copied().map(u32::from_ne_bytes);
    // For a connection that is gone, the kernel describes a socket that listens on its port.
    let is_connection = header[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes()
        && socket.get(REMOTE_PORT_AT..)?.starts_with(&remote_port.to_be_bytes());
    // A socket that its owner has closed has no inode, and may show as root's.
    number(USER_AT).filter(|_| is_connection && number(INODE_AT).is_some_and(|inode| inode != 0))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{Shutdown, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_has_a_user_only_while_it_is_open() {
        if crate::host::is_gvisor() {
            return tripod_testing::skip("kernel support for sock_diag");
        }
        // A machine may lack IPv6.
        for listener in ["127.0.0.1:0", "[::1]:0"].into_iter().flat_map(TcpListener::bind) {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (connection, _) = listener.accept().unwrap();
            assert!(is_from_own_user(&connection));
            client.shutdown(Shutdown::Write).unwrap();
            assert!(is_from_own_user(&connection));
            drop(client);
            // The child of another test may hold a copy for a moment.
            tripod_testing::wait_until(|| !is_from_own_user(&connection));
        }
    }
}
