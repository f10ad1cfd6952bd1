//! Decides when a job may be paused. A pause does harm only if it makes a timeout expire.
//!
//! The job's own processes decide, together with those that supervise it: its ancestors up to the
//! nearest build tool. What has started that tool makes no difference.

use tripod_machine::rules::jobs::Pausing;
use tripod_os::process::daemons::sockets_of;
use tripod_os::process::{table, timers};

use super::{FamilyProcess, ProcessFamily};
use crate::jobs::program::BuildRole;

impl ProcessFamily {
    /// Notes which processes have opened a socket. Coding agents give their commands sockets as
    /// standard streams.
    pub(in crate::jobs) fn find_sockets(&mut self) {
        let may_talk =
            |it: &&mut FamilyProcess| matches!(it.program.role, BuildRole::Other | BuildRole::Test);
        for it in self.relatives.values_mut().filter(may_talk) {
            let [own, inherited] =
                [it.process.pid, it.process.parent()].map(|pid| sockets_of(&[pid], 3));
            it.has_socket = !own.is_subset(&inherited);
        }
    }

    /// Notes which processes in and above the jobs of these `heads` keep an eye on the clock. One
    /// sign of that lasts.
    pub(in crate::jobs) fn find_deadlines(&mut self, heads: &[i32]) {
        let all = heads.iter().flat_map(|head| self.with_supervisors(*head));
        let open = all.filter(|it| it.has_deadline != Some(true) && !it.process.is_stopped());
        for pid in std::collections::BTreeSet::from_iter(open.map(|it| it.process.pid)) {
            let found = self.get(pid).and_then(|it| self.has_deadline(it));
            if let Some(it) = self.relatives.get_mut(&pid) {
                it.has_deadline = found.or(it.has_deadline);
            }
        }
    }

    fn has_deadline(&self, relative: &FamilyProcess) -> Option<bool> {
        // A shell has no timer of its own, but runs `sleep`.
        let is_sleep =
            |it: &&FamilyProcess| !it.was_large && table::waits_for_timer(it.process.pid);
        let is_shell = relative.program.role == BuildRole::Shell;
        if is_shell && self.members(relative.process.pid).iter().skip(1).any(is_sleep) {
            return Some(true);
        }
        timers::has_deadline(&relative.process)
    }

    /// The processes of the job of `head`, and its ancestors below the nearest build tool.
    fn with_supervisors(&self, head: i32) -> impl Iterator<Item = &FamilyProcess> + Clone {
        self.line(head).skip(1).take_while(|it| !it.is_tool()).chain(self.members(head))
    }

    /// When the job of `head` may be paused.
    pub(in crate::jobs) fn pausing(&self, head: i32) -> Pausing {
        let (line, members, near) =
            (self.line(head), self.members(head), self.with_supervisors(head));
        let mut calls = line.clone().filter_map(|it| it.nested);
        if calls.clone().any(|call| !call.may_pause)
            || members.iter().any(|it| it.process.is_traced())
        {
            return Pausing::Never;
        }
        let is_near = |role| near.clone().any(|it| it.program.role == role);
        let is_above = |role| line.clone().any(|it| it.program.role == role);
        let starter = line.clone().skip(1).find(|it| it.is_tool() || it.has_run_several_jobs);
        // The command's own program is no job of a build, unless a build tool has started it.
        let compiles = is_above(BuildRole::Compiler)
            || (is_above(BuildRole::BuildScript) && starter.is_some());
        let is_of_build = starter.is_some_and(FamilyProcess::is_tool)
            && !is_above(BuildRole::BuildTool { runs_tests: true })
            && (is_near(BuildRole::Compiler) || !members.iter().any(|it| self.may_time_out(it)));
        let largest = members.iter().max_by_key(|it| it.own_bytes);
        let wraps_compiler = largest.is_some_and(|it| it.program.role == BuildRole::Compiler);
        if calls.any(|call| call.pauses_early) {
            Pausing::Early
        } else if is_near(BuildRole::Timeout) {
            Pausing::Late
        } else if !is_near(BuildRole::Test)
            && (compiles || is_of_build || self.nested_call(head).is_some())
        {
            Pausing::Early
        } else if compiles
            || wraps_compiler
            || self.shows_no_timeout(head, is_near(BuildRole::Test))
        {
            Pausing::Halfway
        } else {
            Pausing::Late
        }
    }

    /// A program that runs another may give it a time limit, and so may the peer of a socket.
    fn may_time_out(&self, it: &FamilyProcess) -> bool {
        let is_supervisor = || self.members(it.process.pid).iter().skip(1).any(|it| it.was_large);
        it.has_socket || (it.was_large && it.program.role == BuildRole::Other && is_supervisor())
    }

    /// Whether the kernel shows no sign of a timeout for the job of `head`. Tests limit the waits
    /// between their threads.
    fn shows_no_timeout(&self, head: i32, is_test: bool) -> bool {
        let may_wait = |it: &&FamilyProcess| {
            self.is_worker(it) || (is_test && it.process.has_several_threads())
        };
        self.with_supervisors(head).all(|it| it.has_deadline == Some(false))
            && !self.members(head).iter().any(may_wait)
    }

    /// Whether the process works together with others, which may wait for it with a timeout: it is
    /// a fork, shares memory, has a socket, or gets its input from its parent.
    fn is_worker(&self, it: &FamilyProcess) -> bool {
        let parent = self.get(it.process.parent());
        let is_fed = it.pipes[0].is_some()
            && !it.is_in_pipeline
            && parent.is_some_and(|parent| parent.pipes[0] != it.pipes[0]);
        it.has_socket
            || (it.was_large
                && (it.process.is_fork() || it.process.shared_memory_bytes() > 0 || is_fed))
    }
}
