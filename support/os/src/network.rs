//! The addresses of this machine, and the options of TCP that are not portable.

use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

pub use peer::is_from_own_user;

mod peer;

/// Whether this machine has the address. No packet is sent.
pub fn is_local(address: SocketAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(address)?;
        socket.local_addr()
    };
    let family = if address.is_ipv4() { "ipv4" } else { "ipv6" };
    let setting = std::fs::read_to_string(format!("/proc/sys/net/{family}/ip_nonlocal_bind"));
    // If the system lets any address be bound, binding proves nothing. Then compare with the source
    // address of the route, which misses a second address in the same subnet.
    if setting.is_ok_and(|value| value.trim() != "0") {
        address.ip().is_loopback() || source().is_ok_and(|source| source.ip() == address.ip())
    } else {
        UdpSocket::bind((address.ip(), 0)).is_ok()
    }
}

/// Makes the system close a connection whose other end accepts no data for this long, on Linux
/// only.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the option"))]
pub fn limit_stall(connection: &impl AsFd, timeout: Duration) {
    on_linux!(let _ = socket2::SockRef::from(connection).set_tcp_user_timeout(Some(timeout)));
}

/// Limits the data that the system accepts for a connection before it can send them, on Linux only.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the option"))]
pub fn limit_unsent(connection: &impl AsFd, bytes: u32) {
    on_linux!(let _ = socket2::SockRef::from(connection).set_tcp_notsent_lowat(bytes));
}
