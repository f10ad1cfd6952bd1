//! Sorts tasks so that each task comes after its dependencies, and selects the tasks of a run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use super::error::{PROBLEMS_MAX, Problem, TaskFileError};
use super::hint::suggest;
use super::task::FileTask;
use crate::tasks::positions::Positions;

/// Sorts `tasks` topologically, by Kahn's algorithm. As far as dependencies allow, tasks keep their
/// order, except that tasks with `always` come last.
///
/// # Errors
/// All duplicate and unknown names, or else a cycle.
pub(super) fn sort(mut tasks: Vec<FileTask>) -> Result<Vec<FileTask>, Vec<Problem>> {
    let needs = needs(&tasks)?;
    let mut dependents = vec![Positions::default(); tasks.len()];
    for (task, needs) in needs.iter().enumerate() {
        for need in needs.iter() {
            dependents[need].push(task);
        }
    }
    let mut missing: Vec<usize> = needs.iter().map(Positions::len).collect();
    let rank = |task: usize| Reverse((tasks[task].is_always, task));
    let mut ready: BinaryHeap<_> =
        (0..tasks.len()).filter(|it| missing[*it] == 0).map(rank).collect();
    let mut order = Vec::new();
    while let Some(Reverse((_, task))) = ready.pop() {
        order.push(task);
        for dependent in dependents[task].iter() {
            missing[dependent] -= 1;
            if missing[dependent] == 0 {
                ready.push(rank(dependent));
            }
        }
    }
    if let Some(first) = missing.iter().position(|missing| *missing > 0) {
        return Err(vec![cycle(&tasks, &needs, &missing, first)]);
    }
    for (task, needs) in tasks.iter_mut().zip(needs) {
        task.needs = needs;
    }
    let mut tasks = rearrange(tasks, &order);
    flatten_groups(&mut tasks);
    Ok(tasks)
}

/// Keeps the tasks at the positions in `order`, in that order, and renumbers the dependencies among
/// them.
fn rearrange(tasks: Vec<FileTask>, order: &[usize]) -> Vec<FileTask> {
    let mut new = vec![None; tasks.len()];
    order.iter().zip(0..).for_each(|(old, position)| new[*old] = Some(position));
    let mut tasks: Vec<_> = tasks.into_iter().map(Some).collect();
    let renumber = |mut task: FileTask| {
        task.needs = task.needs.iter().filter_map(|need| new[need]).collect();
        task
    };
    order.iter().filter_map(|old| tasks[*old].take()).map(renumber).collect()
}

/// Replaces each dependency that has no command with its own dependencies, so that a task can use
/// the services in a group.
fn flatten_groups(tasks: &mut [FileTask]) {
    let is_group = Vec::from_iter(tasks.iter().map(|task| task.is_group));
    for position in 0..tasks.len() {
        let needs = || tasks[position].needs.iter();
        let members =
            needs().filter(|need| is_group[*need]).flat_map(|group| tasks[group].needs.iter());
        tasks[position].needs = needs().filter(|need| !is_group[*need]).chain(members).collect();
    }
}

/// The positions of the tasks that each name stands for: a task, or all tasks of a matrix.
fn positions(tasks: &[FileTask]) -> BTreeMap<&str, Vec<usize>> {
    let mut positions = BTreeMap::<_, Vec<_>>::new();
    for (position, task) in tasks.iter().enumerate() {
        for name in task.family.iter().chain([&task.name]) {
            positions.entry(name.as_str()).or_default().push(position);
        }
    }
    positions
}

/// The tasks whose name is already taken.
fn duplicates(tasks: &[FileTask], positions: &BTreeMap<&str, Vec<usize>>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, positions) in positions {
        let first = &tasks[positions[0]];
        let is_sibling = |task: &FileTask| task.line == first.line && task.name != **name;
        let others = positions[1..].iter().map(|position| &tasks[*position]);
        for task in others.filter(|task| !is_sibling(task)) {
            let text = format!("task `{name}` already exists in line {}", first.line);
            problems.push(Problem { line: task.line, text: text + "; rename one of them" });
        }
    }
    problems
}

/// The dependencies of each task, as positions in the file.
fn needs(tasks: &[FileTask]) -> Result<Vec<Positions>, Vec<Problem>> {
    let positions = positions(tasks);
    let mut needs = Vec::new();
    let mut problems = duplicates(tasks, &positions);
    for task in tasks {
        let mut found = Vec::new();
        for need in &task.after {
            let reason = match positions.get(need.as_str()) {
                Some(positions) if tasks[positions[0]].is_always && !task.is_always => {
                    format!("`{need}` runs at the very end; add always = true here as well")
                }
                Some(positions) => {
                    found.push(positions);
                    continue;
                }
                // Each suggestion compares all names, so only the errors that are shown get one.
                None if problems.len() >= PROBLEMS_MAX => format!("there is no task `{need}`; "),
                None => format!(
                    "there is no task `{need}`; {}",
                    suggest(need, positions.keys().copied())
                ),
            };
            let text = format!("task `{}`: after: {reason}", task.written_name());
            problems.push(Problem { line: task.after_line, text });
        }
        needs.push(found.into_iter().flatten().copied().collect());
    }
    if problems.is_empty() { Ok(needs) } else { Err(problems) }
}

/// Finds a dependency cycle: follows unmet dependencies from `task` until a task appears again.
fn cycle(tasks: &[FileTask], needs: &[Positions], missing: &[usize], task: usize) -> Problem {
    let mut path = vec![task];
    let start = loop {
        let last = path[path.len() - 1];
        let next = needs[last].iter().find(|need| missing[*need] > 0);
        let next = next.expect("a task that is not ready has a dependency that is not");
        if let Some(start) = path.iter().position(|task| *task == next) {
            break start;
        }
        path.push(next);
    };
    let cycle = path[start..].iter().chain([&path[start]]);
    let names: Vec<&str> = cycle.map(|task| tasks[*task].name.as_str()).collect();
    let text = format!("dependency cycle: {}; remove one `after`", names.join(" -> "));
    Problem { line: tasks[path[start]].after_line, text }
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
    // Every dependency comes before the tasks that need it.
    for (position, task) in tasks.iter().enumerate().rev() {
        for need in task.needs.iter() {
            is_wanted[need] |= is_wanted[position];
        }
    }
    for (position, task) in tasks.iter().enumerate() {
        let follows = task.needs.is_empty() || task.needs.iter().any(|need| is_wanted[need]);
        is_wanted[position] =
            !task.is_group && (is_wanted[position] || (task.is_always && follows));
    }
    let kept: Vec<_> = (0..tasks.len()).filter(|position| is_wanted[*position]).collect();
    Ok(rearrange(tasks, &kept))
}

/// The positions of the tasks with `names`. A task without a command also stands for its
/// dependencies.
fn asked_for(tasks: &[FileTask], names: &[String]) -> Result<Vec<usize>, TaskFileError> {
    let named = positions(tasks);
    let mut asked = Vec::new();
    for name in names {
        let positions = named.get(name.as_str()).ok_or_else(|| TaskFileError::UnknownTask {
            name: name.clone(),
            suggestion: if name.contains('=') && !name.contains(':') {
                format!("to set a variable, write `--var {name}`")
            } else {
                suggest(name, named.keys().copied())
            },
        })?;
        let groups = positions.iter().map(|position| &tasks[*position]).filter(|it| it.is_group);
        asked.extend(positions.iter().copied().chain(groups.flat_map(|group| group.needs.iter())));
    }
    Ok(asked)
}
