//! Divides the processes of a command into jobs.
//!
//! A job is a process that needs memory, its *head*, together with all processes below it. So
//! `rustc` and its linker are one job. A pipeline is one job too, since its stages cannot end
//! without each other. Build tools belong to no job, and neither does any other process that runs
//! several jobs at once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use tripod_os::process::groups::group_of;
use tripod_os::process::open_files;
use tripod_os::process::table::{self, Process};
use tripod_os::process::tree::Tree;

use super::program::{BuildRole, NestedCall, Program};

mod pausing;

/// A smaller process heads no job. Compiler drivers and most small utilities stay below this size.
const JOB_BYTES_MIN: u64 = 1 << 20;
/// A recipe that has computed for longer without a job may be spinning until a later recipe starts.
const PREPARATION_TIME_MAX: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct FamilyProcess {
    pub(super) process: Process,
    pub(super) program: Program,
    /// Counts the programs of the command in the order of their appearance. Unlike an ID, it is
    /// never used again.
    pub(super) number: u64,
    /// The memory of the process, without the pages that a fork shares with its parent.
    pub(super) own_bytes: u64,
    nested: Option<NestedCall>,
    /// The pipes that are standard input and standard output.
    pipes: [Option<PathBuf>; 2],
    is_in_pipeline: bool,
    was_large: bool,
    has_socket: bool,
    /// Whether the process keeps an eye on the clock; `None` until that is known.
    has_deadline: Option<bool>,
    pub(super) has_run_several_jobs: bool,
    /// Whether the process is a recipe, one of whose jobs has begun.
    has_begun_job: bool,
}

/// The processes of a command, by their IDs.
#[derive(Debug, Default)]
pub(super) struct ProcessFamily {
    relatives: BTreeMap<i32, FamilyProcess>,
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

impl FamilyProcess {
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
            has_deadline: None,
            has_begun_job: false,
            has_run_several_jobs: false,
        }
    }

    pub(super) fn is_tool(&self) -> bool {
        matches!(self.program.role, BuildRole::BuildTool { .. }) && !self.process.is_fork()
    }

    /// Whether the process decides by the success of its children what its next run can skip. xargs
    /// does not, and drops its remaining items if a signal ends a child.
    pub(super) fn keeps_targets(&self) -> bool {
        let is_script = self.program.role == BuildRole::BuildScript && !self.process.is_fork();
        is_script || (self.is_tool() && self.program.name != "xargs")
    }

    /// Whether this is a build tool that skips a target if its file is new enough.
    pub(super) fn trusts_file_times(&self) -> bool {
        self.is_tool() && !["cargo", "go", "xargs"].contains(&&*self.program.name)
    }

    /// Whether this build tool would go on with whatever `child` has printed before a kill, as make
    /// does for `$(shell)`.
    pub(super) fn ignores_failure_of(&self, child: &Self) -> bool {
        let is_captured = child.pipes[1].is_some() && child.pipes[1] != self.pipes[1];
        is_captured && self.program.name.ends_with("make")
    }

    fn writes_to(&self, reader: &Self) -> bool {
        self.pipes[1].is_some() && self.pipes[1] == reader.pipes[0]
    }
}

impl ProcessFamily {
    /// Takes over the last measurement of `tree`. Returns whether a program has appeared.
    pub(super) fn update(&mut self, tree: &Tree) -> bool {
        let (mut known, count) = (std::mem::take(&mut self.relatives), self.count);
        self.order.clear();
        for process in tree.processes() {
            // A process shows no command line in the middle of an exec.
            let is_same = |it: &FamilyProcess| {
                it.process.program_mark() == process.program_mark() && !it.program.name.is_empty()
            };
            let mut relative = match known.remove(&process.pid).filter(is_same) {
                Some(relative) => FamilyProcess { process: process.clone(), ..relative },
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

    fn meet(
        &mut self,
        process: &Process,
        unvisited: &mut BTreeMap<i32, FamilyProcess>,
    ) -> FamilyProcess {
        self.count += 1;
        let mut new = FamilyProcess::read(process, self.count);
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
            let has_tool = has_tool || it.is_tool() || role == BuildRole::Tripod;
            let works = it.was_large
                && matches!(
                    role,
                    BuildRole::BuildScript
                        | BuildRole::Compiler
                        | BuildRole::Test
                        | BuildRole::Other
                );
            it.has_run_several_jobs |= works && heads.len() > 1;
            if role == BuildRole::Tripod {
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

    pub(super) fn get(&self, pid: i32) -> Option<&FamilyProcess> {
        self.relatives.get(&pid)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &FamilyProcess> {
        self.relatives.values()
    }

    /// The process `pid`, its parent, and so on.
    pub(super) fn line(&self, pid: i32) -> impl Iterator<Item = &FamilyProcess> + Clone {
        let line = std::iter::successors(self.get(pid), |it| self.get(it.process.parent()));
        line.take(self.order.len())
    }

    /// The process `head` and all processes below it.
    pub(super) fn members(&self, head: i32) -> Vec<&FamilyProcess> {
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

    /// Whether a compiler or linker holds memory until the job of `head` has ended, as in link-time
    /// optimisation.
    pub(super) fn is_awaited_by_compiler(&self, head: i32) -> bool {
        self.line(head).skip(1).any(|it| it.was_large && it.program.role == BuildRole::Compiler)
    }

    /// The *recipe* of `pid`, and its build tool. A recipe is the process that the tool has started
    /// to make a target.
    pub(super) fn recipe_of(&self, pid: i32) -> Option<(&FamilyProcess, &FamilyProcess)> {
        let line = self.line(pid);
        line.clone().zip(line.skip(1)).find(|(_, parent)| parent.keeps_targets())
    }

    /// The recipes that have begun to compute and are likely to start a job, as the shell of
    /// libtool is. None of the jobs with these `heads` belongs to them.
    pub(super) fn preparing_recipes(&self, heads: &[i32]) -> Vec<i32> {
        let with_job =
            BTreeSet::from_iter(heads.iter().flat_map(|head| self.line(*head)).map(|it| it.number));
        let is_recipe =
            |it: &&FamilyProcess| self.get(it.process.parent()).is_some_and(FamilyProcess::is_tool);
        let prepares = |it: &&FamilyProcess| {
            let members = self.members(it.process.pid);
            let processor_time: Duration =
                members.iter().map(|it| it.process.processor_time()).sum();
            members.iter().any(|it| it.process.is_busy()) && processor_time < PREPARATION_TIME_MAX
        };
        let new = self.all().filter(|it| !it.has_begun_job && !with_job.contains(&it.number));
        new.filter(is_recipe).filter(prepares).map(|it| it.process.pid).collect()
    }

    /// Notes that the job of `head` has begun, for the later jobs of its recipe.
    pub(super) fn note_begun(&mut self, head: i32) {
        let recipe = self.recipe_of(head).map(|(recipe, _)| recipe.process.pid);
        if let Some(recipe) = recipe.and_then(|pid| self.relatives.get_mut(&pid)) {
            recipe.has_begun_job = true;
        }
    }

    /// Whether the job of `head` follows an earlier job of its recipe, and none of the other
    /// `heads` is in that recipe.
    pub(super) fn continues_recipe(&self, head: i32, heads: &[i32]) -> bool {
        self.recipe_of(head).is_some_and(|(recipe, _)| {
            let is_in_recipe = |pid: &&i32| self.line(**pid).any(|it| it.number == recipe.number);
            recipe.has_begun_job && heads.iter().filter(is_in_recipe).count() == 1
        })
    }

    /// The parents that would notice if the processes `pids` were stopped, and those that would
    /// notice in turn. A stopped parent no longer shows how it waits, so the `earlier`
    /// ones count without a look.
    pub(super) fn watching_parents(
        &self,
        pids: &BTreeSet<i32>,
        earlier: &BTreeSet<i32>,
    ) -> BTreeSet<i32> {
        let notices = |(child, parent): &(&FamilyProcess, &FamilyProcess)| {
            let (role, pid) = (parent.program.role, parent.process.pid);
            if earlier.contains(&pid) || role == BuildRole::Relay {
                return true;
            }
            let has_job_control =
                || role == BuildRole::Shell && group_of(pid) != group_of(child.process.pid);
            !child.process.is_stopped() && (has_job_control() || table::waits_for_stops(pid))
        };
        let above = |pid: &i32| self.line(*pid).zip(self.line(*pid).skip(1)).take_while(notices);
        pids.iter().flat_map(above).map(|(_, parent)| parent.process.pid).collect()
    }
}
