//! The runner as a member of the machine's [ledger].
//!
//! A command that fits the run's cap asks the ledger for the memory that it is expected to need. A
//! command that is known to be small does not ask, because asking would cost as much as its start.
//! It gets an entry if it still runs at the next turn. The monitor pauses and kills the commands.
//! Each turn shows their states to other callers, and shows the commands of other callers to the
//! monitor.
//!
//! A run within another command asks the machine's ledger only for resources, and the ledger of
//! that command for memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tripod_machine::ledger::label::Label;
use tripod_machine::ledger::reason::{WaitExplanation, describe_yield};
use tripod_machine::ledger::{self, Member, Settings};
use tripod_machine::resources::{Name, Uses};
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_machine::rules::{Entry, EntryState, LedgerView};
use tripod_machine::tuning::STALLED_PERCENT;
use tripod_os::capacity::MemoryGauge;
use tripod_os::process::cgroup::CommandGroups;

use crate::error::CommandError;
use crate::limits::SMALL_BYTES;
use crate::monitor::{MemoryMonitor, OtherCallers};

/// How often the runner takes a turn in the ledger, that is, reads all entries and writes its own.
pub(crate) const TURN_EVERY: Duration = Duration::from_millis(100);

/// The number of the entry that asks for more memory for a warm command. Commands have numbers
/// from 1.
const REQUEST: u64 = 0;

/// The run's membership in the ledger, for the runner and the tasks of its commands.
#[derive(Debug, Clone)]
pub struct Sharing(Arc<Mutex<Memberships>>);

#[derive(Debug)]
struct Memberships {
    memory: Membership,
    /// The membership for resources, if they come from another ledger than memory does.
    resources: Option<Membership>,
    /// The settings of the machine's ledger, while the run is inside another command that accounts
    /// for its memory there.
    outermost: Option<Settings>,
}

#[derive(Debug)]
struct Membership {
    member: Member,
    /// Whether this runner has to account for the memory and jobs of its commands in this ledger.
    accounts: bool,
    /// The budget of the machine when the run began.
    budget_bytes: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Result<(), CommandError>>>,
    /// The memory that the last [`REQUEST`] has asked for.
    requested_bytes: u64,
    /// Why the first waiting command waits, as of the last turn.
    reason: Option<String>,
    /// Messages that the user has not seen yet. Each kind of message is given once, and then noted
    /// in `told`.
    messages: Vec<String>,
    told: BTreeSet<&'static str>,
}

/// A command's right to run. Its entry leaves the ledger when this is dropped.
#[derive(Debug)]
pub(crate) struct LedgerPermit {
    sharing: Sharing,
    number: u64,
}

impl Sharing {
    pub(crate) fn new(settings: Settings) -> Self {
        let outermost = (!settings.accounts).then(|| settings.clone());
        let (memory, resources) = match settings.of_nested_runs() {
            Some(nested) => (nested, Some(settings)),
            None => (settings, None),
        };
        let memory = Membership::new(memory);
        let resources = resources.map(Membership::new);
        Self(Arc::new(Mutex::new(Memberships { memory, resources, outermost })))
    }

    /// Creates the control groups of the run's commands, which can use `limit_bytes` together.
    pub(crate) fn create_cgroups(&self, limit_bytes: Option<u64>) -> Option<CommandGroups> {
        tripod_machine::cgroups::create(&mut self.lock().memory.member, limit_bytes)
    }

    /// The budget of the machine when the run began.
    pub(crate) fn budget_bytes(&self) -> u64 {
        self.lock().memory.budget_bytes
    }

    /// The memory of the control group in which the run was started.
    pub(crate) fn memory(&self) -> MemoryGauge {
        self.lock().memory.member.viewer().memory().clone()
    }

    /// Waits until the command may start. Cancel-safe.
    ///
    /// # Errors
    /// If the command needs resources, and either the ledger cannot be used or the wait is a
    /// deadlock.
    pub(crate) async fn enter(&self, entry: &Entry) -> Result<LedgerPermit, CommandError> {
        let admission = LedgerPermit { sharing: self.clone(), number: entry.number };
        self.lock().rejoin_if_enclosing_command_ended();
        let for_resources = self.lock().resources.as_mut().map(|resources| resources.ask(entry));
        let uses = if for_resources.is_some() { Uses::default() } else { entry.uses };
        if let Some(admitted) = for_resources.flatten() {
            admitted.await.unwrap_or(Ok(()))?;
        }
        let admitted = self.lock().memory.ask(&Entry { uses, ..*entry });
        if let Some(admitted) = admitted {
            admitted.await.unwrap_or(Ok(()))?;
        }
        Ok(admission)
    }

    /// Asks for more memory for a warm command, unless an earlier request covers it. Returns
    /// whether it is granted.
    pub(crate) fn request(&self, entry: &Entry) -> bool {
        let membership = &mut self.lock().memory;
        // The size of the request is kept separately from the entry, since a request can be granted
        // with less.
        if membership.member.entry(REQUEST).is_none()
            || membership.requested_bytes + SMALL_BYTES < entry.need_bytes
        {
            membership.requested_bytes = entry.need_bytes;
            membership.ask(&Entry { number: REQUEST, ..*entry });
        }
        !membership.waiting.contains_key(&REQUEST)
    }

    /// The ledger entry of a command, once a turn has written the budget into the entry.
    pub(crate) fn entry(&self, number: u64) -> Option<Entry> {
        self.lock().memory.member.entry(number).copied().filter(|entry| entry.budget_bytes > 0)
    }

    /// Takes a turn in the ledger, and returns whether the active commands of other callers leave
    /// no room for `entry`. Only commands with at least its priority count; see
    /// [`LedgerView::crowds_out`].
    pub(crate) fn crowds_out(&self, entry: &Entry) -> bool {
        let membership = &mut self.lock().memory;
        let ledger = membership.turn().or_else(|| membership.member.turn().ok());
        ledger.is_some_and(|ledger| ledger.crowds_out(entry))
    }

    pub(crate) fn request_waits(&self) -> bool {
        self.lock().memory.waiting.contains_key(&REQUEST)
    }

    pub(crate) fn withdraw_request(&self) {
        // Other members have to see the granted memory in the command's own entry before the
        // request disappears.
        self.lock().memory.turn();
        drop(LedgerPermit { sharing: self.clone(), number: REQUEST });
    }

    /// Replaces the entry of a warm command that begins or ends a task. Other members see the entry
    /// after the next turn, or at once if the command has become large without asking.
    pub(crate) fn renew(&self, entry: &Entry, used_bytes: u64) {
        let membership = &mut self.lock().memory;
        let now = ledger::now();
        let earlier = membership.member.entry(entry.number).copied();
        if membership.accounts && earlier.is_none_or(|it| it.state != EntryState::Evicted) {
            membership.member.add(Entry {
                state: EntryState::Running,
                arrived: now,
                started: now,
                active: now,
                budget_bytes: earlier.map_or(membership.budget_bytes, |it| it.budget_bytes),
                used_bytes,
                ..*entry
            });
            if used_bytes >= SMALL_BYTES && earlier.is_none_or(|it| it.need_bytes == 0) {
                membership.turn();
            }
        }
    }

    /// Reports the commands' memory to the ledger, and tells the monitor of other callers. With
    /// `may_kill`, the run also kills commands to keep a machine budget that the user has set.
    /// Returns whether other callers lack memory.
    pub(crate) fn take_turn(&self, monitor: &MemoryMonitor, may_kill: bool) -> bool {
        // With the lock held, no command that the monitor lists can have left the ledger.
        let mut memberships = self.lock();
        memberships.rejoin_if_enclosing_command_ended();
        let Memberships { memory: membership, resources, .. } = &mut *memberships;
        let running = monitor.entries();
        if let Some(resources) = resources {
            resources.report(&running);
        }
        let ledger = membership.report(&running).filter(|_| membership.accounts);
        let viewer = membership.member.viewer();
        let member = membership.member.id();
        let strict_bytes = viewer.settings().budget_bytes.filter(|_| may_kill);
        let stalled_percent = ledger.as_ref().map(|it| it.readings().stalled_percent);
        let is_stalled =
            stalled_percent.unwrap_or_else(|| viewer.memory().stalled_percent()) >= STALLED_PERCENT;
        let seen =
            ledger.as_ref().map(|it| (it.rivals_of(member), it.shared_pools(member, strict_bytes)));
        let (rivals, pools) = seen.unwrap_or_default();
        monitor.set_others(OtherCallers { rivals, pools, is_stalled });
        if let Some(ledger) = &ledger {
            membership.explain_pause(ledger, monitor);
        }
        ledger.is_some_and(|ledger| ledger.others_lack_memory(member))
    }

    /// The waiting commands for which the run's services leave too little of a resource, each with
    /// the name of that resource.
    pub(crate) fn blocked_by_services(&self) -> BTreeMap<u64, Name> {
        self.lock().each().flat_map(|membership| membership.blocked_by_services()).collect()
    }

    /// Ends the wait of a command with an error.
    pub(crate) fn refuse(&self, number: u64, error: &CommandError) {
        for admit in self.lock().each().filter_map(|it| it.waiting.remove(&number)) {
            let _ = admit.send(Err(error.clone()));
        }
    }

    pub(crate) fn reason(&self) -> Option<String> {
        self.lock().each().find_map(|membership| membership.reason.clone())
    }

    /// Messages for the user: the first of each kind.
    pub fn take_messages(&self) -> Vec<String> {
        self.lock().each().flat_map(|membership| std::mem::take(&mut membership.messages)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Memberships> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Memberships {
    /// Joins the machine's ledger if the command around this run has ended, since nothing else
    /// counts its memory then.
    fn rejoin_if_enclosing_command_ended(&mut self) {
        let outermost = self.outermost.as_ref().filter(|_| self.memory.waiting.is_empty());
        let Some(settings) = outermost.and_then(Settings::after_enclosing_command) else { return };
        let earlier = std::mem::replace(&mut self.memory, Membership::new(settings));
        self.resources.get_or_insert(earlier);
        self.outermost = None;
    }

    fn each(&mut self) -> impl Iterator<Item = &mut Membership> {
        self.resources.iter_mut().chain([&mut self.memory])
    }
}

impl Membership {
    fn new(settings: Settings) -> Self {
        let words = std::env::args_os().skip(1);
        let label = Label::here(["tripod".into()].into_iter().chain(words));
        let accounts = settings.accounts;
        let member = Member::new(settings, label);
        Self {
            accounts,
            budget_bytes: member.viewer().budget_bytes(&[], member.viewer().readings()),
            member,
            waiting: BTreeMap::new(),
            requested_bytes: 0,
            reason: None,
            messages: Vec::new(),
            told: BTreeSet::new(),
        }
    }

    /// Queues a command in the ledger, and returns the channel on which its admission arrives;
    /// `None` if the command may start without asking.
    fn ask(&mut self, entry: &Entry) -> Option<oneshot::Receiver<Result<(), CommandError>>> {
        if entry.uses.is_empty() && (!self.accounts || entry.need_bytes == 0) {
            return None;
        }
        let (admit, admitted) = oneshot::channel();
        let need_bytes = entry.need_bytes.min(self.beside_services_bytes());
        self.member.add(Entry { need_bytes, arrived: ledger::now(), ..*entry });
        self.waiting.insert(entry.number, admit);
        self.turn();
        Some(admitted)
    }

    /// The most memory that a command can get from the ledger while the run's services keep theirs.
    /// The services may wait for this command, so asking for more could deadlock.
    fn beside_services_bytes(&self) -> u64 {
        let services =
            || self.member.entries().filter(|entry| entry.is_service() && entry.is_holder());
        let largest_bytes = services().next().map_or(u64::MAX, Entry::largest_share_bytes);
        largest_bytes.saturating_sub(services().map(Entry::held_bytes).sum())
    }

    fn blocked_by_services(&self) -> Vec<(u64, Name)> {
        let services = || self.member.entries().filter(|it| it.is_service() && it.is_holder());
        let lacking = |number: &u64| {
            let uses = &self.member.entry(*number)?.uses;
            Some((*number, uses.lacking_beside(services().map(|service| &service.uses))?))
        };
        self.waiting.keys().filter_map(lacking).collect()
    }

    /// Writes the state and the measured memory of the `running` commands into their entries, and
    /// takes a turn.
    fn report(&mut self, running: &[(Entry, Option<Duration>)]) -> Option<LedgerView> {
        for (entry, processor_time) in running {
            if self.accounts && self.member.entry(entry.number).is_none() {
                let now = ledger::now();
                self.member.add(Entry {
                    state: EntryState::Running,
                    arrived: now,
                    active: now,
                    ..*entry
                });
            }
            if let Some(own) = self.member.entry_mut(entry.number) {
                own.state = entry.state;
                if own.is_guess {
                    own.need_bytes = own.need_bytes.min(entry.need_bytes);
                }
            }
            self.member.observe(entry.number, entry.used_bytes, *processor_time);
        }
        self.turn().inspect(|ledger| self.explain(ledger))
    }

    /// Takes a turn if this member has an entry, and wakes the waiting commands that the ledger has
    /// admitted.
    fn turn(&mut self) -> Option<LedgerView> {
        self.reason = None;
        self.member.entries().next()?;
        let turn = self.member.turn().map_err(|error| {
            let directory = self.member.viewer().settings().directory.path().to_owned();
            CommandError::Ledger { directory, cause: error.to_string() }
        });
        for (number, admit) in std::mem::take(&mut self.waiting) {
            let Some(entry) = self.member.entry(number).copied() else { continue };
            let result = match &turn {
                Ok(_) if entry.is_holder() => Ok(()),
                Ok(ledger) if ledger::is_deadlocked(ledger, &entry) => {
                    self.member.remove(number);
                    Err(CommandError::Deadlock)
                }
                Ok(_) => {
                    self.waiting.insert(number, admit);
                    continue;
                }
                // A run should not fail because the ledger is unusable, so the command starts
                // anyway. A command that needs resources fails, since only the ledger can hand them
                // out.
                Err(problem) => {
                    self.member.remove(number);
                    if entry.uses.is_empty() { Ok(()) } else { Err(problem.clone()) }
                }
            };
            let _ = admit.send(result);
        }
        turn.inspect_err(|problem| tracing::warn!("{problem}")).ok()
    }

    fn explain(&mut self, ledger: &LedgerView) {
        let viewer = self.member.viewer();
        let own = self.member.id();
        let reason = WaitExplanation::of_member(ledger, own);
        self.reason = reason.as_ref().map(|reason| format!("it {}", reason.describe(viewer)));
        // A wait for another command of this run needs no message, unless that is a service, which
        // does not end by itself.
        let waits = reason.filter(|reason| {
            reason.blockers.iter().any(|rival| rival.member != own || rival.is_service())
        });
        if let Some(reason) = waits.filter(|_| self.told.insert("waits")) {
            self.messages
                .push(format!("a command {} (see `tripod share ls`)", reason.describe(viewer)));
        }
    }

    fn explain_pause(&mut self, ledger: &LedgerView, monitor: &MemoryMonitor) {
        let paused = monitor.running().into_iter().find(|it| it.paused_for == Some(Bound::Others));
        let entry = paused.and_then(|command| self.member.entry(command.number));
        if let Some(entry) = entry.filter(|_| self.told.insert("is paused")) {
            let details = describe_yield(self.member.viewer(), ledger, entry);
            self.messages.push(format!("a command is paused {details} (see `tripod share ls`)"));
        }
    }
}

impl LedgerPermit {
    /// The variables that tell the command its resources, and that it is accounted for.
    pub(crate) fn variables(&self) -> Vec<(OsString, OsString)> {
        self.sharing
            .lock()
            .each()
            .flat_map(|membership| membership.member.variables(self.number))
            .collect()
    }
}

impl Drop for LedgerPermit {
    fn drop(&mut self) {
        for membership in self.sharing.lock().each() {
            membership.waiting.remove(&self.number);
            if membership.member.entry(self.number).is_some() {
                membership.member.remove(self.number);
                if !membership.waiting.is_empty() {
                    membership.turn();
                }
            }
        }
    }
}
