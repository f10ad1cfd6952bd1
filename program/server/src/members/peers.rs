//! The list of peers, which is the same on all members. A server finds its own entry in it, and
//! derives its name from that entry.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tripod_os::network::is_local;

use super::SyntaxError;
use super::identity::{parse_address, parse_name};

/// The allowed number of peers. With fewer than three, no majority is left to replace a member that
/// has lost its disk.
const COUNT: std::ops::RangeInclusive<usize> = 3..=9;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses of all members, with their ports.
#[derive(Clone, Debug)]
pub struct Peers(pub(crate) Vec<String>);

/// The entries that may be this server.
#[derive(Debug)]
pub(super) struct Candidates<'a> {
    pub(super) local: Vec<&'a str>,
    /// The entries whose names do not resolve yet.
    pub(super) unresolved: Vec<&'a str>,
}

impl Peers {
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let parts = text.split(|c: char| c == ',' || c == '\u{feff}' || c.is_whitespace());
        let parse =
            |part: &str| parse_address(part).map_err(|_| SyntaxError::Peer(part.to_owned()));
        let all: Vec<_> =
            parts.filter(|part| !part.is_empty()).map(parse).collect::<Result<_, _>>()?;
        let is_valid = COUNT.contains(&all.len()) && are_distinct(all.iter());
        is_valid.then_some(Self(all)).ok_or(SyntaxError::PeerCount)
    }

    /// The name for a peer: the shortest form of its address that is unique in the list, such as
    /// `a`, `10.0.0.1` or `127.0.0.1-7001`.
    pub(super) fn name_of(&self, address: &str) -> Option<String> {
        let forms: [fn(&str) -> &str; 3] = [label, host, |address| address];
        forms.into_iter().find_map(|form| {
            let name = |address: &str| {
                parse_name(
                    form(address).replace(['[', ']'], "").replace(':', "-").trim_matches('-'),
                )
                .ok()
            };
            let names: Vec<_> = self.0.iter().map(|peer| name(peer)).collect::<Option<_>>()?;
            name(address).filter(|_| are_distinct(names.iter()))
        })
    }

    /// Finds the entry with the name of this machine, or else the entries with one of its IP
    /// addresses. The name is tried first, because in Kubernetes a pod's name resolves late, and
    /// for a while to the previous pod.
    pub(super) async fn candidates(&self, machine: &str) -> Candidates<'_> {
        let all = self.0.iter().map(String::as_str);
        let machine = machine.split('.').next().unwrap_or(machine);
        let local =
            Vec::from_iter(all.clone().filter(|peer| label(peer).eq_ignore_ascii_case(machine)));
        if local.len() == 1 {
            return Candidates { local, unresolved: Vec::new() };
        }
        let look = async |peer| {
            Some(timeout(LOOKUP_TIMEOUT, lookup_host(peer)).await.ok()?.ok()?.any(is_local))
        };
        let found = join_all(all.clone().map(look)).await;
        let those = |wanted| {
            all.clone().zip(&found).filter(|(_, is)| **is == wanted).map(|(peer, _)| peer).collect()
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
            let names = Vec::from_iter(peers.0.iter().map(|peer| peers.name_of(peer).unwrap()));
            assert_eq!(names.join(" "), expected);
        }
        for list in ["", "a,b", "a,b,A:8748", "a,b,http://c"] {
            assert!(Peers::parse(list).is_err(), "{list}");
        }
    }
}
