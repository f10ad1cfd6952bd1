//! Divides the processes of a command into jobs.
//!
//! A job is a process that needs memory, its *head*, together with all processes below it. So `rustc` and its linker are one
//! job. A pipeline is one job too, since its stages cannot end without each other. Build tools belong to no job, and
//! neither does any other process that runs several jobs at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use tripod_machine::rules::jobs::Pausing;
use tripod_os::process::daemons::sockets_of;
use tripod_os::process::groups::group_of;
use tripod_os::process::open_files;
use tripod_os::process::table::{self, Process};
use tripod_os::process::tree::Tree;

use super::program::{NestedCall, Program, Role};

/// A smaller process heads no job. Compiler drivers and most small utilities stay below this size.
const JOB_BYTES_MIN: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct Relative {
    pub(super) process: Process,
    pub(super) program: Program,
    /// Counts the programs of the command in the order of their appearance. Unlike an ID, it is never used again.
    pub(super) number: u64,
    /// The memory of the process, without the pages that a fork shares with its parent.
    pub(super) own_bytes: u64,
    nested: Option<NestedCall>,
    /// The pipes that are standard input and standard output.
    pipes: [Option<PathBuf>; 2],
    is_in_pipeline: bool,
    was_large: bool,
    has_socket: bool,
    has_run_several_jobs: bool,
}

/// The processes of a command, by their IDs.
#[derive(Debug, Default)]
pub(super) struct Family {
    relatives: BTreeMap<i32, Relative>,
    /// The IDs, with each process after its parent.
    order: Vec<i32>,
    count: u64,
}

/// What is below a process.
#[derive(Default)]
struct Below {
    heads: Vec<i32>,
    has_tool: bool,
    has_pipeline: bool,
}

impl Relative {
    fn read(process: &Process, number: u64) -> Self {
        let pid = process.pid;
        let is_pipe = |target: &PathBuf| target.to_string_lossy().starts_with("pipe:");
        let nested = table::environment_variable(pid, NestedCall::VARIABLE);
        Self {
            process: process.clone(),
            program: Program::of(&table::words(pid)),
            number,
            own_bytes: 0,
            nested: nested.and_then(|value| NestedCall::parse(&value)),
            pipes: [0, 1].map(|descriptor| open_files::target(pid, descriptor).filter(is_pipe)),
            is_in_pipeline: false,
            was_large: false,
            has_socket: false,
            has_run_several_jobs: false,
        }
    }

    pub(super) fn is_tool(&self) -> bool {
        matches!(self.program.role, Role::BuildTool { .. }) && !self.process.is_fork()
    }

    /// Whether the process decides by the success of its children what its next run can skip. xargs does not, and drops
    /// its remaining items if a signal ends a child.
    pub(super) fn keeps_targets(&self) -> bool {
        let is_script = self.program.role == Role::BuildScript && !self.process.is_fork();
        is_script || (self.is_tool() && self.program.name != "xargs")
    }

    /// Whether this build tool would go on with whatever `child` has printed before a kill, as make does for `$(shell)`.
    pub(super) fn ignores_failure_of(&self, child: &Self) -> bool {
        let is_captured = child.pipes[1].is_some() && child.pipes[1] != self.pipes[1];
        is_captured && self.program.name.ends_with("make")
    }

    fn writes_to(&self, reader: &Self) -> bool {
        self.pipes[1].is_some() && self.pipes[1] == reader.pipes[0]
    }
}

impl Family {
    /// Takes over the last measurement of `tree`. Returns whether a program has appeared.
    pub(super) fn update(&mut self, tree: &Tree) -> bool {
        let (mut known, count) = (std::mem::take(&mut self.relatives), self.count);
        self.order.clear();
        for process in tree.processes() {
            // A process shows no command line in the middle of an exec.
            let is_same = |it: &Relative| {
                it.process.program_mark() == process.program_mark() && !it.program.name.is_empty()
            };
            let mut relative = match known.remove(&process.pid).filter(is_same) {
                Some(relative) => Relative { process: process.clone(), ..relative },
                None => self.meet(process, &mut known),
            };
            let parent = self.relatives.get(&process.parent()).filter(|_| process.is_fork());
            relative.own_bytes =
                process.used_bytes().saturating_sub(parent.map_or(0, |it| it.process.used_bytes()));
            relative.was_large |= relative.own_bytes >= JOB_BYTES_MIN;
            if self.relatives.insert(process.pid, relative).is_none() {
                self.order.push(process.pid);
            }
        }
        self.count > count
    }

    fn meet(&mut self, process: &Process, unvisited: &mut BTreeMap<i32, Relative>) -> Relative {
        self.count += 1;
        let mut new = Relative::read(process, self.count);
        let others = self.relatives.values_mut().chain(unvisited.values_mut());
        for sibling in others.filter(|it| it.process.parent() == process.parent()) {
            if sibling.writes_to(&new) || new.writes_to(sibling) {
                (sibling.is_in_pipeline, new.is_in_pipeline) = (true, true);
            }
        }
        new
    }

    /// Finds the head of each job, the oldest first.
    pub(super) fn heads(&mut self) -> Vec<i32> {
        let mut by_parent = BTreeMap::<i32, Below>::new();
        for pid in self.order.iter().rev() {
            let Below { mut heads, has_tool, has_pipeline } =
                by_parent.remove(pid).unwrap_or_default();
            let is_whole = (has_pipeline || self.nested_call(*pid).is_some()) && !heads.is_empty();
            let Some(it) = self.relatives.get_mut(pid) else { continue };
            let role = it.program.role;
            let has_tool = has_tool || it.is_tool() || role == Role::Tripod;
            let works = it.was_large
                && matches!(role, Role::BuildScript | Role::Compiler | Role::Test | Role::Other);
            it.has_run_several_jobs |= works && heads.len() > 1;
            if role == Role::Tripod {
                heads.clear();
            } else if !has_tool && !it.has_run_several_jobs && (works || is_whole) {
                heads = vec![*pid];
            }
            let above = by_parent.entry(it.process.parent()).or_default();
            above.has_pipeline |= it.is_in_pipeline && heads.len() == 1;
            above.has_tool |= has_tool;
            above.heads.extend(heads);
        }
        let mut heads = Vec::from_iter(by_parent.into_values().flat_map(|below| below.heads));
        heads.sort_unstable();
        heads
    }

    pub(super) fn get(&self, pid: i32) -> Option<&Relative> {
        self.relatives.get(&pid)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Relative> {
        self.relatives.values()
    }

    /// The process `pid`, its parent, and so on.
    pub(super) fn line(&self, pid: i32) -> impl Iterator<Item = &Relative> + Clone {
        let line = std::iter::successors(self.get(pid), |it| self.get(it.process.parent()));
        line.take(self.order.len())
    }

    /// The process `head` and all processes below it.
    pub(super) fn members(&self, head: i32) -> Vec<&Relative> {
        let mut members = Vec::from_iter(self.get(head));
        for next in 0..self.order.len() {
            let Some(&parent) = members.get(next) else { break };
            members.extend(parent.process.children.iter().filter_map(|pid| self.get(*pid)));
        }
        members
    }

    /// The call of `tripod share` whose command is the process `pid`.
    pub(super) fn nested_call(&self, pid: i32) -> Option<NestedCall> {
        let mut calls = self.line(pid).map(|it| it.nested);
        calls.next()?.filter(|call| calls.next().is_some_and(|above| above != Some(*call)))
    }

    /// Whether a compiler or linker holds memory until the job of `head` has ended, as in link-time optimisation.
    pub(super) fn is_awaited_by_compiler(&self, head: i32) -> bool {
        self.line(head).skip(1).any(|it| it.was_large && it.program.role == Role::Compiler)
    }

    fn has_large_descendant(&self, pid: i32) -> bool {
        self.members(pid).iter().skip(1).any(|it| it.was_large)
    }

    /// Notes which processes have opened a socket. Coding agents give their commands sockets as standard streams.
    pub(super) fn find_sockets(&mut self) {
        for it in self.relatives.values_mut().filter(|it| it.program.role == Role::Other) {
            let [own, inherited] =
                [it.process.pid, it.process.parent()].map(|pid| sockets_of(&[pid], 3));
            it.has_socket = !own.is_subset(&inherited);
        }
    }

    /// When the job of `head` may be paused.
    pub(super) fn pausing(&self, head: i32) -> Pausing {
        let line = self.line(head);
        let has = |role| line.clone().any(|it| it.program.role == role);
        let mut up_to_tool = line.clone().take_while(|it| !it.is_tool()).chain(self.members(head));
        if line.clone().any(|it| it.nested.is_some_and(|call| !call.may_pause)) {
            return Pausing::Never;
        }
        if has(Role::Test)
            || up_to_tool.any(|it| matches!(it.program.role, Role::Timeout | Role::Test))
        {
            return Pausing::Late;
        }
        let starter = line.clone().skip(1).find(|it| it.is_tool() || it.has_run_several_jobs);
        let members = self.members(head);
        // A program that runs another may give it a time limit, and so may the peer of a socket.
        let may_time_out = members.iter().any(|it| {
            let supervises = it.was_large
                && it.program.role == Role::Other
                && self.has_large_descendant(it.process.pid);
            supervises || it.has_socket
        });
        let is_of_build = starter.is_some_and(Relative::is_tool)
            && !has(Role::BuildTool { runs_tests: true })
            && (!may_time_out || members.iter().any(|it| it.program.role == Role::Compiler));
        // The command's own program is no job of a build, unless a build tool has started it.
        let compiles = has(Role::Compiler) || (has(Role::BuildScript) && starter.is_some());
        if is_of_build || compiles || self.nested_call(head).is_some() {
            Pausing::Early
        } else {
            Pausing::Late
        }
    }

    /// The parents that would notice if the processes `pids` were stopped, and those that would notice in turn. A stopped
    /// parent no longer shows how it waits, so the `earlier` witnesses count without a look.
    pub(super) fn witnesses(&self, pids: &BTreeSet<i32>, earlier: &BTreeSet<i32>) -> BTreeSet<i32> {
        let notices = |(child, parent): &(&Relative, &Relative)| {
            let (role, pid) = (parent.program.role, parent.process.pid);
            if earlier.contains(&pid) || role == Role::Relay {
                return true;
            }
            let has_job_control =
                || role == Role::Shell && group_of(pid) != group_of(child.process.pid);
            !child.process.is_stopped() && (has_job_control() || table::waits_for_stops(pid))
        };
        let above = |pid: &i32| self.line(*pid).zip(self.line(*pid).skip(1)).take_while(notices);
        pids.iter().flat_map(above).map(|(_, parent)| parent.process.pid).collect()
    }
}
