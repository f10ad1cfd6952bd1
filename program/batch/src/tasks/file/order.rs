//! Sorts tasks so that each task comes after its dependencies, and selects the tasks of a run.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};

use super::error::{PROBLEMS_MAX, Problem, TaskFileError};
use super::link::{Bond, Reading};
use super::names::{Named, TaskNames};
use super::task::FileTask;
use crate::tasks::positions::Positions;

/// Sorts `tasks` topologically. As far as dependencies allow, tasks keep their order, except that
/// tasks with `always` come last.
///
/// # Errors
/// All duplicate and unknown names, or else a cycle.
pub(super) fn sort(mut tasks: Vec<FileTask>) -> Result<Vec<FileTask>, Vec<Problem>> {
    resolve(&mut tasks)?;
    let order = loop {
        // The order is only that of the file if no bond has given way on the way.
        if let (order, false) = kahn(&mut tasks).map_err(|cycle| vec![cycle])? {
            break order;
        }
    };
    let mut tasks = rearrange(tasks, &order);
    flatten_groups(&mut tasks);
    Ok(tasks)
}

/// Finds the tasks that the names in each `after` stand for.
fn resolve(tasks: &mut [FileTask]) -> Result<(), Vec<Problem>> {
    let mut names = TaskNames::of(tasks);
    let (mut resolved, mut problems) = (Vec::new(), names.duplicates());
    for task in &*tasks {
        let (mut listed, mut selections) = (Vec::new(), Vec::new());
        for need in &task.after {
            let reason = match names.find(need, &task.values) {
                Some(named) if tasks[named.positions[0]].is_always && !task.is_always => {
                    format!("`{need}` runs at the very end; add always = true here as well")
                }
                Some(Named { positions, selection }) => {
                    listed.extend(positions);
                    selections.extend(selection);
                    continue;
                }
                // Each suggestion compares all names, so only the errors that are shown get one.
                None if problems.len() >= PROBLEMS_MAX => format!("there is no task `{need}`; "),
                None => format!("there is no task `{need}`; {}", names.suggestion(need)),
            };
            let text = format!("task `{}`: after: {reason}", task.written_name());
            problems.push(Problem { line: task.after_line, text });
        }
        let needs = Positions::from_iter(listed.iter().copied());
        resolved.push((needs, (task.gathers || task.is_group).then_some(listed), selections));
    }
    for (task, (needs, listed, selections)) in tasks.iter_mut().zip(resolved) {
        (task.needs, task.listed, task.selections) =
            (needs, listed.unwrap_or_default(), selections);
    }
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

/// Orders the positions of `tasks` by Kahn's algorithm. In a cycle, it removes the weakest of the
/// tasks' `reads`. Also returns whether it has removed any.
fn kahn(tasks: &mut [FileTask]) -> Result<(Vec<usize>, bool), Problem> {
    let mut dependents = vec![Positions::default(); tasks.len()];
    let mut missing = Vec::new();
    for (position, task) in tasks.iter().enumerate() {
        let before = task.before();
        before.iter().for_each(|need| dependents[need].push(position));
        missing.push(before.len());
    }
    let is_always = Vec::from_iter(tasks.iter().map(|task| task.is_always));
    let rank = |task: usize| Reverse((is_always[task], task));
    let mut ready =
        BinaryHeap::from_iter((0..tasks.len()).filter(|it| missing[*it] == 0).map(rank));
    let (mut order, mut removed, mut first) = (Vec::new(), HashSet::new(), 0);
    loop {
        while let Some(Reverse((_, task))) = ready.pop() {
            order.push(task);
            for dependent in dependents[task].iter().filter(|it| !removed.contains(&(*it, task))) {
                missing[dependent] -= 1;
                ready.extend((missing[dependent] == 0).then(|| rank(dependent)));
            }
        }
        let Some(skipped) = missing[first..].iter().position(|missing| *missing > 0) else {
            return Ok((order, !removed.is_empty()));
        };
        first += skipped;
        let cycle = cycle(tasks, &missing, first);
        let (reader, writer) = weakest_bond(tasks, &cycle).ok_or_else(|| refusal(tasks, &cycle))?;
        tasks[reader].reads.retain(|reading| reading.position != writer);
        removed.insert((reader, writer));
        missing[reader] -= 1;
        ready.extend((missing[reader] == 0).then(|| rank(reader)));
    }
}

/// Follows unmet dependencies from `task` until a task appears again. Returns that cycle, with its
/// first task repeated at the end.
fn cycle(tasks: &[FileTask], missing: &[usize], task: usize) -> Vec<usize> {
    let mut path = vec![task];
    loop {
        let last = &tasks[path[path.len() - 1]];
        let mut before = last.needs.iter().chain(last.reads.iter().map(|it| it.position));
        let next = before.find(|need| missing[*need] > 0);
        let next = next.expect("a task that is not ready has a dependency that is not");
        let start = path.iter().position(|task| *task == next);
        path.push(next);
        if let Some(start) = start {
            return path.split_off(start);
        }
    }
}

/// The reader and the writer of the bond that can give way in a `cycle`.
fn weakest_bond(tasks: &[FileTask], cycle: &[usize]) -> Option<(usize, usize)> {
    let bond = |[reader, writer]: &[usize; 2]| {
        let task = &tasks[*reader];
        let reading =
            task.reads.iter().find(|it| it.position == *writer && it.bond < Bond::Certain);
        let is_stated = task.needs.iter().any(|need| need == *writer);
        reading.filter(|_| !is_stated).map(|reading| (reading.strength(), *reader, *writer))
    };
    cycle.array_windows().filter_map(bond).min().map(|(_, reader, writer)| (reader, writer))
}

fn refusal(tasks: &[FileTask], cycle: &[usize]) -> Problem {
    let names = Vec::from_iter(cycle.iter().map(|task| tasks[*task].name.as_str()));
    let is_read = |[task, need]: &&[usize; 2]| !tasks[*task].needs.iter().any(|it| it == *need);
    let remedy = match cycle.array_windows().find(is_read) {
        Some([task, need]) => {
            format!("{} reads an output of {}", tasks[*task].name, tasks[*need].name)
        }
        None => "remove one `after`".to_owned(),
    };
    let text = format!("dependency cycle: {}; {remedy}", names.join(" -> "));
    Problem { line: tasks[cycle[0]].after_line, text }
}

/// Keeps the tasks at the positions in `order`, in that order, and renumbers the dependencies among
/// them.
fn rearrange(tasks: Vec<FileTask>, order: &[usize]) -> Vec<FileTask> {
    let mut new = vec![None; tasks.len()];
    order.iter().zip(0..).for_each(|(old, position)| new[*old] = Some(position));
    let mut tasks: Vec<_> = tasks.into_iter().map(Some).collect();
    let renumber = |mut task: FileTask| {
        task.needs = task.needs.iter().filter_map(|need| new[need]).collect();
        task.listed = task.listed.iter().filter_map(|need| new[*need]).collect();
        let reading = |it: &Reading| Some(Reading { position: new[it.position]?, ..*it });
        task.reads = task.reads.iter().filter_map(reading).collect();
        task
    };
    order.iter().filter_map(|old| tasks[*old].take()).map(renumber).collect()
}

/// Replaces each dependency that has no command with its own dependencies, so that a task can use
/// the services and the outputs in a group.
fn flatten_groups(tasks: &mut [FileTask]) {
    for position in 0..tasks.len() {
        let (earlier, [task, ..]) = tasks.split_at_mut(position) else { return };
        let groups = task.needs.iter().map(|need| &earlier[need]).filter(|need| need.is_group);
        let groups = Vec::from_iter(groups);
        let own = task.needs.iter().filter(|need| !earlier[*need].is_group);
        task.needs = own.chain(groups.iter().flat_map(|group| group.needs.iter())).collect();
        task.selections.extend(groups.iter().flat_map(|group| group.selections.clone()));
        let members = |need: &usize| match &earlier[*need] {
            FileTask { is_group: true, listed, .. } => listed.clone(),
            _ => vec![*need],
        };
        let mut seen = HashSet::new();
        task.listed = task.listed.iter().flat_map(members).filter(|it| seen.insert(*it)).collect();
    }
}

/// Keeps the tasks with `names` and all their dependencies; without names, keeps all tasks. Tasks
/// without a command are dropped. A task with `always` is kept if it depends on a kept task, or on
/// nothing. Its other dependencies are then dropped.
pub(super) fn select(
    mut tasks: Vec<FileTask>,
    names: &[String],
) -> Result<Vec<FileTask>, TaskFileError> {
    let mut is_wanted = vec![names.is_empty(); tasks.len()];
    for position in asked_for(&tasks, names)? {
        (is_wanted[position], tasks[position].is_asked_for) = (true, true);
    }
    let mut has_other_users = vec![false; tasks.len()];
    // Every dependency comes before the tasks that need it.
    for (position, task) in tasks.iter().enumerate().rev() {
        let is_other = !task.is_group && (task.is_always || !is_wanted[position]);
        let firm = task.reads.iter().filter(|it| it.bond > Bond::Loose).map(|it| it.position);
        for need in task.needs.iter().chain(firm) {
            is_wanted[need] |= is_wanted[position];
            has_other_users[need] |= is_other;
        }
    }
    for (position, task) in tasks.iter_mut().enumerate() {
        let follows = task.needs.is_empty() || task.needs.iter().any(|need| is_wanted[need]);
        is_wanted[position] =
            !task.is_group && (is_wanted[position] || (task.is_always && follows));
        task.has_other_users = has_other_users[position];
    }
    let kept: Vec<_> = (0..tasks.len()).filter(|position| is_wanted[*position]).collect();
    Ok(rearrange(tasks, &kept))
}

/// The positions of the tasks with `names`. A task without a command also stands for its
/// dependencies.
fn asked_for(tasks: &[FileTask], names: &[String]) -> Result<Vec<usize>, TaskFileError> {
    let mut known = TaskNames::of(tasks);
    let mut asked = Vec::new();
    for name in names {
        let Some(Named { positions, .. }) = known.find(name, &[]) else {
            let suggestion = match name.contains('=') && !name.contains(':') {
                true => format!("to set a variable, write `--var {name}`"),
                false => known.suggestion(name),
            };
            return Err(TaskFileError::UnknownTask { name: name.clone(), suggestion });
        };
        let groups = positions.iter().map(|position| &tasks[*position]).filter(|it| it.is_group);
        asked.extend(positions.iter().copied().chain(groups.flat_map(|group| group.needs.iter())));
    }
    Ok(asked)
}
