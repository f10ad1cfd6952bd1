//! The messages between servers that share a secret, before they are members of one cluster.
//!
//! The secret is never sent. A message has an HMAC of its text and of the keys that both sides have
//! proved to own in TLS, so it cannot be replayed between other servers. A message is JSON with
//! `text` and `proof`. The proof is the HMAC-SHA-256, in base64url, of [`QUESTION`] or [`ANSWER`],
//! the keys of the asker and the answerer, and the text.

use std::io;
use std::path::Path;

use aws_lc_rs::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tripod::queue::cluster::{Cluster, Member};
use tripod_text::text_file::{self, TextFileError};

use super::identity::{KeyBytes, MemberInfo, parse_member};
use super::transport::{Links, Topic};
use super::{JoinError, SecretError};

/// The minimum length of a secret. An attacker who has seen one message can guess secrets offline,
/// so a short password is not enough.
const SECRET_CHARS_MIN: usize = 32;

pub(super) const QUESTION: &[u8] = b"tripod question 1";
pub(super) const ANSWER: &[u8] = b"tripod answer 1";

#[derive(Clone, Debug)]
pub(crate) struct Secret(hmac::Key);

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "type")]
pub(super) enum Greeting {
    /// Asks whether the receiver is a member.
    #[serde(rename = "look")]
    IsMember,
    /// Asks a member to admit the sender, which replaces any member with the same address.
    Join { name: String, address: String },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "type")]
pub(super) enum GreetingReply {
    /// The answering server is not a member of any cluster. The fields have its own address and its
    /// list of peers.
    #[serde(rename = "blank")]
    NotMember {
        address: String,
        peers: Vec<String>,
    },
    Member,
    Admitted {
        members: Vec<MemberInfo>,
    },
}

/// A question or an answer with its proof, as it is sent.
#[derive(Serialize, Deserialize)]
pub(crate) struct Signed {
    text: String,
    proof: KeyBytes,
}

/// The public keys of both ends of a connection.
#[derive(Clone, Copy)]
pub(super) struct ConnectionKeys<'a> {
    pub(super) asker: &'a [u8],
    pub(super) answerer: &'a [u8],
}

/// Reads a secret or a token, without the white space around it.
pub(super) fn read_text(path: &Path) -> Result<String, JoinError> {
    let read = || {
        let file = tripod_os::secret::open(path, |exposed| tracing::warn!("{exposed}"));
        let text = text_file::read_from(file.map_err(TextFileError::from)?, 1 << 20)?;
        match text.trim().chars().count() {
            SECRET_CHARS_MIN.. => Ok(text.trim().to_owned()),
            chars => Err(SecretError::Short { chars, chars_min: SECRET_CHARS_MIN }),
        }
    };
    read().map_err(|error| JoinError::Secret { path: path.into(), error })
}

impl Secret {
    pub(crate) fn read(path: &Path) -> Result<Self, JoinError> {
        Ok(Self::of(&read_text(path)?))
    }

    /// Creates the secret from its text. White space is ignored, so that it does not matter how an
    /// editor has wrapped the text.
    fn of(text: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, text.replace(char::is_whitespace, "").as_bytes()))
    }

    /// Whether `text` is this secret.
    pub(super) fn matches(&self, text: &str) -> bool {
        hmac::verify(&self.0, b"", hmac::sign(&Self::of(text).0, b"").as_ref()).is_ok()
    }

    /// Sends a question to the server at `address`; `key` is the sender's own. The caller limits
    /// the time.
    pub(super) async fn ask(
        &self,
        links: &Links,
        key: &[u8],
        address: &str,
        question: &Greeting,
    ) -> io::Result<GreetingReply> {
        let other = links.identify(address).await?;
        let ends = ConnectionKeys { asker: key, answerer: &other.key };
        let answer = links.ask(&other, Topic::Join, &self.sign(QUESTION, ends, question)?).await?;
        self.open(ANSWER, ends, &serde_json::from_slice(&answer)?)
    }

    pub(super) fn sign(
        &self,
        direction: &[u8],
        ends: ConnectionKeys<'_>,
        message: &impl Serialize,
    ) -> io::Result<Vec<u8>> {
        let text = serde_json::to_string(message)?;
        let proof = KeyBytes(hmac::sign(&self.0, &ends.with(direction, &text)).as_ref().to_vec());
        Ok(serde_json::to_vec(&Signed { text, proof })?)
    }

    /// Parses a message, if its sender knows the secret.
    pub(super) fn open<T: DeserializeOwned>(
        &self,
        direction: &[u8],
        ends: ConnectionKeys<'_>,
        signed: &Signed,
    ) -> io::Result<T> {
        hmac::verify(&self.0, &ends.with(direction, &signed.text), &signed.proof.0).map_err(
            |_| {
                io::Error::other(
                    "the secrets differ; --secret-file must have the same text on all members",
                )
            },
        )?;
        Ok(serde_json::from_str(&signed.text)?)
    }
}

impl ConnectionKeys<'_> {
    /// The bytes to sign. They need no separators, since keys have a fixed length.
    fn with(self, direction: &[u8], text: &str) -> Vec<u8> {
        [direction, self.asker, self.answerer, text.as_bytes()].concat()
    }
}

/// Answers the greeting of the server with `key`, as a running member.
pub(super) async fn answer_as_member(
    secret: &Secret,
    cluster: &Cluster,
    links: &Links,
    key: &[u8],
    question: &Signed,
) -> io::Result<Vec<u8>> {
    let ends = ConnectionKeys { asker: key, answerer: &cluster.own().key };
    let reply = match secret.open(QUESTION, ends, question)? {
        Greeting::IsMember => GreetingReply::Member,
        Greeting::Join { name, address } => {
            let members = admit(cluster, links, parse_member(&name, &address, key)?).await?;
            GreetingReply::Admitted { members: members.iter().map(MemberInfo::of).collect() }
        }
    };
    secret.sign(ANSWER, ends, &reply)
}

/// Admits a server, and removes an earlier member with the same address. The removal needs a
/// majority without that member, and such a majority has all acknowledged changes.
async fn admit(cluster: &Cluster, links: &Links, new: Member) -> io::Result<Vec<Member>> {
    cluster.catch_up().await.map_err(|error| {
        io::Error::other(format!(
            "{error}; if the majority is lost for good, see `tripod cluster recover`"
        ))
    })?;
    // A server that states a wrong address must not replace the member that really has it.
    let found =
        tokio::time::timeout(super::formation::PROBE_TIMEOUT, links.identify(&new.address)).await;
    let unreachable = |error| io::Error::other(format!("it cannot reach {}: {error}", new.address));
    if found.map_err(io::Error::from).flatten().map_err(unreachable)?.key != new.key {
        return Err(io::Error::other(format!("it finds another server at {}", new.address)));
    }
    let mut members = cluster.status().members.into_iter().map(|status| status.member);
    if let Some(old) = members.find(|old| old.address == new.address && old.key != new.key) {
        cluster.remove_member(old.clone()).await.map_err(io::Error::other)?;
        tracing::warn!("{} has come back without its data, and joins as a new member", old.name);
    }
    // Raft admits only invited servers, so create an invitation and use it at once.
    let mut secret = [0; 32];
    aws_lc_rs::rand::fill(&mut secret).map_err(|_| io::Error::other("it has no random numbers"))?;
    cluster.invite(&secret).await.map_err(io::Error::other)?;
    cluster.admit(&secret, new).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_only_for_its_secret_its_keys_and_its_direction() {
        let secret = Secret::of("one two");
        let ends = ConnectionKeys { asker: &[1; 32], answerer: &[2; 32] };
        let mut signed: Signed =
            serde_json::from_slice(&secret.sign(QUESTION, ends, &1).unwrap()).unwrap();
        let opens = |secret: &str, direction, ends, signed: &Signed| {
            Secret::of(secret).open::<u8>(direction, ends, signed).is_ok()
        };
        assert!(opens("one\ntwo", QUESTION, ends, &signed));
        assert!(!opens("one three", QUESTION, ends, &signed));
        assert!(!opens("one two", ANSWER, ends, &signed));
        let other = &[3; 32];
        assert!(!opens("one two", QUESTION, ConnectionKeys { asker: other, ..ends }, &signed));
        assert!(!opens("one two", QUESTION, ConnectionKeys { answerer: other, ..ends }, &signed));
        signed.text = "2".to_owned();
        assert!(!opens("one two", QUESTION, ends, &signed));
    }
}
