//! The jobserver of a command: a named pipe with a byte for each job that it may run besides its
//! first (GNU make, "POSIX Jobserver Interaction").
//!
//! Each command has a pipe of its own, and the ledger says how many tokens belong to it. In one
//! pipe for all, the tokens of a killed build would be lost for good. A client does not ask for
//! tokens, so an empty pipe counts as a request.
//!
//! Only a command that qualifies as a [client] gets a jobserver. Other commands get fixed [limits],
//! if the user asks for them.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::num::NonZeroUsize;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use tripod_machine::ledger::{self, Member};
use tripod_machine::rules::{Entry, EntryState, LedgerView};
use tripod_os::process::busy;
use tripod_os::{capacity, fifo};

use super::COMMAND_NUMBER;
use client::{Client, Form};
use sleepers::Sleepers;

mod client;
mod flags;
pub(super) mod limits;
mod sleepers;

type Variables = Vec<(OsString, OsString)>;

const MAKE_VARIABLE: &str = "MAKEFLAGS";
/// A token that has stayed unused in the pipe for this long is taken back if another command wants
/// it.
const UNUSED_FOR: Duration = Duration::from_millis(50);
/// A command that has left its tokens unused is offered no tokens for a while. This rest doubles
/// each time, from `REST_MIN` up to `REST_MAX`.
const REST_MIN: Duration = Duration::from_millis(500);
const REST_MAX: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(super) struct Jobserver {
    pipe: File,
    /// A reading end of the pipe, used to count the tokens in it.
    gauge: fifo::ReadingEnd,
    /// The ends that the client inherits, unless it opens the pipe by its path.
    _inherited: Option<[File; 2]>,
    /// How many tokens are in the pipe or held by jobs.
    issued: u16,
    /// How many tokens the command may have.
    allowed: u16,
    /// How many tokens the command's own `-j` allows.
    tokens_max: u16,
    /// How many of the issued tokens are extra tokens for [sleeping jobs](sleepers).
    /// `extra_allowed` is the same part of the allowed tokens.
    extra_issued: u16,
    extra_allowed: u16,
    sleepers: Sleepers,
    /// Whether the client is make. Make puts a token back after each job, but cargo keeps it for
    /// the next job.
    is_make: bool,
    /// When tokens were last written to the pipe.
    offered: Instant,
    /// Until when the command asks for no tokens.
    resting_until: Instant,
    /// How long the command will ask for no tokens the next time that it leaves tokens unused.
    next_rest: Duration,
}

/// Gives the command its share of the processors: a jobserver if it can use one, and otherwise the
/// limit of `jobs`. May change the `words`, and returns the variables that the command needs.
pub(super) fn share_processors(
    member: &mut Member,
    words: &mut Vec<OsString>,
    jobs: Option<NonZeroUsize>,
) -> (Option<Jobserver>, Variables) {
    let settings = member.viewer().settings();
    let accounts = settings.accounts;
    let limits_threads = settings.limits_threads;
    let of_settings = settings.jobs;
    let processors = || of_settings.unwrap_or_else(capacity::processors);
    let client = accounts.then(|| Client::of(words, jobs, processors)).flatten();
    let started =
        client.and_then(|client| Some((Jobserver::start(member, &client)?, client.words)));
    let (jobserver, mut variables) = match started {
        Some(((jobserver, variables), rest)) => {
            *words = rest;
            (Some(jobserver), variables)
        }
        None => (None, limits::of_jobs(words, jobs)),
    };
    if accounts
        && limits_threads
        && let Ok(ledger) = member.turn()
    {
        let share = u32::from(ledger.readings().jobs) / ledger.running_jobs().max(1);
        let share = NonZeroUsize::new(share as usize).unwrap_or(NonZeroUsize::MIN);
        let share = jobs.map_or(share, |jobs| jobs.min(share));
        variables.extend(limits::of_threads(words, share, jobserver.is_some()));
    }
    (jobserver, variables)
}

/// Whether the command inherits a jobserver from the program that has called `tripod share`.
fn is_inherited() -> bool {
    let mut values = ["CARGO_MAKEFLAGS", MAKE_VARIABLE].into_iter().filter_map(std::env::var_os);
    values.any(|flags| flags::have_jobserver(&flags))
}

impl Jobserver {
    /// Creates the pipe, with the tokens that are free, and the variables that name it.
    fn start(member: &mut Member, client: &Client) -> Option<(Self, Variables)> {
        let (pipe, path) = member.create_jobserver().ok()?;
        let (inherited, address) = if client.form == Form::MakeWithPath {
            (None, flags::can_name(&path).then(|| format!("fifo:{}", path.display()))?)
        } else {
            let ends = fifo::inheritable_ends(&pipe).ok()?;
            let address = format!("{},{}", ends[0].as_raw_fd(), ends[1].as_raw_fd());
            (Some(ends), address)
        };
        let now = Instant::now();
        let mut jobserver = Self {
            gauge: fifo::ReadingEnd::of(&pipe).ok()?,
            pipe,
            _inherited: inherited,
            issued: 0,
            allowed: 0,
            tokens_max: u16::try_from(client.jobs.get() - 1).unwrap_or(u16::MAX),
            extra_issued: 0,
            extra_allowed: 0,
            sleepers: Sleepers::default(),
            is_make: client.form != Form::Cargo,
            offered: now,
            resting_until: now,
            next_rest: REST_MIN,
        };
        let entry = member.entry_mut(COMMAND_NUMBER)?;
        jobserver.report(entry, false);
        if let Ok(ledger) = member.turn() {
            jobserver.follow(&ledger, member.entry(COMMAND_NUMBER)?);
        }
        Some((jobserver, client.variables(&address)))
    }

    /// Records in `entry` how many tokens the command has, and whether it wants more. Call it
    /// before a turn in the ledger. While a job is paused, the command keeps only the tokens that
    /// are in use.
    pub(super) fn report(&mut self, entry: &mut Entry, has_paused_job: bool) {
        entry.tokens_max =
            if has_paused_job { self.issued - self.unused() } else { self.tokens_max };
        let granted = self.issued - self.extra_issued;
        let unused = self.unused().min(granted);
        if unused < granted {
            self.next_rest = REST_MIN;
        }
        if granted - unused > entry.tokens.saturating_sub(entry.tokens_unused) {
            // A job has taken a token, so the command is active, even if that job uses no processor
            // on this machine.
            entry.active = ledger::now();
        }
        (entry.tokens, entry.tokens_unused) = (granted, unused);
        entry.wants_tokens = self.unused() == 0
            && granted < entry.tokens_max
            && Instant::now() >= self.resting_until;
    }

    /// Adds tokens to the pipe or removes them, as the ledger has decided. Call it after a turn.
    pub(super) fn follow(&mut self, ledger: &LedgerView, entry: &Entry) {
        let now = Instant::now();
        self.allow_for_sleepers(entry, now);
        // When the command is at its limit of jobs, a token from the ledger replaces an extra
        // token.
        let room = entry.tokens_max.saturating_sub(entry.tokens);
        self.extra_allowed = self.extra_allowed.min(room);
        let wanted = entry.tokens + self.extra_issued.max(self.extra_allowed).min(room);
        let more = vec![b'+'; wanted.saturating_sub(self.issued).into()];
        if let Some(written) =
            fifo::write_with_time(&self.pipe, &more).ok().filter(|written| *written > 0)
        {
            self.issued += u16::try_from(written).expect("no more than was asked");
            self.offered = now;
        }
        self.extra_issued = self.issued.saturating_sub(entry.tokens);
        self.allowed = ledger.tokens_allowed(entry).min(entry.tokens) + self.extra_allowed;
        let unused = self.unused();
        if unused > 0 && now > self.offered + UNUSED_FOR && ledger.others_want_tokens(entry) {
            self.allowed = self.allowed.min(self.issued - unused);
            self.resting_until = now + self.next_rest;
            self.next_rest = REST_MAX.min(2 * self.next_rest);
        }
        self.collect();
    }

    /// Decides on the extra tokens. A command that has all its tokens, or leaves some unused, is
    /// not examined.
    fn allow_for_sleepers(&mut self, entry: &Entry, now: Instant) {
        let unused = self.unused();
        if unused > 0 && now > self.offered + UNUSED_FOR {
            self.extra_allowed = self.extra_allowed.min(self.extra_issued.saturating_sub(unused));
        }
        let may_lack_tokens = unused == 0 && entry.tokens < entry.tokens_max;
        if !may_lack_tokens || entry.state != EntryState::Running {
            self.sleepers = Sleepers::default();
        } else if let Some(busy) = self.sleepers.sample(now, busy::descendant_threads) {
            self.extra_allowed = sleepers::extra_tokens(self.extra_issued, 1 + entry.tokens, busy);
            let written = self.pipe.metadata().and_then(|pipe| pipe.modified());
            if self.is_make && written.is_ok_and(|written| self.sleepers.are_stalled(now, written))
            {
                self.extra_allowed = self.extra_allowed.max(self.extra_issued + 1);
            }
        }
    }

    /// The pipe to watch while the command has more tokens than it is allowed. Jobs put them back
    /// as they end.
    pub(super) fn owing(&self) -> Option<&File> {
        (self.issued > self.allowed).then_some(&self.pipe)
    }

    /// Removes the tokens that the command has beyond its allowance, as far as they are in the
    /// pipe.
    pub(super) fn collect(&mut self) {
        let mut owed = vec![0; self.issued.saturating_sub(self.allowed).into()];
        if !owed.is_empty() {
            let taken = u16::try_from((&self.pipe).read(&mut owed).unwrap_or(0))
                .expect("no more than was asked");
            self.issued -= taken;
            let extra_owed = self.extra_issued.saturating_sub(self.extra_allowed);
            self.extra_issued = self.issued.min(self.extra_issued - taken.min(extra_owed));
        }
    }

    fn unused(&self) -> u16 {
        u16::try_from(self.gauge.unread_bytes()).unwrap_or(u16::MAX).min(self.issued)
    }
}
