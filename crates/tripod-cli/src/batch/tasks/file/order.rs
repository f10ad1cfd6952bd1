//! Sorts tasks so that each one comes after its dependencies, and selects those of a run.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet};

use super::error::TaskFileError;
use super::error::{PROBLEMS_MAX, Problem};
use super::hint::suggest;
use super::task::FileTask;

/// Tasks with the positions of their dependencies, which come first.
pub(super) type Ordered = Vec<(FileTask, Vec<usize>)>;

/// Sorts `tasks` by their dependencies; otherwise they keep their order, except that those that always run come last.
///
/// # Errors
/// All duplicate and unknown names, or else a cycle.
pub(super) fn sort(tasks: Vec<FileTask>) -> Result<Ordered, Vec<Problem>> {
    let needs = needs(&tasks)?;
    let mut dependents = vec![Vec::new(); tasks.len()];
    for (task, needs) in needs.iter().enumerate() {
        for need in needs {
            dependents[*need].push(task);
        }
    }
    let mut missing: Vec<usize> = needs.iter().map(HashSet::len).collect();
    let rank = |task: usize| Reverse((tasks[task].is_always, task));
    let ready = |(task, missing): (usize, &usize)| (*missing == 0).then(|| rank(task));
    let mut ready: BinaryHeap<_> = missing.iter().enumerate().filter_map(ready).collect();
    let mut positions = HashMap::new();
    while let Some(Reverse((_, task))) = ready.pop() {
        positions.insert(task, positions.len());
        for dependent in &dependents[task] {
            missing[*dependent] -= 1;
            if missing[*dependent] == 0 {
                ready.push(rank(*dependent));
            }
        }
    }
    if let Some(first) = missing.iter().position(|missing| *missing > 0) {
        return Err(vec![cycle(&tasks, &needs, &missing, first)]);
    }
    let mut ordered: Vec<_> = tasks.into_iter().zip(needs).enumerate().collect();
    ordered.sort_by_key(|(task, _)| positions[task]);
    let position = |(_, (task, needs)): (usize, (FileTask, HashSet<usize>))| {
        (task, needs.iter().map(|need| positions[need]).collect())
    };
    let mut ordered: Ordered = ordered.into_iter().map(position).collect();
    look_through_groups(&mut ordered);
    Ok(ordered)
}

/// Replaces each dependency that has no command with its own dependencies, so that a task can use the services in a
/// group.
fn look_through_groups(ordered: &mut Ordered) {
    for position in 0..ordered.len() {
        let members = |need: &usize| match &ordered[*need] {
            (task, members) if task.is_group => members.clone(),
            _ => vec![*need],
        };
        let needs: BTreeSet<usize> = ordered[position].1.iter().flat_map(members).collect();
        ordered[position].1 = needs.into_iter().collect();
    }
}

/// The positions of the tasks that each name stands for: a task, or all tasks of a matrix.
fn positions<'a>(tasks: impl Iterator<Item = &'a FileTask>) -> BTreeMap<&'a str, Vec<usize>> {
    let mut positions = BTreeMap::<_, Vec<_>>::new();
    for (position, task) in tasks.enumerate() {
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
        for task in
            positions[1..].iter().map(|position| &tasks[*position]).filter(|task| !is_sibling(task))
        {
            let text = format!("task `{name}` already exists in line {}", first.line);
            problems.push(Problem { line: task.line, text: text + "; rename one of them" });
        }
    }
    problems
}

/// The dependencies of each task, as positions in the file.
fn needs(tasks: &[FileTask]) -> Result<Vec<HashSet<usize>>, Vec<Problem>> {
    let positions = positions(tasks.iter());
    let (mut needs, mut problems) = (Vec::new(), duplicates(tasks, &positions));
    for FileTask { name, family, after, after_line: line, is_always, .. } in tasks {
        let mut found = HashSet::new();
        let name = family.as_ref().unwrap_or(name);
        for need in after {
            match positions.get(need.as_str()) {
                Some(positions) if tasks[positions[0]].is_always && !is_always => {
                    let text = format!(
                        "task `{name}`: after: `{need}` runs at the very end; add always = true here as well"
                    );
                    problems.push(Problem { line: *line, text });
                }
                Some(positions) => found.extend(positions),
                None => {
                    // Each suggestion compares all names, so only the errors that are shown get one.
                    let remedy = if problems.len() < PROBLEMS_MAX {
                        suggest(need, positions.keys().copied())
                    } else {
                        String::new()
                    };
                    let text = format!("task `{name}`: after: there is no task `{need}`; {remedy}");
                    problems.push(Problem { line: *line, text });
                }
            }
        }
        needs.push(found);
    }
    if problems.is_empty() { Ok(needs) } else { Err(problems) }
}

/// Follows unmet dependencies from `task` on, until a task appears again.
fn cycle(tasks: &[FileTask], needs: &[HashSet<usize>], missing: &[usize], task: usize) -> Problem {
    let mut path = vec![task];
    let start = loop {
        let last = path[path.len() - 1];
        let next = needs[last].iter().filter(|need| missing[**need] > 0).min();
        let next = *next.expect("who misses something needs one that does");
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

/// Keeps the tasks with `names` and all their dependencies, or all without names, but none that has
/// no command. A task that always runs is kept if it depends on one of those, or on nothing; its
/// other dependencies are dropped.
pub(super) fn select(mut ordered: Ordered, names: &[String]) -> Result<Ordered, TaskFileError> {
    let mut is_wanted = vec![names.is_empty(); ordered.len()];
    for position in asked_for(&ordered, names)? {
        (is_wanted[position], ordered[position].0.is_asked_for) = (true, true);
    }
    // Every dependency comes before the tasks that need it.
    for (position, (_, needs)) in ordered.iter().enumerate().rev() {
        if is_wanted[position] {
            for need in needs {
                is_wanted[*need] = true;
            }
        }
    }
    for (position, (task, needs)) in ordered.iter().enumerate() {
        let follows = needs.is_empty() || needs.iter().any(|need| is_wanted[*need]);
        is_wanted[position] =
            !task.is_group && (is_wanted[position] || (task.is_always && follows));
    }
    Ok(keep(ordered, &is_wanted))
}

/// The positions of the tasks with `names`. A task without a command also stands for its dependencies.
fn asked_for(ordered: &Ordered, names: &[String]) -> Result<Vec<usize>, TaskFileError> {
    let named = positions(ordered.iter().map(|(task, _)| task));
    let mut asked = Vec::new();
    for name in names {
        let positions = named.get(name.as_str()).ok_or_else(|| TaskFileError::UnknownTask {
            name: name.clone(),
            suggestion: suggest(name, named.keys().copied()),
        })?;
        let groups =
            positions.iter().map(|position| &ordered[*position]).filter(|(task, _)| task.is_group);
        asked.extend(positions.iter().chain(groups.flat_map(|(_, members)| members)));
    }
    Ok(asked)
}

fn keep(ordered: Ordered, is_wanted: &[bool]) -> Ordered {
    let positions = is_wanted.iter().scan(0, |next, is_wanted| {
        let position = *next;
        *next += usize::from(*is_wanted);
        Some(position)
    });
    let positions: Vec<usize> = positions.collect();
    let kept = ordered.into_iter().enumerate().filter(|(position, _)| is_wanted[*position]);
    let moved = |needs: Vec<usize>| {
        needs.into_iter().filter(|need| is_wanted[*need]).map(|need| positions[need]).collect()
    };
    kept.map(|(_, (task, needs))| (task, moved(needs))).collect()
}
