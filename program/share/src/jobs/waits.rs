//! Finds out who may be waiting for a paused job: through a lock, a socket or a timer, or as an
//! idle worker.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tripod_machine::rules::jobs::Pausing;
use tripod_machine::tuning;
use tripod_os::process::locks::CommandFiles;
use tripod_os::process::{open_files, timers};

use super::family::FamilyProcess;
use super::{Job, Jobs};

/// How often the locks, sockets and timers of jobs are read while a pause is near.
const LOCKS_EVERY: Duration = Duration::from_millis(200);

impl Jobs {
    /// Marks the running jobs if all of them have waited for input for a moment, as the idle
    /// workers of a pool do. A mark lasts until its job works again.
    pub(super) fn find_standstill(&mut self) {
        let waits = |job: &Job| {
            let waits = |it: &&FamilyProcess| timers::waits_for_input(it.process.pid);
            !job.is_busy && self.family.members(job.head).iter().all(waits)
        };
        let mut running = self.jobs.iter().filter(|(number, _)| !self.accounts[**number].is_paused);
        let stands_still = self.has_paused() && running.all(|(_, job)| waits(job));
        self.standstill = stands_still.then(|| self.standstill.unwrap_or_else(Instant::now));
        let is_confirmed =
            self.standstill.take_if(|since| since.elapsed() >= tuning::STANDSTILL_AFTER).is_some();
        for (number, job) in &self.jobs {
            let account = &self.accounts[*number];
            let stands_still =
                !account.is_paused && (is_confirmed || (account.stands_still && waits(job)));
            self.accounts[*number].stands_still = stands_still;
        }
    }

    /// Finds the jobs that others may be waiting for: those with a wanted lock, a socket or a
    /// timeout.
    pub(super) fn read_descriptors(&mut self, is_half_used: bool) {
        let has_holder = self.jobs.keys().any(|number| self.accounts[*number].holds_wanted_lock);
        let is_pause_near = self.has_paused() || (is_half_used && self.are_several());
        if Instant::now() < self.locks_due || !(has_holder || is_pause_near) {
            return;
        }
        self.locks_due = Instant::now() + LOCKS_EVERY;
        self.family.find_sockets();
        let is_late = |number: &u64| {
            matches!(self.accounts[*number].pausing, Pausing::Halfway | Pausing::Late)
        };
        let late = Vec::from_iter(
            self.jobs.iter().filter(|(it, _)| is_late(it)).map(|(it, job)| (*it, job.head)),
        );
        self.family.find_deadlines(&Vec::from_iter(late.iter().map(|(_, head)| *head)));
        late.into_iter()
            .for_each(|(number, head)| self.accounts[number].pausing = self.family.pausing(head));
        let mut files = Vec::new();
        for job in self.jobs.values_mut() {
            let members = self.family.members(job.head);
            let is_still = members.iter().all(|it| it.process.is_stopped());
            let read =
                || Vec::from_iter(members.iter().flat_map(|it| open_files::of(it.process.pid)));
            let open = job.files_in_pause.take().unwrap_or_else(read);
            job.files_in_pause = is_still.then(|| open.clone());
            files.push((open, is_still));
        }
        // All jobs inherit the lock of `flock FILE make`, and do not wait for each other because of
        // it.
        let has_lock = files.iter().flat_map(|(open, _)| open).any(|file| file.lock.is_some());
        let tools = self.family.all().filter(|it| has_lock && it.is_tool());
        let of_tools = tools.flat_map(|it| open_files::of(it.process.pid));
        let inherited =
            BTreeSet::from_iter(of_tools.filter(|it| it.lock.is_some()).map(|it| it.path));
        let commands = Vec::from_iter(files.iter().map(|(open, is_still)| CommandFiles {
            open: open.iter().filter(|file| !inherited.contains(&file.path)).collect(),
            is_still: *is_still,
        }));
        for (number, is_holder) in self.jobs.keys().zip(self.locks.find_holders(&commands)) {
            self.accounts[*number].holds_wanted_lock = is_holder;
        }
    }
}
