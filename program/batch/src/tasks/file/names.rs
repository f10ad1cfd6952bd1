//! Finds the tasks that a name in `after` or on the command line stands for.
//!
//! That is one task, all tasks of a matrix, or those with certain values: `align:liver` and
//! `align:*:liver` are all lanes of one sample.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::error::Problem;
use super::hint::suggest;
use super::link::Selection;
use super::task::FileTask;

type PositionsByValues = HashMap<String, Vec<usize>>;

pub(super) struct TaskNames<'a> {
    tasks: &'a [FileTask],
    /// The positions of each task, and of all tasks of each matrix.
    whole: BTreeMap<&'a str, Vec<usize>>,
    /// The variables of each matrix, in alphabetical order.
    variables: HashMap<&'a str, BTreeSet<&'a str>>,
    /// For a matrix and some of its variables: the positions of its tasks by their values.
    by_values: HashMap<(&'a str, Vec<&'a str>), PositionsByValues>,
}

/// The tasks that a name stands for.
pub(super) struct Named {
    pub(super) positions: Vec<usize>,
    /// Set unless the name is that of a single task.
    pub(super) selection: Option<Selection>,
}

impl<'a> TaskNames<'a> {
    pub(super) fn of(tasks: &'a [FileTask]) -> Self {
        let (mut whole, mut variables) =
            (BTreeMap::<_, Vec<_>>::new(), HashMap::<_, BTreeSet<_>>::new());
        for (position, task) in tasks.iter().enumerate() {
            for name in task.family.iter().chain([&task.name]) {
                whole.entry(name.as_str()).or_default().push(position);
            }
            if let Some(family) = &task.family {
                let names = task.values.iter().map(|(name, _)| name.as_str());
                variables.entry(family.as_str()).or_default().extend(names);
            }
        }
        Self { tasks, whole, variables, by_values: HashMap::new() }
    }

    /// The tasks whose name is already taken.
    pub(super) fn duplicates(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (name, positions) in &self.whole {
            let first = &self.tasks[positions[0]];
            let is_sibling = |task: &FileTask| task.line == first.line && task.name != **name;
            let others = positions[1..].iter().map(|position| &self.tasks[*position]);
            for task in others.filter(|task| !is_sibling(task)) {
                let text = format!("task `{name}` already exists in line {}", first.line);
                problems.push(Problem { line: task.line, text: text + "; rename one of them" });
            }
        }
        problems
    }

    /// Finds `name` for a task whose own matrix has these `values`.
    pub(super) fn find(&mut self, name: &str, values: &[(String, String)]) -> Option<Named> {
        if let Some(positions) = self.whole.get(name) {
            let is_family = self.variables.contains_key(name);
            let selection =
                is_family.then(|| Selection { family: name.into(), values: Vec::new() });
            return Some(Named { positions: positions.clone(), selection });
        }
        let (family, variables, rest) = self.split(name)?;
        let segments = Vec::from_iter(rest.split(':'));
        if segments.len() == variables.len() && segments.contains(&"*") {
            let given = variables.into_iter().zip(segments).filter(|(_, value)| *value != "*");
            let (variables, values): (Vec<_>, Vec<_>) = given.unzip();
            return self.with_values(family, variables, &values.join(":"));
        }
        let is_shared = |variable: &&str| values.iter().any(|(own, _)| own == variable);
        let shared = Vec::from_iter(variables.iter().copied().filter(is_shared));
        let candidates = if shared.is_empty() { variables } else { shared.clone() };
        self.with_values(family, shared, rest).or_else(|| {
            let mut found =
                candidates.into_iter().filter_map(|it| self.with_values(family, vec![it], rest));
            found.next().filter(|_| found.next().is_none())
        })
    }

    /// What the user may have meant by a `name` that was not found.
    pub(super) fn suggestion(&self, name: &str) -> String {
        match self.split(name) {
            Some((family, variables, _)) if variables.len() > 1 => {
                format!(
                    "the names are {family}:{}, with * for any value",
                    variables.join(":").to_uppercase()
                )
            }
            _ => suggest(name, self.whole.keys().copied()),
        }
    }

    /// The values in the `name` of a task of a matrix, as far as the name shows them. The task need
    /// not exist.
    pub(super) fn values_in(&self, name: &str) -> Option<Selection> {
        let (family, variables, rest) = self.split(name)?;
        let values =
            Vec::from_iter(rest.splitn(if variables.len() == 1 { 1 } else { usize::MAX }, ':'));
        let is_clear = values.len() == variables.len();
        let pairs = variables.into_iter().zip(values).filter(|_| is_clear);
        let values = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Some(Selection { family: family.to_owned(), values })
    }

    /// The matrix with which `name` begins, its variables, and the rest of the name.
    fn split<'n>(&self, name: &'n str) -> Option<(&'a str, Vec<&'a str>, &'n str)> {
        name.rmatch_indices(':').find_map(|(at, _)| {
            let (family, variables) = self.variables.get_key_value(&name[..at])?;
            Some((*family, variables.iter().copied().collect(), &name[at + 1..]))
        })
    }

    /// The tasks of a matrix whose `variables` have these `values`, which are joined by colons.
    fn with_values(
        &mut self,
        family: &'a str,
        variables: Vec<&'a str>,
        values: &str,
    ) -> Option<Named> {
        let tasks = self.tasks;
        let pairs_of = |position: usize| {
            tasks[position].values.iter().filter(|(name, _)| variables.contains(&name.as_str()))
        };
        let index = self.by_values.entry((family, variables.clone())).or_insert_with(|| {
            let mut index = HashMap::<_, Vec<_>>::new();
            for position in &self.whole[family] {
                let values = Vec::from_iter(pairs_of(*position).map(|(_, value)| value.as_str()));
                if values.len() == variables.len() {
                    index.entry(values.join(":")).or_default().push(*position);
                }
            }
            index
        });
        let positions = index.get(values)?.clone();
        let values = pairs_of(positions[0]).cloned().collect();
        Some(Named { positions, selection: Some(Selection { family: family.to_owned(), values }) })
    }
}
