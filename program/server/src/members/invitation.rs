//! Joins a cluster by invitation. An invitation contains the address and the key of a member, by
//! which the new server authenticates that member, and a secret, by which the member authenticates
//! the new server. Its text is `tripod_join_`, the key and the secret in base64url, `@`, and the
//! address.

use std::io;
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use tripod::queue::QueueError;
use tripod::queue::cluster::{Cluster, Member, Seed};

use super::identity::{KeyBytes, MemberIdentity, MemberInfo, parse_address, parse_member};
use super::transport::{Links, Topic};
use super::{JoinError, MemberError, SyntaxError};
use crate::access::tokens;

const PREFIX: &str = "tripod_join_";
const KEY_BYTES: usize = 32;
const SECRET_BYTES: usize = 16;

const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub struct Invitation {
    host: Member,
    secret: KeyBytes,
}

#[derive(Serialize, Deserialize)]
struct JoinRequest {
    name: String,
    address: String,
    secret: KeyBytes,
}

/// Creates an invitation and returns its text. The cluster stores only a hash of its secret.
pub(crate) async fn invite(cluster: &Cluster) -> Result<String, QueueError> {
    let mut secret = [0; SECRET_BYTES];
    aws_lc_rs::rand::fill(&mut secret)
        .expect("the member has made keys for TLS with random numbers");
    cluster.invite(digest(&SHA256, &secret).as_ref()).await?;
    let Member { address, key, .. } = cluster.own();
    Ok(format!("{PREFIX}{}@{address}", String::from(KeyBytes([key, &secret[..]].concat()))))
}

/// Admits the server with `key` if its request has the secret of an invitation. Returns the list of
/// members.
pub(crate) async fn admit(cluster: &Cluster, key: &[u8], request: &[u8]) -> io::Result<Vec<u8>> {
    let JoinRequest { name, address, secret } = serde_json::from_slice(request)?;
    let hash = digest(&SHA256, &secret.0);
    let member = parse_member(&name, &address, key)?;
    let all = cluster.admit(hash.as_ref(), member).await.map_err(io::Error::other)?;
    Ok(serde_json::to_vec(&Vec::from_iter(all.iter().map(MemberInfo::of)))?)
}

/// Refuses a directory with tasks, schedules or tokens, since joining would discard them.
pub(super) fn check_empty(directory: &Path, seed: &Seed) -> Result<(), JoinError> {
    let is_empty = seed.table().is_empty()
        && seed.table().schedules().next().is_none()
        && !directory.join(tokens::FILE).exists();

    if is_empty { Ok(()) } else { Err(JoinError::NotEmpty(directory.into())) }
}

/// Makes the directory a member, after the cluster has admitted its key.
pub(super) fn become_member(
    directory: &Path,
    seed: Seed,
    mut identity: MemberIdentity,
) -> Result<(), MemberError> {
    identity.write(directory)?;
    seed.join().map_err(MemberError::at(directory))?;
    identity.is_applying = false;
    identity.write(directory)?;
    tracing::info!("joined as {}; waiting for the tasks", identity.own.name);
    Ok(())
}

impl Invitation {
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let parse = || {
            // Remove white space and a byte-order mark: the invitation may come from a file, or
            // from a terminal that has wrapped it.
            let text = text.replace(|c: char| c.is_whitespace() || c == '\u{feff}', "");
            let (bytes, address) = text.strip_prefix(PREFIX)?.split_once('@')?;
            let KeyBytes(bytes) = KeyBytes::try_from(bytes.to_owned())
                .ok()
                .filter(|key| key.0.len() == KEY_BYTES + SECRET_BYTES)?;
            let (key, secret) = bytes.split_at(KEY_BYTES);
            let host = Member {
                address: parse_address(address).ok()?.into(),
                key: key.into(),
                ..Member::default()
            };
            Some(Self { host, secret: KeyBytes(secret.to_vec()) })
        };
        parse().ok_or(SyntaxError::Invitation)
    }

    /// For a directory that is already a member, checks that this invitation is from its own
    /// cluster: the inviting member must have been among its peers when it joined.
    pub(crate) fn check_accepted(&self, directory: &Path) -> Result<(), JoinError> {
        let knows_host =
            MemberIdentity::read(directory)?.peers.iter().any(|peer| peer.key.0 == *self.host.key);
        if knows_host { Ok(()) } else { Err(JoinError::AlreadyMember(directory.into())) }
    }

    /// Makes an empty directory a member. After an error, it can be tried again.
    pub(crate) fn accept(
        &self,
        directory: &Path,
        name: Option<&str>,
        address: &str,
    ) -> Result<(), JoinError> {
        let seed = Seed::read(directory).map_err(MemberError::from)?;
        check_empty(directory, &seed)?;
        let new = MemberIdentity::new(name, address)?;
        // An earlier attempt may have been admitted although the answer was lost, so use its key
        // again.
        let earlier = MemberIdentity::read(directory).ok().filter(|old| {
            old.is_applying && old.own.name == new.own.name && old.own.address == address
        });
        let mut identity = earlier.unwrap_or(new);
        identity.is_applying = true;
        identity.write(directory)?;
        let refused = |error| JoinError::Refused { address: self.host.address.to_string(), error };
        identity.peers = self.ask(&identity).map_err(refused)?;
        Ok(become_member(directory, seed, identity)?)
    }

    fn ask(&self, identity: &MemberIdentity) -> io::Result<Vec<MemberInfo>> {
        let MemberInfo { name, address, .. } = identity.own.clone();
        let request =
            serde_json::to_vec(&JoinRequest { name, address, secret: self.secret.clone() })?;
        tripod_runner::runtime::current_thread()?.block_on(async {
            let links = Links::new(identity)?;
            let answer =
                tokio::time::timeout(JOIN_TIMEOUT, links.ask(&self.host, Topic::Join, &request))
                    .await??;
            Ok(serde_json::from_slice(&answer)?)
        })
    }
}
