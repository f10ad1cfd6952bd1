//! Why a command waits or is paused, in words.

use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;

use tripod_text::printable;
use tripod_text::units::{Elapsed, Size};

use super::Viewer;
use crate::rules::{Entry, LedgerView, MACHINE, WaitCause};

/// The maximum number of characters of a command line that a message shows.
const COMMAND_WIDTH_MAX: usize = 40;

/// Why a command waits, for whom, and for how long.
#[derive(Debug)]
pub struct WaitExplanation {
    pub obstacle: WaitCause,
    /// The commands in the way, the most important first.
    pub blockers: Vec<Entry>,
    pub left: Option<Duration>,
    need_bytes: u64,
}

impl WaitCause {
    /// The name of the obstacle in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory { .. } => "memory",
            Self::Machine { .. } | Self::Stalls => "machine",
            Self::Queue => "queue",
            Self::Processors => "processors",
            Self::Resource(_) => "resource",
        }
    }

    /// The obstacle in a word or two, which follow "waits for" in a message.
    pub fn subject(self) -> String {
        match self {
            Self::Memory { .. } => "memory".to_owned(),
            Self::Machine { .. } | Self::Stalls => "other programs".to_owned(),
            Self::Queue => "its turn".to_owned(),
            Self::Processors => "processors".to_owned(),
            Self::Resource(name) => name.to_string(),
        }
    }
}

impl WaitExplanation {
    /// The reason of the first waiting command of `member`.
    pub fn of_member(ledger: &LedgerView, member: u64) -> Option<Self> {
        let mut own = ledger.queue().filter(|(entry, _)| entry.member == member);
        let (entry, obstacle) = own.find_map(|(entry, claim)| Some((entry, claim.err()?)))?;
        Some(Self::new(ledger, entry, obstacle, ledger.starts().get(&entry.id()).copied()))
    }

    pub fn new(
        ledger: &LedgerView,
        entry: &Entry,
        obstacle: WaitCause,
        start: Option<Duration>,
    ) -> Self {
        let ahead = || ledger.waiters().take_while(|other| other.id() != entry.id());
        let blockers: Vec<Entry> = match obstacle {
            WaitCause::Memory { .. } | WaitCause::Machine { .. } | WaitCause::Stalls => {
                let mut holders: Vec<Entry> = ledger.holders_in(MACHINE).copied().collect();
                holders.sort_by_key(|holder| Reverse(weight(holder, entry)));
                holders
            }
            WaitCause::Queue => ahead().filter(|other| !other.is_nested).copied().collect(),
            WaitCause::Processors => ledger
                .holders()
                .filter(|other| ledger.has_turn_before(other, entry))
                .copied()
                .collect(),
            WaitCause::Resource(name) => {
                let uses_it = |other: &&Entry| {
                    other.uses.iter().any(|used| {
                        used.name == name && entry.uses.iter().any(|own| own.key() == used.key())
                    })
                };
                ledger.holders().chain(ahead()).filter(uses_it).copied().collect()
            }
        };
        let left = start.map(|start| start.saturating_sub(ledger.readings().now));
        Self { obstacle, blockers, left, need_bytes: entry.share_bytes() }
    }

    /// Describes what the command waits for, as the text after "waits for". For example:
    /// `2.0 GiB (1.1 GiB free)`.
    fn what(&self) -> String {
        let need = Size(self.need_bytes);
        match self.obstacle {
            WaitCause::Memory { free_bytes } => format!("{need} ({} free)", Size(free_bytes)),
            WaitCause::Machine { free_bytes } => {
                format!("{need} (other programs leave {})", Size(free_bytes))
            }
            WaitCause::Stalls => "memory pressure to drop".to_owned(),
            WaitCause::Queue | WaitCause::Processors | WaitCause::Resource(_) => {
                self.obstacle.subject()
            }
        }
    }

    /// Describes the wait in one line, for example ``waits about 40.0 s for 2.0 GiB (1.1 GiB free),
    /// behind `make` in kernel and 2 more``.
    pub fn describe(&self, viewer: &Viewer) -> String {
        let time = self.left.map(|left| format!(" about {}", Elapsed(left))).unwrap_or_default();
        let whom = match &self.blockers[..] {
            [] => String::new(),
            [one] => format!(", behind {}", name(viewer, one)),
            [first, rest @ ..] => {
                format!(", behind {} and {} more", name(viewer, first), rest.len())
            }
        };
        format!("waits{time} for {}{whom}", self.what())
    }
}

/// The end of a message that `entry` is paused or killed, such as ``at 2.0 GiB, to leave memory to
/// `make` in kernel``.
pub fn describe_yield(viewer: &Viewer, ledger: &LedgerView, entry: &Entry) -> String {
    let others = ledger.holders_in(MACHINE).filter(|other| other.id() != entry.id());
    let whom = others.max_by_key(|other| weight(other, entry)).map(|other| name(viewer, other));
    let whom = whom.map(|whom| format!(", to leave memory to {whom}")).unwrap_or_default();
    format!("at {}{whom}", Size(entry.used_bytes))
}

/// A sort key for how much `holder` is in the way of `entry`. A holder in the same control group
/// ranks higher, because it takes from both of `entry`'s budgets.
fn weight(holder: &Entry, entry: &Entry) -> impl Ord + use<> {
    (holder.counts_in(entry.group), holder.held_bytes())
}

fn name(viewer: &Viewer, entry: &Entry) -> String {
    let Some(label) = viewer.label(entry) else {
        return format!("a command of user {}", entry.user);
    };
    let folder = Path::new(&label.directory).file_name().unwrap_or("/".as_ref());
    let [command, folder] =
        [label.command.as_ref(), folder].map(|text| printable::label(text, COMMAND_WIDTH_MAX));
    format!("`{command}` in {folder}")
}
