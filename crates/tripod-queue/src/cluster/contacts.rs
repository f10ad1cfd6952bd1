//! How the other members are, for people: each is asked every second. Raft does not depend on it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::message::Message;
use super::node::Node;
use super::{Member, locked};
use crate::codec::record;
use crate::error::QueueError;
use crate::time::Timestamp;

const PROBE_EVERY: Duration = Duration::from_secs(1);

/// A cluster as one member sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The term of Raft, which grows with each election.
    pub term: u64,
    /// All members, by name.
    pub members: Vec<MemberStatus>,
}

/// How a member is.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member.
    pub member: Member,
    /// Whether it counts for the majority. A new one first learns.
    pub votes: bool,
    /// Whether it leads.
    pub leads: bool,
    /// How many commands it was behind the most advanced member.
    pub behind: u64,
    /// How far its clock is ahead of this member's, in milliseconds.
    pub clock_ahead_ms: i64,
    /// The version of its program; empty if it has not answered yet.
    pub version: Arc<str>,
    /// Why it is of no use now, as a phrase.
    pub trouble: Option<String>,
}

impl Status {
    /// Returns how many more members may fail; `None` if no majority works.
    #[must_use]
    pub fn spare(&self) -> Option<usize> {
        let (working, voters) = self.voters();
        working.checked_sub(voters / 2 + 1)
    }

    /// The number of voters that work, and of all.
    fn voters(&self) -> (usize, usize) {
        let voters = self.members.iter().filter(|member| member.votes);
        (voters.clone().filter(|member| member.trouble.is_none()).count(), voters.count())
    }
}

/// What a member says of itself.
#[derive(Debug, Default)]
pub(super) struct Report {
    commands: u64,
    clock: Timestamp,
    is_full: bool,
    version: Arc<str>,
}

record!(Report { commands, clock, is_full, version });

#[derive(Debug, Default)]
pub(super) struct Contact {
    report: Report,
    clock_ahead_ms: i64,
    /// Since when it does not answer, and why.
    silence: Option<(Instant, String)>,
}

pub(super) type Contacts = Mutex<BTreeMap<u64, Contact>>;

pub(super) async fn run(node: Arc<Node>) {
    let mut leader = None;
    loop {
        probe(&node).await;
        if let Some(new) = status(&node).members.into_iter().find(|own| own.leads)
            && leader.replace(new.member.id()) != Some(new.member.id())
        {
            tracing::info!("{} leads the cluster", new.member.name);
        }
        tokio::time::sleep(PROBE_EVERY).await;
    }
}

pub(super) fn report(node: &Node) -> Report {
    Report {
        commands: node.replica.engine.state().applied,
        clock: node.replica.host.watch.read().wall,
        is_full: node.store.is_full(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

pub(super) async fn probe(node: &Node) {
    let members = node.membership();
    let probes: Vec<_> = members.nodes().map(|(_, member)| probe_one(node, member)).collect();
    join_all(probes).await;
    locked(&node.contacts).retain(|id, _| members.get_node(id).is_some());
}

async fn probe_one(node: &Node, member: &Member) {
    let (begin, clock) = (Instant::now(), node.replica.host.watch.read().wall);
    let answer: io::Result<Report> = node.ask(member, Message::Report {}).await;
    let mut contacts = locked(&node.contacts);
    let contact = contacts.entry(member.id()).or_default();
    match answer {
        Ok(report) => {
            let clock_ahead_ms = report
                .clock
                .as_ms()
                .wrapping_sub((clock + begin.elapsed() / 2).as_ms())
                .cast_signed();
            if contact.silence.is_some() {
                tracing::info!("{} answers", member.name);
            }
            *contact = Contact { report, clock_ahead_ms, silence: None };
        }
        Err(error) => {
            let why = if error.raw_os_error().is_some() {
                error.kind().to_string()
            } else {
                error.to_string()
            };
            if contact.silence.is_none() {
                tracing::warn!("{} does not answer: {why}", member.name);
            }
            contact.silence = Some((contact.silence.take().map_or(begin, |(since, _)| since), why));
        }
    }
}

pub(super) fn status(node: &Node) -> Status {
    let (all, term) =
        (node.membership(), node.raft.server_metrics().borrow_watched().vote.leader_id.term);
    // Without a majority, Raft remembers a leader that is none.
    let leader =
        node.leader().filter(|_| node.reads.staleness().is_some_and(|age| age < 3 * PROBE_EVERY));
    let (contacts, unknown) = (locked(&node.contacts), Contact::default());
    let newest = contacts.values().map(|contact| contact.report.commands).max().unwrap_or(0);
    let members = all.nodes().map(|(id, member)| {
        let Contact { report, clock_ahead_ms, silence } = contacts.get(id).unwrap_or(&unknown);
        let silence = silence
            .as_ref()
            .map(|(since, why)| format!("no answer for {} ({why})", span(since.elapsed())));
        MemberStatus {
            member: member.clone(),
            votes: all.voter_ids().any(|voter| voter == *id),
            leads: leader == Some(*id) && silence.is_none(),
            behind: newest - report.commands,
            clock_ahead_ms: *clock_ahead_ms,
            version: Arc::clone(&report.version),
            trouble: silence.or_else(|| report.is_full.then(|| "its disk is full".to_owned())),
        }
    });
    let mut members: Vec<_> = members.collect();
    members.sort_by(|one, other| one.member.name.cmp(&other.member.name));
    Status { term, members }
}

fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// Says why this member cannot go on, with a line for each member in trouble.
pub(super) fn outage(node: &Node) -> QueueError {
    let status = status(node);
    let mut text = match (status.spare(), status.voters()) {
        (None, (working, all)) => format!(
            "nothing can be added or changed: this server reaches {working} of {all} members"
        ),
        _ => "this server is behind its cluster, or does not reach the leader; ask another member"
            .to_owned(),
    };
    for MemberStatus { member, trouble, .. } in &status.members {
        trouble.iter().for_each(|trouble| _ = write!(text, "\n  {}  {trouble}", member.name));
    }
    QueueError::NoMajority(text)
}
