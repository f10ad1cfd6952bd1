//! Checks whether the headers `Host` and `Origin` name this machine and this server.
//!
//! The fuzz target `api_head` compares the result with the URL parser of browsers.

use std::net::IpAddr;

/// Whether an origin, such as `http://localhost:8747`, names the same host and port as the header
/// `Host`.
pub(crate) fn is_from(origin: &[u8], host: &[u8]) -> bool {
    let authority =
        [&b"http://"[..], b"https://"].iter().find_map(|http| origin.strip_prefix(*http));
    authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host))
}

/// Whether a host, with or without a port, always refers to this machine.
pub(crate) fn is_loopback(host: &[u8]) -> bool {
    let Ok(host) = std::str::from_utf8(host) else { return false };
    let end = host.rfind(']').unwrap_or(0);
    let (name, port) = match host[end..].split_once(':') {
        Some((rest, port)) => (&host[..end + rest.len()], port),
        None => (host, ""),
    };
    let address = name.strip_circumfix('[', ']');
    port.bytes().all(|byte| byte.is_ascii_digit())
        && (name.eq_ignore_ascii_case("localhost")
            || address.unwrap_or(name).parse().is_ok_and(|address: IpAddr| address.is_loopback()))
}
