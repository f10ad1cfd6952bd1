//! The runner as a member of the machine's [ledger](tripod_machine::ledger).
//!
//! A command that the runner's own limits let start asks the ledger for what it is expected to need. One that is known
//! to be small does not ask, which would cost as much as its start; it gets an entry if it is still there at the next
//! turn. While the runner is the only member, its own budget is all that counts.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tripod::Priority;
use tripod_machine::ledger::label::Label;
use tripod_machine::ledger::reason::{Reason, making_way};
use tripod_machine::ledger::{self, Entry, Ledger, Member, Settings, State, Uses};

use super::monitor::{MemoryMonitor, Running};

/// How often to measure the processor time of commands.
const WORK_EVERY: Duration = Duration::from_secs(5);

/// What a command asks for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wish {
    pub(super) number: u64,
    /// 0 for a command that is too small to ask.
    pub(super) need_bytes: u64,
    pub(super) is_guess: bool,
    pub(super) expected: Option<Duration>,
    pub(super) priority: Priority,
    pub(super) may_pause: bool,
    pub(super) may_rerun: bool,
    pub(super) uses: Uses,
}

impl Wish {
    fn entry(&self) -> Entry {
        let Self { number, need_bytes, is_guess, expected, priority, may_pause, may_rerun, uses } =
            *self;
        let entry = Entry { has_own_budget: true, arrived: ledger::now(), ..Entry::default() };
        Entry {
            number,
            need_bytes,
            is_guess,
            expected,
            priority,
            may_pause,
            may_rerun,
            uses,
            ..entry
        }
    }
}

#[derive(Debug)]
pub struct Sharing(Mutex<Shared>);

#[derive(Debug)]
struct Shared {
    member: Member,
    /// Whether the memory and jobs of the commands are for this runner to account for.
    accounts: bool,
    /// The commands that are about to start, or have started.
    wishes: BTreeMap<u64, Wish>,
    waiting: BTreeMap<u64, oneshot::Sender<Result<(), String>>>,
    /// How much each evicted command used.
    evicted: BTreeMap<u64, u64>,
    work_due: Instant,
    /// Why the first waiting command waits, as of the last turn.
    reason: Option<String>,
    /// What to tell the user, and the kinds of news that were told.
    news: Vec<String>,
    told: BTreeSet<&'static str>,
}

/// The place of a command in the ledger, until dropped.
#[derive(Debug)]
pub(super) struct Place<'a> {
    sharing: &'a Sharing,
    number: u64,
}

impl Sharing {
    pub(super) fn new(settings: Settings) -> Self {
        let words = std::env::args_os().skip(1);
        let label = Label::here(["tripod".into()].into_iter().chain(words));
        Self(Mutex::new(Shared {
            accounts: settings.accounts,
            member: Member::new(settings, label),
            wishes: BTreeMap::new(),
            waiting: BTreeMap::new(),
            evicted: BTreeMap::new(),
            work_due: Instant::now(),
            reason: None,
            news: Vec::new(),
            told: BTreeSet::new(),
        }))
    }

    /// Waits until the command may start. Cancel-safe.
    ///
    /// # Errors
    /// Why it cannot get its resources.
    pub(super) async fn enter(&self, wish: Wish) -> Result<Place<'_>, String> {
        let place = Place { sharing: self, number: wish.number };
        let admitted = self.lock().ask(wish);
        if let Some(admitted) = admitted {
            admitted.await.unwrap_or(Ok(()))?;
        }
        Ok(place)
    }

    /// Reports what the commands use, and pauses, resumes, evicts and admits them as the ledger says.
    pub(super) fn take_turn(&self, monitor: &MemoryMonitor, running: &[Running]) {
        let mut shared = self.lock();
        shared.report(monitor, running);
        let ledger = shared.turn();
        if let Some(ledger) = &ledger {
            shared.explain(ledger);
        }
        // Without news of the others, nothing stays paused.
        let has_news = ledger.is_some();
        let of_state =
            |state| shared.member.entries().filter(move |entry| entry.state == state && has_news);
        monitor.hold(&of_state(State::Paused).map(|entry| entry.number).collect());
        let evicted: Vec<_> =
            of_state(State::Evicted).map(|entry| (entry.number, entry.used_bytes)).collect();
        for (number, used_bytes) in evicted {
            shared.evicted.entry(number).or_insert(used_bytes);
            monitor.evict(number);
        }
    }

    /// How much a command used when it was evicted, if its last attempt was.
    pub(super) fn take_evicted(&self, number: u64) -> Option<u64> {
        self.lock().evicted.remove(&number)
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.lock().reason.clone()
    }

    /// Messages for the user: the first of each kind.
    pub fn take_news(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().news)
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Returns what to wait for, unless the command may start without asking.
    fn ask(&mut self, wish: Wish) -> Option<oneshot::Receiver<Result<(), String>>> {
        let wish = Wish { need_bytes: wish.need_bytes.min(self.beside_services_bytes()), ..wish };
        self.wishes.insert(wish.number, wish);
        if wish.uses.is_empty() && (!self.accounts || wish.need_bytes == 0) {
            return None;
        }
        let (admit, admitted) = oneshot::channel();
        self.member.add(wish.entry());
        self.waiting.insert(wish.number, admit);
        self.turn();
        Some(admitted)
    }

    /// The most that a command can get while the run's services last, which may be until it has ended.
    fn beside_services_bytes(&self) -> u64 {
        let services =
            || self.member.entries().filter(|entry| entry.is_service() && entry.is_holder());
        let largest_bytes = services().next().map_or(u64::MAX, Entry::largest_share_bytes);
        largest_bytes.saturating_sub(services().map(Entry::held_bytes).sum())
    }

    fn report(&mut self, monitor: &MemoryMonitor, running: &[Running]) {
        let mut worked = BTreeMap::new();
        if Instant::now() >= self.work_due && self.accounts {
            (worked, self.work_due) = (monitor.processor_times(), Instant::now() + WORK_EVERY);
        }
        for command in running {
            if let Some(wish) = self.wishes.get(&command.number).filter(|_| self.accounts)
                && self.member.entry(command.number).is_none()
            {
                let (active, started) =
                    (ledger::now(), ledger::now().saturating_sub(command.started.elapsed()));
                self.member.add(Entry { state: State::Running, started, active, ..wish.entry() });
            }
            self.member.observe(
                command.number,
                command.used_bytes,
                worked.get(&command.number).copied(),
            );
        }
    }

    /// Takes a turn if there is an entry, and lets those start that may.
    fn turn(&mut self) -> Option<Ledger> {
        self.reason = None;
        self.member.entries().next()?;
        let turn = self.member.turn().map_err(|error| {
            let directory = self.member.viewer().settings().place.path().display();
            format!("cannot use the ledger in {directory}: {error}")
        });
        for (number, admit) in std::mem::take(&mut self.waiting) {
            let Some(entry) = self.member.entry(number).copied() else { continue };
            let result = match &turn {
                Ok(_) if entry.is_holder() => Ok(()),
                Ok(_) => {
                    self.waiting.insert(number, admit);
                    continue;
                }
                // A run should not fail because of the ledger. But nobody else can hand out resources.
                Err(problem) => {
                    self.member.remove(number);
                    if entry.uses.is_empty() { Ok(()) } else { Err(problem.clone()) }
                }
            };
            let _ = admit.send(result);
        }
        turn.inspect_err(|problem| tracing::warn!("{problem}")).ok()
    }

    fn explain(&mut self, ledger: &Ledger) {
        let (viewer, own) = (self.member.viewer(), self.member.id());
        let reason = Reason::of_member(ledger, own);
        self.reason = reason.as_ref().map(|reason| format!("it {}", reason.describe(viewer)));
        // That its commands wait for each other is no news, unless one is a service, which does not end by itself.
        let waits = reason.filter(|reason| {
            reason.rivals.iter().any(|rival| rival.member != own || rival.is_service())
        });
        let mut news = vec![waits.map(|reason| ("waits", reason.describe(viewer)))];
        for (state, word) in
            [(State::Paused, "is paused"), (State::Evicted, "is killed and run again")]
        {
            let entry = self
                .member
                .entries()
                .find(|entry| entry.state == state && !self.told.contains(word));
            news.push(
                entry.map(|entry| (word, format!("{word} {}", making_way(viewer, ledger, entry)))),
            );
        }
        for (kind, text) in news.into_iter().flatten() {
            if self.told.insert(kind) {
                self.news.push(format!("a command {text} (see `tripod share ls`)"));
            }
        }
    }
}

impl Place<'_> {
    /// The variables that tell the command its resources, and that it is accounted for.
    pub(super) fn variables(&self) -> Vec<(OsString, OsString)> {
        self.sharing.lock().member.variables(self.number)
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut shared = self.sharing.lock();
        shared.wishes.remove(&self.number);
        shared.waiting.remove(&self.number);
        if shared.member.entry(self.number).is_some() {
            shared.member.remove(self.number);
            if !shared.waiting.is_empty() {
                shared.turn();
            }
        }
    }
}
