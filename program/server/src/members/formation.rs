//! Forms one cluster from servers with the same list of peers and the same secret.
//!
//! A server that is not yet a member asks all its peers. If a peer is a member, the server joins
//! through it. Otherwise the first server of the list founds the cluster, but only after every peer
//! has confirmed that it is not a member either. So an unreachable peer never leads to a second
//! cluster.
//!
//! A server that is not yet a member creates a new key at each start. With its old key, a member
//! that has lost its data would get its vote back.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tripod::queue::cluster::Seed;
use tripod_text::printable::one_line;

use super::greeting::{self, ANSWER, ConnectionKeys, Greeting, GreetingReply, QUESTION, Secret};
use super::identity::{MemberIdentity, MemberInfo};
use super::peers::Peers;
use super::transport::{Links, QuestionHandler, Topic, bind};
use super::{JoinError, MemberError, MemberOptions, SyntaxError, founding, invitation};
use crate::access::tokens::{self, Role};

pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The first pause between two rounds of asking the peers. It doubles each time, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A token that a new cluster has from its beginning.
#[derive(Clone, Debug)]
pub struct FirstToken {
    role: Role,
    file: PathBuf,
}

impl FirstToken {
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let parts = text.split_once('=').filter(|(_, file)| !file.is_empty());
        parts
            .and_then(|(role, file)| Some(Self { role: Role::from_name(role)?, file: file.into() }))
            .ok_or(SyntaxError::FirstToken)
    }
}

/// A server that is not yet a member, and waits to form a cluster with its peers.
pub(crate) struct Formation<'a> {
    pub(crate) directory: &'a Path,
    pub(crate) options: &'a MemberOptions,
    pub(crate) peers: &'a Peers,
    pub(crate) secret: &'a Secret,
    /// Whether the listener for clients is allowed only with tokens.
    pub(crate) needs_tokens: bool,
}

/// The result of asking all peers once.
enum RoundResult {
    Admitted(Vec<MemberInfo>),
    NoClusterYet,
    /// The server must wait. The map has each peer that holds it up, with the reason.
    Wait(BTreeMap<String, String>),
}

impl Formation<'_> {
    /// Makes the directory a member, without a time limit. It is safe to drop the future or to kill
    /// the process at any time.
    pub(crate) async fn run(&self) -> Result<(), JoinError> {
        let mut seed = Seed::read(self.directory).map_err(MemberError::from)?;
        let tokens = self.read_tokens()?;
        let (address, listener) = self.find_self().await?;
        let may_join = invitation::check_empty(self.directory, &seed).is_ok();
        if !may_join && address != self.peers.0[0] {
            return Err(JoinError::NotFirstPeer(self.directory.into()));
        }
        let name = self.options.name.clone().or_else(|| self.peers.name_of(&address));
        let mut identity = MemberIdentity::new(name.as_deref(), &address)?;
        identity.write(self.directory)?;
        let links = self.listen(&identity, listener).map_err(MemberError::at(self.directory))?;
        let mut logged = BTreeMap::new();
        let mut pause = PAUSE_MIN;
        loop {
            match self.ask_all(&links, &identity.own, may_join).await? {
                RoundResult::Admitted(members) => {
                    identity.peers = members;
                    return Ok(invitation::become_member(self.directory, seed, identity)?);
                }
                RoundResult::NoClusterYet => break,
                RoundResult::Wait(obstacles) => {
                    for (peer, why) in &obstacles {
                        if logged.get(peer) != Some(why) {
                            tracing::warn!("waiting for {peer}: {}", one_line(why));
                        }
                    }
                    logged = obstacles;
                }
            }
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
        let settings = tokens::export(self.directory, &tokens).map_err(MemberError::from)?;
        if self.needs_tokens && !tokens::has_any(&settings) {
            return Err(JoinError::NoTokens);
        }
        seed.set_settings(&settings);
        founding::convert(self.directory, seed, &identity)?;
        tracing::info!("{} has begun a new cluster", identity.own.name);
        Ok(())
    }

    fn read_tokens(&self) -> Result<Vec<(Role, String)>, JoinError> {
        let mut all: Vec<(Role, String)> = Vec::new();
        for FirstToken { role, file } in &self.options.first_tokens {
            let text = greeting::read_text(file)?;
            if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err(JoinError::TokenNotAscii(file.clone()));
            }
            if self.secret.matches(&text)
                || all.iter().any(|other| other.0 == *role || other.1 == text)
            {
                return Err(JoinError::TokenReused(file.clone()));
            }
            all.push((*role, text));
        }
        Ok(all)
    }

    /// Finds this server's own entry in the list of peers, and opens its port.
    async fn find_self(&self) -> Result<(String, TcpListener), JoinError> {
        if let Some(address) = &self.options.address {
            if !self.peers.0.iter().any(|peer| peer == address) {
                return Err(JoinError::NotAPeer(address.to_owned()));
            }
            return Ok((address.to_owned(), bind(address, self.options.listen)?));
        }
        // Servers on the same machine each take the first free port, and prefer that port after a
        // restart.
        let earlier =
            MemberIdentity::read(self.directory).ok().map(|identity| identity.own.address);
        let mut has_logged = false;
        loop {
            let mut found = self.peers.candidates(&tripod_os::host::name()).await;
            found.local.sort_by_key(|peer| Some(*peer) != earlier.as_deref());
            let mut error = JoinError::NoLocalPeer;
            for address in &found.local {
                match bind(address, self.options.listen) {
                    Ok(listener) => return Ok(((*address).to_owned(), listener)),
                    Err(refusal) => error = refusal,
                }
            }
            if found.unresolved.is_empty() || !found.local.is_empty() {
                return Err(error);
            }
            if !std::mem::replace(&mut has_logged, true) {
                let names = found.unresolved.join(", ");
                tracing::warn!(
                    "waiting for the addresses of {names}, to learn which one this server is"
                );
            }
            sleep(PAUSE_MAX).await;
        }
    }

    /// Answers the peers until the runtime ends.
    fn listen(&self, identity: &MemberIdentity, listener: TcpListener) -> io::Result<Links> {
        let links = Links::new(identity)?;
        let own = identity.own.clone();
        let state = Arc::new((self.secret.clone(), own, self.peers.clone()));
        links.listen(listener, NonMember(state))?;
        Ok(links)
    }

    async fn ask_all(
        &self,
        links: &Links,
        own: &MemberInfo,
        may_join: bool,
    ) -> Result<RoundResult, JoinError> {
        let ask = async |address: &str, question, limit| {
            timeout(limit, self.secret.ask(links, &own.key.0, address, &question)).await?
        };
        let others = self.peers.0.iter().filter(|other| **other != own.address);
        let replies =
            join_all(others.clone().map(|other| ask(other, Greeting::IsMember, PROBE_TIMEOUT)))
                .await;
        let mut obstacles = BTreeMap::new();
        for (other, reply) in others.zip(replies) {
            let answer = match reply {
                Ok(GreetingReply::Member) if !may_join => {
                    return Err(JoinError::ClusterExists {
                        directory: self.directory.into(),
                        peer: other.clone(),
                    });
                }
                Ok(GreetingReply::Member) => {
                    let MemberInfo { name, address, .. } = own.clone();
                    ask(other, Greeting::Join { name, address }, JOIN_TIMEOUT).await
                }
                reply => reply,
            };
            let why = match answer {
                Ok(GreetingReply::Admitted { members }) => {
                    return Ok(RoundResult::Admitted(members));
                }
                Ok(GreetingReply::NotMember { peers, .. }) if peers != self.peers.0 => {
                    format!("it has --peers {}; all need the same list", peers.join(","))
                }
                Ok(GreetingReply::NotMember { address, .. }) if address != *other => {
                    format!("it takes itself for {address}")
                }
                Ok(GreetingReply::NotMember { .. }) => continue,
                Ok(GreetingReply::Member) => "it has not admitted this server".to_owned(),
                Err(error) => error.to_string(),
            };
            obstacles.insert(other.clone(), why);
        }
        let founds = obstacles.is_empty() && own.address == self.peers.0[0];
        Ok(if founds { RoundResult::NoClusterYet } else { RoundResult::Wait(obstacles) })
    }
}

/// Answers peers while this server is not yet a member.
#[derive(Clone)]
struct NonMember(Arc<(Secret, MemberInfo, Peers)>);

impl QuestionHandler for NonMember {
    async fn answer(&self, key: &[u8], _: Topic, question: &[u8]) -> io::Result<Vec<u8>> {
        let (secret, own, peers) = &*self.0;
        let question = serde_json::from_slice(question)
            .map_err(|_| io::Error::other("it is not a member of a cluster yet"))?;
        let answer =
            GreetingReply::NotMember { address: own.address.clone(), peers: peers.0.clone() };
        let ends = ConnectionKeys { asker: key, answerer: &own.key.0 };
        secret.open::<Greeting>(QUESTION, ends, &question)?;
        secret.sign(ANSWER, ends, &answer)
    }
}
