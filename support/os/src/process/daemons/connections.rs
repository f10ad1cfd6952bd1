//! Which sockets of this machine are connected to each other, and to which servers.

use std::collections::HashMap;
use std::io::{self, Read};

use socket2::{Socket, Type};

use crate::kernel_file;

// From netlink(7) and sock_diag(7).
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const REQUEST_DUMP: u16 = 0x301;
const AF_UNIX: u8 = 1;
const ESTABLISHED: u32 = 1 << 1;
const UDIAG_SHOW_PEER: u32 = 4;
const UNIX_DIAG_PEER: u16 = 2;

/// Maps the inode of each connected socket to the inode of its other end.
pub(super) fn peers() -> HashMap<u32, u32> {
    // A kernel can lack the module `unix_diag`.
    tcp_peers(&tcp_tables()).into_iter().chain(unix_peers().unwrap_or_default()).collect()
}

/// Maps the inode of each connected socket to the address of its other end, if that has one.
pub(super) fn addresses() -> HashMap<u32, String> {
    let tables = tcp_tables();
    let rows = tables.iter().flat_map(|it| it.lines()).filter_map(parse_row);
    let of_tcp = rows.filter(|((_, remote), _)| !remote.ends_with(":0000"));
    // The last two of eight fields are the inode and the path (proc_net(5)).
    let table = kernel_file::read("/proc/net/unix").unwrap_or_default();
    let parse = |row: &str| {
        let mut fields = row.split_whitespace().skip(6);
        Some((fields.next()?.parse::<u32>().ok()?, fields.next()?.to_owned()))
    };
    let paths: HashMap<_, _> = table.lines().filter_map(parse).collect();
    let of_unix = unix_peers().unwrap_or_default().into_iter();
    let of_unix = of_unix.filter_map(|(inode, peer)| Some((inode, paths.get(&peer)?.clone())));
    of_tcp.map(|((_, remote), inode)| (inode, remote.to_owned())).chain(of_unix).collect()
}

/// Reading these takes milliseconds, even if they are empty.
fn tcp_tables() -> [String; 2] {
    ["/proc/net/tcp", "/proc/net/tcp6"].map(|it| kernel_file::read(it).unwrap_or_default())
}

fn tcp_peers(tables: &[String; 2]) -> Vec<(u32, u32)> {
    let sockets: HashMap<_, _> =
        tables.iter().flat_map(|it| it.lines()).filter_map(parse_row).collect();
    let pairs = sockets
        .iter()
        .filter_map(|((local, remote), inode)| Some((*inode, *sockets.get(&(*remote, *local))?)));
    pairs.collect()
}

/// The local and the remote address of a row, and its inode (proc_net(5)).
fn parse_row(row: &str) -> Option<((&str, &str), u32)> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    // The JVM reaches IPv4 through sockets of IPv6, so only the end of an address is compared.
    let address = |at: usize| {
        fields.get(at).and_then(|it| it.get(it.len().checked_sub("0100007F:1F90".len())?..))
    };
    let inode = fields.get(9)?.parse().ok().filter(|inode| *inode != 0)?;
    Some(((address(1)?, address(2)?), inode))
}

fn unix_peers() -> io::Result<Vec<(u32, u32)>> {
    let mut kernel = Socket::new(AF_NETLINK.into(), Type::DGRAM, Some(NETLINK_SOCK_DIAG.into()))?;
    // A `nlmsghdr` and a `unix_diag_req`.
    let mut request = [0; 40];
    request[..4].copy_from_slice(&40_u32.to_ne_bytes());
    request[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request[6..8].copy_from_slice(&REQUEST_DUMP.to_ne_bytes());
    request[16] = AF_UNIX;
    request[20..24].copy_from_slice(&ESTABLISHED.to_ne_bytes());
    request[28..32].copy_from_slice(&UDIAG_SHOW_PEER.to_ne_bytes());
    kernel.send(&request)?;
    kernel.set_nonblocking(true)?;

    let mut pairs = Vec::new();
    let mut answer = vec![0; 32 << 10];
    // The kernel prepares the next part of its answer while the previous part is read, so no read
    // has to wait.
    while let Ok(len @ 1..) = kernel.read(&mut answer) {
        let mut rest = &answer[..len];
        while let Some(len @ 1..) = field(rest, 0).map(u32::from_ne_bytes)
            && let Some((message, next)) = rest.split_at_checked(len as usize)
        {
            pairs.extend(parse_message(message));
            rest = next;
        }
    }
    Ok(pairs)
}

/// The inodes of a socket and its peer, from a message that consists of a `nlmsghdr`, a
/// `unix_diag_msg` and its first attribute.
fn parse_message(message: &[u8]) -> Option<(u32, u32)> {
    let kinds = [field(message, 4)?, field(message, 34)?].map(u16::from_ne_bytes);
    let inodes = [field(message, 20)?, field(message, 36)?].map(u32::from_ne_bytes);
    // The inode 0 stands for an end that is closed, or not yet accepted.
    (kinds == [SOCK_DIAG_BY_FAMILY, UNIX_DIAG_PEER] && inodes[1] != 0).then_some(inodes.into())
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
