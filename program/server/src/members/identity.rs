//! The name, address and key of a member, in the file `cluster/member.json`.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use tripod::queue::cluster::{FOLDER, IDENTITY, Member};
use tripod_api::ANY_MEMBER;
use tripod_os::private;

use super::{MemberError, SyntaxError};

const DEFAULT_PORT: u16 = 8748;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MemberIdentity {
    pub(crate) own: MemberInfo,
    /// The member's Ed25519 private key, in PKCS #8.
    pub(super) private_key: KeyBytes,
    /// The members at the time when this one joined.
    pub(crate) peers: Vec<MemberInfo>,
    /// Whether the key was created to join by invitation, and the join is not complete. Only such a
    /// key may be reused to ask again: a former member would get its vote back without the entries
    /// that it had confirmed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_applying: bool,
    /// The checksum of the name and the address; `None` in files from before checksums were added.
    checksum: Option<u32>,
}

/// The public part of a member's identity.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberInfo {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(super) key: KeyBytes,
}

/// Bytes that are written in base64, and never logged.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct KeyBytes(pub(super) Vec<u8>);

impl From<KeyBytes> for String {
    fn from(key: KeyBytes) -> Self {
        URL_SAFE_NO_PAD.encode(key.0)
    }
}

impl TryFrom<String> for KeyBytes {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        URL_SAFE_NO_PAD.decode(text).map(Self)
    }
}

impl fmt::Debug for KeyBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl MemberInfo {
    pub(super) fn of(member: &Member) -> Self {
        Self {
            name: member.name.to_string(),
            address: member.address.to_string(),
            key: KeyBytes(member.key.to_vec()),
        }
    }

    fn checksum(&self) -> u32 {
        crc32c::crc32c(format!("{} {}", self.name, self.address).as_bytes())
    }

    pub(crate) fn member(&self) -> Member {
        Member {
            name: self.name[..].into(),
            address: self.address[..].into(),
            key: self.key.0[..].into(),
        }
    }
}

impl MemberIdentity {
    /// Creates an identity with a new key. The default name is the machine's host name.
    pub(super) fn new(name: Option<&str>, address: &str) -> Result<Self, MemberError> {
        let name = parse_name(name.unwrap_or(&tripod_os::host::name()))
            .map_err(|_| MemberError::NoName)?;
        let failed = |_| MemberError::NoKey;
        let pair = Ed25519KeyPair::generate().map_err(failed)?;
        let key = KeyBytes(pair.public_key().as_ref().to_vec());
        let own = MemberInfo { name, address: address.to_owned(), key };
        Ok(Self {
            checksum: Some(own.checksum()),
            own,
            private_key: KeyBytes(pair.to_pkcs8v1().map_err(failed)?.as_ref().to_vec()),
            peers: Vec::new(),
            is_applying: false,
        })
    }

    pub(crate) fn read(directory: &Path) -> Result<Self, MemberError> {
        let path = path(directory);
        let lost = |how| MemberError::LostKey { path: path.clone(), how };
        let file = match private::open_own(&path, fs::OpenOptions::new().read(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(lost("gone")),
            file => file.map_err(MemberError::at(&path))?,
        };
        let identity = serde_json::from_reader(io::BufReader::new(file));
        identity.ok().filter(Self::is_intact).ok_or_else(|| lost("damaged"))
    }

    fn is_intact(&self) -> bool {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&self.private_key.0);
        pair.is_ok_and(|pair| *pair.public_key().as_ref() == *self.own.key.0)
            && self.checksum.is_none_or(|checksum| checksum == self.own.checksum())
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), MemberError> {
        let folder = directory.join(FOLDER);
        let path = path(directory);
        private::create_folders(&folder)
            .and_then(|()| private::write_json(&folder, &path, self))
            .map_err(MemberError::at(&path))
    }
}

/// Checks that a member still has its key.
pub fn check_key(directory: &Path) -> Result<(), MemberError> {
    MemberIdentity::read(directory).map(drop)
}

fn path(directory: &Path) -> PathBuf {
    directory.join(FOLDER).join(IDENTITY)
}

fn is_plain(text: &str, len_max: usize) -> bool {
    text.len() <= len_max
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Checks the name and the address that a server states when it asks to join.
pub(super) fn parse_member(name: &str, address: &str, key: &[u8]) -> io::Result<Member> {
    let name = parse_name(name).map_err(io::Error::other)?.into();
    let address = parse_address(address).map_err(io::Error::other)?.into();
    Ok(Member { name, address, key: key.into() })
}

pub fn parse_name(text: &str) -> Result<String, SyntaxError> {
    (is_plain(text, 64) && text != ANY_MEMBER).then(|| text.to_owned()).ok_or(SyntaxError::Name)
}

/// Checks a host name or an IP address, and adds the default port if there is none.
pub fn parse_address(text: &str) -> Result<String, SyntaxError> {
    let bare = || {
        text.trim_matches(['[', ']']).parse().map(|ip: IpAddr| SocketAddr::new(ip, DEFAULT_PORT))
    };
    let address = match text.parse::<SocketAddr>().or_else(|_| bare()) {
        Ok(address) => {
            (!address.ip().is_unspecified() && address.port() != 0).then(|| address.to_string())
        }
        Err(_) => {
            let (host, port) = text
                .split_once(':')
                .map_or((text, Some(DEFAULT_PORT)), |(host, port)| (host, port.parse().ok()));
            port.filter(|port| *port != 0 && is_plain(host, 253))
                .map(|port| format!("{}:{port}", host.to_ascii_lowercase()))
        }
    };
    address.ok_or(SyntaxError::Address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_one_that_others_can_reach() {
        for (text, expected) in [
            ("A.example", "a.example:8748"),
            ("a:1", "a:1"),
            ("10.0.0.1", "10.0.0.1:8748"),
            ("::1", "[::1]:8748"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(parse_address(text).unwrap(), expected);
        }
        for text in ["", "0.0.0.0", "[::]:1", "a:0", "a:", "http://a", "a b", ":8748"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
