//! The jobserver of a command: a named pipe with a byte for each job that it may run besides its first (GNU make,
//! "POSIX Jobserver Interaction").
//!
//! Each command has a pipe of its own, and the ledger says how many tokens belong to it. In one pipe for all, the tokens
//! of a killed build would be lost for good. A client does not ask for tokens, so an empty pipe counts as a request.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::num::NonZeroUsize;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use tripod_machine::ledger::{self, Member};
use tripod_machine::rules::{Entry, Ledger};
use tripod_os::fifo;

use super::COMMAND;

mod flags;

const VARIABLE: &str = "MAKEFLAGS";
/// How long a token may lie in the pipe while another command wants it.
const UNUSED_FOR: Duration = Duration::from_millis(50);
/// A command that has left its tokens unused is offered none for a while. The time doubles, within these bounds.
const REST_MIN: Duration = Duration::from_millis(500);
const REST_MAX: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(super) struct Jobserver {
    pipe: File,
    /// The ends that make inherits, if it is to run several jobs.
    _inherited: Option<[File; 2]>,
    flags: OsString,
    /// How many tokens are in the pipe or with jobs.
    issued: u16,
    /// How many tokens the rules allow the command.
    allowed: u16,
    /// When tokens were last put in.
    offered: Instant,
    /// Until when the command asks for no tokens.
    resting_until: Instant,
    /// How long its next rest is.
    next_rest: Duration,
}

impl Jobserver {
    /// Creates the pipe, with the tokens that are free. An option such as `-j4` in `words` would override the
    /// jobserver, so it is removed and becomes the limit, as `jobs` does. `None` if there is a jobserver already, or there can be none.
    pub(super) fn start(
        member: &mut Member,
        words: &mut Vec<OsString>,
        jobs: Option<NonZeroUsize>,
    ) -> Option<Self> {
        let before = std::env::var_os(VARIABLE).unwrap_or_default();
        if flags::have_jobserver(&before) || member.entry(COMMAND)?.is_nested {
            return None;
        }
        let (pipe, path) =
            member.create_jobserver().ok().filter(|(_, path)| flags::can_name(path))?;
        let mut rest = words.clone();
        let (before, of_variable) = flags::without_jobs(&before);
        let of_words = flags::take_jobs(&mut rest);
        if of_words == Some(NonZeroUsize::MIN) {
            return None;
        }
        let jobs = [jobs, of_words.or(of_variable)].into_iter().flatten().min();
        let inherited = match jobs {
            Some(_) => Some(fifo::inheritable_ends(&pipe).ok()?),
            None => None,
        };
        let flags = flags::naming(
            &before,
            &path,
            inherited.as_ref().map(|ends| ends.each_ref().map(File::as_raw_fd)),
        );
        *words = rest;
        let now = Instant::now();
        let mut jobserver = Self {
            pipe,
            _inherited: inherited,
            flags,
            issued: 0,
            allowed: 0,
            offered: now,
            resting_until: now,
            next_rest: REST_MIN,
        };
        let entry = member.entry_mut(COMMAND)?;
        entry.tokens_max =
            jobs.and_then(|jobs| u16::try_from(jobs.get() - 1).ok()).unwrap_or(u16::MAX);
        jobserver.report(entry);
        // Ninja looks for tokens at its start, and then only when a job ends.
        if let Ok(ledger) = member.turn() {
            jobserver.follow(&ledger, member.entry(COMMAND)?);
        }
        Some(jobserver)
    }

    pub(super) fn variable(&self) -> (OsString, OsString) {
        (VARIABLE.into(), self.flags.clone())
    }

    /// Writes in `entry` what the command has and wants, before a turn.
    pub(super) fn report(&mut self, entry: &mut Entry) {
        let unused = self.unused();
        if unused < self.issued {
            self.next_rest = REST_MIN;
        }
        if self.issued - unused > entry.tokens.saturating_sub(entry.tokens_unused) {
            // A job has started, even if it uses no processor here.
            entry.active = ledger::now();
        }
        (entry.tokens, entry.tokens_unused) = (self.issued, unused);
        entry.wants_tokens =
            unused == 0 && self.issued < entry.tokens_max && Instant::now() >= self.resting_until;
    }

    /// Puts in or takes out tokens, after a turn.
    pub(super) fn follow(&mut self, ledger: &Ledger, entry: &Entry) {
        let now = Instant::now();
        let more = vec![b'+'; entry.tokens.saturating_sub(self.issued).into()];
        if let Some(written) = (&self.pipe).write(&more).ok().filter(|written| *written > 0) {
            self.issued += u16::try_from(written).expect("no more than was asked");
            self.offered = now;
        }
        self.allowed = ledger.tokens_allowed(entry);
        let unused = self.unused();
        if unused > 0 && now > self.offered + UNUSED_FOR && ledger.others_want_tokens(entry) {
            self.allowed = self.allowed.min(self.issued - unused);
            self.resting_until = now + self.next_rest;
            self.next_rest = REST_MAX.min(2 * self.next_rest);
        }
        self.collect();
    }

    /// The pipe to watch while the command has more tokens than it is allowed. Jobs put them back as they end.
    pub(super) fn owing(&self) -> Option<&File> {
        (self.issued > self.allowed).then_some(&self.pipe)
    }

    /// Takes out the tokens that are owed, as far as they are in the pipe.
    pub(super) fn collect(&mut self) {
        let mut owed = vec![0; self.issued.saturating_sub(self.allowed).into()];
        if !owed.is_empty() {
            self.issued -= u16::try_from((&self.pipe).read(&mut owed).unwrap_or(0))
                .expect("no more than was asked");
        }
    }

    fn unused(&self) -> u16 {
        u16::try_from(fifo::unread_bytes(&self.pipe)).unwrap_or(u16::MAX).min(self.issued)
    }
}

/// The variable that gives make its `jobs` where we offer no jobserver, unless it has one from elsewhere.
pub(super) fn without_server(jobs: Option<NonZeroUsize>) -> Option<(OsString, OsString)> {
    let before = std::env::var_os(VARIABLE).unwrap_or_default();
    let jobs = jobs.filter(|_| !flags::have_jobserver(&before))?;
    Some((VARIABLE.into(), flags::with_jobs(&flags::without_jobs(&before).0, jobs)))
}
