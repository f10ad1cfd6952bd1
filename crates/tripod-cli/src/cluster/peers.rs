//! The list of `--peers`, which is the same on all members: which entry a server is, and what it is called.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::identity::{parse_address, parse_name};

/// With fewer, no majority is left to replace a member that has lost its disk.
const COUNT: std::ops::RangeInclusive<usize> = 3..=9;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses of all members, with their ports.
#[derive(Clone, Debug)]
pub(crate) struct Peers(pub(crate) Vec<String>);

/// The entries that may be this server.
#[derive(Debug)]
pub(super) struct Candidates<'a> {
    pub(super) local: Vec<&'a str>,
    /// Names that may get an address later.
    pub(super) unresolved: Vec<&'a str>,
}

impl Peers {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split(|own: char| own == ',' || own == '\u{feff}' || own.is_whitespace());
        let parse = |part| parse_address(part).map_err(|error| format!("{part:?}: {error}"));
        let all: Vec<_> =
            parts.filter(|part| !part.is_empty()).map(parse).collect::<Result<_, _>>()?;
        match COUNT.contains(&all.len()) && are_distinct(all.iter()) {
            true => Ok(Self(all)),
            false => Err("write 3 to 9 different addresses, such as a.example,b.example,c.example"
                .to_owned()),
        }
    }

    /// The shortest form of an address that tells all apart: `a`, `10.0.0.1`, or `127.0.0.1-7001`.
    pub(super) fn name_of(&self, address: &str) -> Option<String> {
        let forms: [fn(&str) -> &str; 3] = [label, host, |address| address];
        forms.into_iter().find_map(|form| {
            let name = |address: &str| {
                parse_name(
                    form(address).replace(['[', ']'], "").replace(':', "-").trim_matches('-'),
                )
                .ok()
            };
            let names: Vec<_> = self.0.iter().map(|own| name(own)).collect::<Option<_>>()?;
            name(address).filter(|_| are_distinct(names.iter()))
        })
    }

    /// Finds the entry with the name of this machine, or else those with one of its IP addresses. The name comes first,
    /// since that of a pod resolves late, and for a while to its predecessor.
    pub(super) async fn candidates(&self, machine: &str) -> Candidates<'_> {
        let all = self.0.iter().map(String::as_str);
        let machine = machine.split('.').next().unwrap_or(machine);
        let local =
            Vec::from_iter(all.clone().filter(|own| label(own).eq_ignore_ascii_case(machine)));
        if local.len() == 1 {
            return Candidates { local, unresolved: Vec::new() };
        }
        let look = async |own| {
            Some(timeout(LOOKUP_TIMEOUT, lookup_host(own)).await.ok()?.ok()?.any(is_local))
        };
        let found = join_all(all.clone().map(look)).await;
        let those = |wanted| {
            all.clone().zip(&found).filter(|(_, is)| **is == wanted).map(|(own, _)| own).collect()
        };
        Candidates { local: those(Some(true)), unresolved: those(None) }
    }
}

fn are_distinct<'a>(texts: impl ExactSizeIterator<Item = &'a String>) -> bool {
    texts.len() == BTreeSet::from_iter(texts).len()
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// The first part of a host name, or a whole IP address.
fn label(address: &str) -> &str {
    let host = host(address);
    match address.parse::<SocketAddr>() {
        Ok(_) => host,
        Err(_) => host.split('.').next().unwrap_or(host),
    }
}

/// Whether this machine has the address. No packet is sent.
fn is_local(address: SocketAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect(address)?;
        socket.local_addr()
    };
    let family = if address.is_ipv4() { "ipv4" } else { "ipv6" };
    let setting = std::fs::read_to_string(format!("/proc/sys/net/{family}/ip_nonlocal_bind"));
    // Where any address can be bound, the route tells, though not of the second address in a subnet.
    match setting.is_ok_and(|value| value.trim() != "0") {
        true => address.ip().is_loopback() || source().is_ok_and(|own| own.ip() == address.ip()),
        false => UdpSocket::bind((address.ip(), 0)).is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_distinct() {
        for (list, expected) in [
            ("A.example, b.example,c.example,\r\n", "a b c"),
            ("db.one db.two db.three", "db.one db.two db.three"),
            ("10.0.0.1,10.0.0.2,fd00::3", "10.0.0.1 10.0.0.2 fd00--3"),
            ("a:1,a:2,a", "a-1 a-2 a-8748"),
            ("any.example,b.example,c.example", "any.example b.example c.example"),
        ] {
            let peers = Peers::parse(list).unwrap();
            let names = Vec::from_iter(peers.0.iter().map(|own| peers.name_of(own).unwrap()));
            assert_eq!(names.join(" "), expected);
        }
        for list in ["", "a,b", "a,b,A:8748", "a,b,http://c"] {
            assert!(Peers::parse(list).is_err(), "{list}");
        }
    }
}
