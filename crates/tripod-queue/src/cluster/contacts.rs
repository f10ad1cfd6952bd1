//! The health of the members. Each member is probed every second, and the leader reports the
//! members to which it cannot replicate entries. Raft does not depend on this module. A member that
//! answers may still be of no use, so it counts as healthy only if it is also up to date and saves
//! entries.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use super::machine::{LEVEL, LEVEL_MIN};
use super::message::Message;
use super::node::{Node, STALE};
use super::progress::ReplicationProgress;
use super::{Member, doubt, locked, rooms, roster};
use crate::codec::record;
use crate::error::QueueError;
use crate::time::Timestamp;

const PROBE_EVERY: Duration = Duration::from_secs(1);

const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster as one member sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The term of Raft, which grows with each election.
    pub term: u64,
    /// All members, by name.
    pub members: Vec<MemberStatus>,
    /// Whether any member is up to date, which proves that there is a working leader.
    is_led: bool,
}

/// The status of one member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member.
    pub member: Member,
    /// Whether the member counts for the majority. A new member votes only after it has caught up.
    pub votes: bool,
    /// Whether the member is the leader.
    pub leads: bool,
    /// The number of commands by which the member was behind the most advanced member.
    pub behind: u64,
    /// How far its clock is ahead of this member's, in milliseconds.
    pub clock_ahead_ms: i64,
    /// The version of its program; empty if it has not answered yet.
    pub version: Arc<str>,
    /// Why the member does not work at present, as a phrase; `None` if it is healthy.
    pub trouble: Option<String>,
    /// Whether its disk has no room for new tasks. It still works until its reserve is used up.
    pub is_short_of_disk: bool,
}

impl Status {
    /// Returns how many more members may fail; `None` if no majority works, or it has no leader.
    #[must_use]
    pub fn spare(&self) -> Option<usize> {
        let (working, voters) = self.voters();
        working.checked_sub(voters / 2 + 1).filter(|_| self.is_led)
    }

    /// The number of voters that work, and the number of all voters.
    fn voters(&self) -> (usize, usize) {
        let voters = self.members.iter().filter(|member| member.votes);
        (voters.clone().filter(|member| member.trouble.is_none()).count(), voters.count())
    }
}

/// The basic status of a member, which all versions can report.
#[derive(Debug, Default)]
pub(super) struct MemberReport {
    commands: u64,
    clock: Timestamp,
    is_full: bool,
    version: Arc<str>,
}

record!(MemberReport { commands, clock, is_full, version });

/// A member's report of its own health. The leader's report also lists the members that are
/// stalled.
#[derive(Debug, Default)]
pub(super) struct Health {
    report: MemberReport,
    /// The level of the rules that the member supports, and the level that it has seen all members
    /// support.
    levels: (u8, u8),
    trouble: Option<Arc<str>>,
    /// Whether the member has been out of date for too long.
    is_stale: bool,
    /// See [`ReplicationProgress::stalled`].
    stalled: Vec<(u64, u64)>,
}

record!(Health { report, levels, trouble, is_stale, stalled });

#[derive(Debug, Default)]
struct Contact {
    health: Health,
    clock_ahead_ms: i64,
    /// Since when the member has not answered, and the last error.
    silence: Option<(Instant, String)>,
}

#[derive(Debug, Default)]
pub(super) struct Contacts {
    all: Mutex<BTreeMap<u64, Contact>>,
    progress: Mutex<ReplicationProgress>,
}

pub(super) async fn run(node: Arc<Node>) {
    let mut leader = None;
    let mut stalled = Vec::new();
    let mut was_full = false;
    loop {
        probe(&node).await;
        let status = status(&node);
        let works = status.spare().is_some();
        let members = status.members;
        if !std::mem::replace(&mut was_full, node.store.is_full()) && was_full {
            tracing::warn!(
                "the disk of this member is full; it saves no changes until there is room"
            );
        }
        if let Some(new) = members.iter().find(|own| own.leads)
            && leader.replace(new.member.id()) != Some(new.member.id())
        {
            tracing::info!("{} leads the cluster", new.member.name);
        }
        let now = Vec::from_iter(health(&node).stalled.into_iter().map(|(id, _)| id));
        let is_new = |id| now.contains(&id) && !stalled.contains(&id);
        for MemberStatus { member, .. } in members.iter().filter(|own| is_new(own.member.id())) {
            tracing::warn!("{} saves no changes", member.name);
        }
        stalled = now;
        // This member's own disk has stalled. The others can commit without it only until its log
        // needs a new file, so another member should lead.
        if stalled.contains(&node.own.id()) {
            roster::hand_over(&node).await;
        }
        // Probe more often during an outage, so that its end is noticed soon.
        tokio::time::sleep(if works { PROBE_EVERY } else { PROBE_EVERY / 4 }).await;
    }
}

/// Measures the round trip to silent members, with a longer timeout than a probe has. Otherwise, on
/// a slow network, every call would time out before the delay could be measured.
pub(super) async fn measure_silent_members(node: Arc<Node>) {
    let measure_one = async |member: &Member| {
        let ask = async || {
            Message::Report {}
                .send_within::<MemberReport>(SILENT_MEMBER_TIMEOUT, &node.pace, member)
                .await
        };
        // The first call is not timed, because it also waits for a connection and for the end of an
        // outage.
        ask().await.ok()?;
        let begin = Instant::now();
        ask().await.ok().map(|_| node.pace.delays.add(begin.elapsed()))
    };
    loop {
        tokio::time::sleep(PROBE_EVERY).await;
        let members = node.members();
        let is_silent =
            |id| locked(&node.contacts.all).get(id).is_some_and(|own| own.silence.is_some());
        let silent = members.nodes().filter(|(id, _)| is_silent(*id));
        let soundings = Vec::from_iter(silent.map(|(_, member)| measure_one(member)));
        join_all(soundings).await;
    }
}

pub(super) fn report(node: &Node) -> MemberReport {
    MemberReport {
        commands: node.replica.engine.state().applied,
        clock: node.replica.host.watch.read().wall,
        is_full: node.store.is_full(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

pub(super) fn health(node: &Node) -> Health {
    Health {
        report: report(node),
        levels: (LEVEL, node.level()),
        trouble: doubt::trouble(node).map(Arc::from),
        is_stale: is_stale(node),
        stalled: locked(&node.contacts.progress).stalled(node),
    }
}

fn is_stale(node: &Node) -> bool {
    node.reads.staleness().is_none_or(|age| age >= node.pace.stretch(STALE))
}

pub(super) async fn probe(node: &Node) {
    let members = node.members();
    let probes: Vec<_> = members.nodes().map(|(_, member)| probe_one(node, member)).collect();
    join_all(probes).await;
    let mut contacts = locked(&node.contacts.all);
    contacts.retain(|id, _| members.get_node(id).is_some());
    let levels = || contacts.values().map(|contact| contact.health.levels);
    let common = levels().map(|(known, _)| known).min().filter(|_| node.has_all_members());
    let level = levels().map(|(_, agreed)| agreed).chain(common).max().unwrap_or(0).min(LEVEL);
    // An error can be ignored here: the next write to the file `confirmed` reports it.
    let _ = node.store.confirmed.change(|promises| promises.level = promises.level.max(level));
}

async fn probe_one(node: &Node, member: &Member) {
    let begin = Instant::now();
    let clock = node.replica.host.watch.read().wall;
    let answer = node.ask::<Health>(member, Message::Health {}).await;
    let mut contacts = locked(&node.contacts.all);
    let contact = contacts.entry(member.id()).or_default();
    match answer {
        Ok(health) => {
            let halfway = clock + begin.elapsed() / 2;
            let clock_ahead_ms =
                health.report.clock.as_ms().wrapping_sub(halfway.as_ms()).cast_signed();
            match contact.silence {
                Some(_) => tracing::info!("{} answers", member.name),
                None => node.pace.delays.add(begin.elapsed()),
            }
            *contact = Contact { health, clock_ahead_ms, silence: None };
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

impl Contact {
    /// Why the member does not work, if so. `stalled` is the number of seconds for which the leader
    /// has seen it save no entries.
    fn trouble(&self, stalled: Option<u64>, is_led: bool) -> Option<String> {
        if let Some((since, why)) = &self.silence {
            return Some(format!("no answer for {} ({why})", span(since.elapsed())));
        }
        let Health { report, levels, trouble, is_stale, .. } = &self.health;
        if (1..LEVEL_MIN).contains(&levels.0) {
            return Some(
                "its version of tripod is too old for this cluster; upgrade it".to_owned(),
            );
        }
        let stall =
            |seconds| format!("it has saved no changes for {}", span(Duration::from_secs(seconds)));
        (trouble.as_deref().map(str::to_owned))
            .or_else(|| report.is_full.then(|| "its disk is full".to_owned()))
            .or_else(|| stalled.map(stall))
            .or_else(|| {
                (*is_stale && is_led)
                    .then(|| "it is behind, or does not reach the leader".to_owned())
            })
    }
}

/// The members to which the leader cannot replicate entries, according to its last answer, each
/// with the seconds of the stall.
fn stalled(node: &Node, contacts: &BTreeMap<u64, Contact>) -> BTreeMap<u64, u64> {
    let leader = node.leader().and_then(|id| contacts.get(&id));
    let leader = leader.filter(|contact| contact.silence.is_none());
    leader.iter().flat_map(|contact| contact.health.stalled.iter().copied()).collect()
}

pub(super) fn status(node: &Node) -> Status {
    let all = node.members();
    let term = node.raft.server_metrics().borrow_watched().vote.leader_id.term;
    // Without a majority, Raft still names the old leader, which no longer leads.
    let leader = node.leader().filter(|_| !is_stale(node));
    let own = Contact { health: health(node), ..Contact::default() };
    let mut contacts = locked(&node.contacts.all);
    let unknown = Contact::default();
    contacts.insert(node.own.id(), own);
    let stalled = stalled(node, &contacts);
    let is_led = contacts.values().any(|contact| {
        contact.silence.is_none() && contact.health.levels.0 > 0 && !contact.health.is_stale
    });
    let newest = contacts.values().map(|contact| contact.health.report.commands).max().unwrap_or(0);
    let members = all.nodes().map(|(id, member)| {
        let contact = contacts.get(id).unwrap_or(&unknown);
        MemberStatus {
            member: member.clone(),
            votes: all.voter_ids().any(|voter| voter == *id),
            leads: leader == Some(*id) && contact.silence.is_none(),
            behind: newest - contact.health.report.commands,
            clock_ahead_ms: contact.clock_ahead_ms,
            version: Arc::clone(&contact.health.report.version),
            trouble: contact.trouble(stalled.get(id).copied(), is_led),
            is_short_of_disk: rooms::is_short(node, *id),
        }
    });
    let mut members: Vec<_> = members.collect();
    members.sort_by(|one, other| one.member.name.cmp(&other.member.name));
    Status { term, members, is_led }
}

pub(super) fn check(node: &Node) -> Result<(), QueueError> {
    let status = status(node);
    let is_removed = locked(&node.replica.machine).removed.contains(&node.own.id());
    let contacts = locked(&node.contacts.all);
    let stalled = stalled(node, &contacts);
    // This does not use the members' `trouble`, which shows that a member has stopped waiting for a
    // leader only after the next probe.
    let saves = |id| {
        !stalled.contains_key(&id) && contacts.get(&id).is_none_or(|own| own.silence.is_none())
    };
    let voters = status.members.iter().filter(|own| own.votes);
    let saving = voters.clone().filter(|own| saves(own.member.id())).count();
    drop(contacts);
    let is_well = status.members.iter().any(|own| own.member == node.own && own.trouble.is_none());
    if is_well && !is_removed && !is_stale(node) && 2 * saving > voters.count() {
        Ok(())
    } else {
        Err(outage(node))
    }
}

fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

/// Builds the error that explains why this member cannot serve requests, with a line for each
/// member in trouble.
pub(super) fn outage(node: &Node) -> QueueError {
    let status = status(node);
    let (working, all) = status.voters();
    let answering = locked(&node.contacts.all).values().filter(|own| own.silence.is_none()).count();
    let mut text = match (2 * working > all, status.is_led) {
        (true, true) => {
            "this server is behind its cluster, or does not reach the leader; ask another member"
                .to_owned()
        }
        (true, false) => "nothing can be added or changed: the members have no leader".to_owned(),
        (false, _) if answering <= working => {
            format!(
                "nothing can be added or changed: this server reaches {working} of {all} members"
            )
        }
        (false, _) => {
            format!("nothing can be added or changed: only {working} of {all} members work")
        }
    };
    for MemberStatus { member, trouble, .. } in &status.members {
        if let Some(trouble) = trouble {
            _ = write!(text, "\n  {}  {trouble}", member.name);
        }
    }
    QueueError::NoMajority(text)
}
