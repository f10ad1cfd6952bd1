//! Short outlines of tasks, and of families of any size.

use std::collections::VecDeque;

use tripod::queue::{DurableQueue, Step, TaskId, TaskInfo, TaskState, headline};
use tripod_api::{Family, Relative, StateCounts, StepOutline, TaskOutline, is_command_queue};

use crate::commands::command_queue::stored_command;
use crate::convert;

const ANCESTORS_MAX: usize = 3;
/// The maximum number of steps to list for each task.
const STEPS_MAX: usize = 20;
/// The maximum number of children to list for each step.
const CHILDREN_MAX: usize = 10;
/// The maximum number of steps and children to list for a whole family. Those that lead to the
/// requested task are listed even beyond it.
const LINES_MAX: usize = 250;
const TEXT_BYTES_MAX: usize = 200;

pub(crate) fn task(info: &TaskInfo) -> TaskOutline {
    let error = info.end.as_ref().map(|end| &*end.error).filter(|error| !error.is_empty());
    TaskOutline {
        id: info.id.get(),
        kind: info.kind.to_string(),
        state: convert::state(info.state),
        added_at: convert::time(info.added_at),
        error: error.map(|error| beginning(headline(error).as_bytes())),
    }
}

/// The beginning of the task's payload, or of its command line, which does not show its variables.
pub(crate) fn arguments(info: &TaskInfo) -> Option<String> {
    if is_command_queue(&info.queue) {
        return Some(beginning(stored_command(info)?.command.line().as_bytes()));
    }
    (!matches!(&*info.payload, b"" | b"null" | b"{}")).then(|| beginning(&info.payload))
}

fn beginning(text: &[u8]) -> String {
    let first = text[..text.len().min(TEXT_BYTES_MAX)].utf8_chunks().next();
    let first = first.map_or("", |chunk| chunk.valid());
    format!("{first}{}", if first.len() < text.len() { "…" } else { "" })
}

/// Outlines the family around a task. The table is locked for only one step at a time.
pub(crate) fn family(queue: &DurableQueue, id: TaskId) -> Family {
    let line = std::iter::successors(Some(id), |id| queue.task(*id)?.parent);
    let mut walk = Walk { queue, line: line.take(1 + ANCESTORS_MAX).collect(), room: LINES_MAX };
    // List the nearest relatives first, while there is room. Only the task, its ancestors and its
    // own children show their steps.
    let mut open = VecDeque::from_iter(walk.line.iter().map(|id| (*id, STEPS_MAX)));
    let mut relatives = Vec::new();
    while let Some((next, steps_max)) = open.pop_front() {
        let Some(relative) = walk.relative(next, steps_max) else { continue };
        let listed = relative.steps.iter().flat_map(|step| &step.listed).copied().map(TaskId::new);
        let steps_max = if next == id { STEPS_MAX } else { 0 };
        open.extend(listed.filter(|id| !walk.line.contains(id)).map(|id| (id, steps_max)));
        relatives.push(relative);
    }
    relatives.sort_by_key(|relative| relative.task.id);
    Family { relatives }
}

struct Walk<'a> {
    queue: &'a DurableQueue,
    /// The requested task and its ancestors.
    line: Vec<TaskId>,
    /// How many more steps and children may be listed.
    room: usize,
}

impl Walk<'_> {
    fn relative(&mut self, id: TaskId, steps_max: usize) -> Option<Relative> {
        let (info, mut all) =
            self.queue.look(|table| Some((table.task(id)?, table.steps(id)?.to_vec())))?;
        all.retain(|step| !step.is_note());
        let (earlier, latest) = all.split_at(all.len() - self.take_room(all.len().min(steps_max)));
        let leading = earlier.iter().find(|step| self.leads_to_task(step));
        let steps = Vec::from_iter(leading.into_iter().chain(latest).map(|step| self.step(step)));
        Some(Relative {
            task: task(&info),
            parent: info.parent.map(TaskId::get),
            steps_omitted: (all.len() - steps.len()) as u32,
            steps,
        })
    }

    fn step(&mut self, step: &Step) -> StepOutline {
        let mut kept: Vec<_> = self.queue.look(|table| {
            step.children().filter_map(|id| Some((id, table.state_of(id)?.1))).collect()
        });
        let counts = StateCounts::new(|state| {
            kept.iter().filter(|(_, own)| convert::state(*own) == state).count() as u32
        });
        kept.sort_by_key(|(id, state)| (!self.line.contains(id), rank(*state)));
        let room = self.take_room(kept.len().min(CHILDREN_MAX));
        kept.truncate(room.max(self.leads_to_task(step).into()));
        kept.sort_by_key(|(id, _)| *id);
        StepOutline {
            name: step.name.to_string(),
            saved_at: convert::time(step.saved_at),
            result: step.result().map(beginning),
            children: step.children().len() as u32,
            counts,
            listed: kept.iter().map(|(id, _)| id.get()).collect(),
        }
    }

    fn leads_to_task(&self, step: &Step) -> bool {
        step.children().any(|child| self.line.contains(&child))
    }

    fn take_room(&mut self, wanted: usize) -> usize {
        let taken = wanted.min(self.room);
        self.room -= taken;
        taken
    }
}

/// The sort key of a child. The states that an operator looks for come first.
fn rank(state: TaskState) -> u8 {
    match state {
        TaskState::Dead => 0,
        TaskState::Running | TaskState::Stopping => 1,
        TaskState::Blocked | TaskState::Queued => 2,
        TaskState::Cancelled => 3,
        TaskState::Succeeded => 4,
    }
}
