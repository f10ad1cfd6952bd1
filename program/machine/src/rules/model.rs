//! A model check of the ledger's protocol, over all orders of its members' steps, with the real
//! rules.
//!
//! A member reads the records one by one, so it may see a combination of records that never existed
//! at one moment. A member may be killed before any step. Its record then stays until another
//! member reads it and finds no lock.

use stateright::{Checker, Model, Property};

use super::tests::{PLENTY, waits, with_gpus};
use super::{Entry, EntryState, LedgerView, Readings};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Participant {
    /// The member's entry, which it may not have written yet; `None` once the member has ended.
    own: Option<Entry>,
    record: Option<Entry>,
    /// The records of other members that this member has read in this step.
    seen: Vec<Option<Entry>>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    /// The member reads one record, or writes its own entry if it has read all records.
    Step(usize),
    Kill(usize),
}

struct Protocol {
    entries: Vec<Entry>,
    readings: Readings,
}

impl Protocol {
    fn step(&self, members: &mut [Participant], at: usize) -> Option<()> {
        let own = members[at].own?;
        if let Some(other) =
            (0..members.len()).filter(|other| *other != at).nth(members[at].seen.len())
        {
            if members[other].own.is_none() {
                members[other].record = None;
            }
            let record = members[other].record;
            members[at].seen.push(record);
            return Some(());
        }
        let entries = members[at].seen.drain(..).flatten().chain([own]).collect();
        let next =
            LedgerView::new(entries, self.readings).step(own.member, true).pop().unwrap_or(own);
        (members[at].own, members[at].record) = (Some(next), Some(next));
        Some(())
    }

    /// Whether further turns, without any kill, lead to a state in which a command runs or all
    /// members have ended.
    fn goes_on(&self, members: &[Participant]) -> bool {
        let mut members = members.to_vec();
        for at in (0..members.len()).cycle().take(3 * members.len()) {
            (0..3 * members.len()).for_each(|_| _ = self.step(&mut members, at));
        }
        running(&members).next().is_some() || members.iter().all(|member| member.own.is_none())
    }
}

fn running(members: &[Participant]) -> impl Iterator<Item = Entry> {
    members
        .iter()
        .filter_map(|member| member.own)
        .filter(|entry| entry.state == EntryState::Running)
}

impl Model for Protocol {
    type State = Vec<Participant>;
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        let member = |entry: &Entry| Participant {
            own: Some(*entry),
            record: entry.is_holder().then_some(*entry),
            seen: Vec::new(),
        };
        vec![self.entries.iter().map(member).collect()]
    }

    fn actions(&self, members: &Self::State, actions: &mut Vec<Action>) {
        let living = (0..members.len()).filter(|at| members[*at].own.is_some());
        actions.extend(living.flat_map(|at| [Action::Step(at), Action::Kill(at)]));
    }

    fn next_state(&self, members: &Self::State, action: Action) -> Option<Self::State> {
        let mut members = members.clone();
        match action {
            Action::Step(at) => self.step(&mut members, at)?,
            Action::Kill(at) => (members[at].own, members[at].seen) = (None, Vec::new()),
        }
        Some(members)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("the shares fit the budget", |model, members| {
                running(members).map(|entry| entry.share_bytes()).sum::<u64>()
                    <= model.entries[0].budget_bytes
            }),
            Property::<Self>::always("no unit is doubled", |_, members| {
                let all = running(members).fold(0, |all, entry| all | entry.uses.0[0].units);
                all.count_ones()
                    == running(members).map(|entry| u32::from(entry.uses.0[0].count)).sum::<u32>()
            }),
            Property::<Self>::always("no token is doubled", |model, members| {
                let tokens: u16 = running(members).map(|entry| entry.tokens).sum();
                tokens == 0
                    || tokens + running(members).map(|_| 1).sum::<u16>() <= model.readings.jobs
            }),
            Property::<Self>::always("nothing is lost", |model, members| {
                members.iter().any(|member| !member.seen.is_empty()) || model.goes_on(members)
            }),
            Property::<Self>::sometimes("two run at once", |_, members| {
                running(members).count() >= 2
            }),
        ]
    }
}

fn check(jobs: u16, entries: &[Entry]) {
    let protocol = Protocol { entries: entries.to_vec(), readings: Readings { jobs, ..PLENTY } };
    protocol.checker().spawn_dfs().join().assert_properties();
}

#[test]
fn memory_is_neither_doubled_nor_lost() {
    // Only the budget of the machine keeps the first two commands from running together.
    check(8, &[Entry { group: 7, ..waits(1, 900) }, waits(2, 900), waits(3, 700)]);
}

#[test]
fn units_are_neither_doubled_nor_lost() {
    check(
        8,
        &[with_gpus(1, 0, waits(1, 1)), with_gpus(2, 0, waits(2, 1)), with_gpus(1, 0, waits(3, 1))],
    );
}

#[test]
fn tokens_are_not_doubled() {
    let build = |member| Entry {
        state: EntryState::Running,
        active: PLENTY.now,
        wants_tokens: true,
        ..waits(member, 1)
    };
    check(5, &[build(1), build(2)]);
}
