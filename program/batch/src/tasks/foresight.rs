//! Goes through the tasks of a run without starting any: for `--dry-run` and `--adopt`.

use tripod_text::printable::one_line;

use super::freshness::{Adoption, ComingTasks, Preview};
use super::work::{NamedTask, TaskRole, Temporary};
use crate::log::change::{Change, ChangeKind};
use crate::output::Skip;

/// What a run would do with a task.
#[derive(Debug)]
pub enum Prospect {
    /// The task would run, for this reason unless it runs every time.
    Runs(Option<String>),
    Skipped(Skip),
    /// The task would run only if this one, which runs, writes other outputs than before.
    DependsOn(String),
    /// The task would fail or be left out, for this reason.
    Fails(String),
}

/// The prospect of each of `tasks`. No file is changed.
pub fn prospects(tasks: &[NamedTask]) -> Vec<Prospect> {
    let (mut coming, mut prospects) = (ComingTasks::default(), Vec::<Prospect>::new());
    // Whether a task may have written files that it has not declared.
    let mut is_unknown = Vec::<bool>::new();
    let mut is_absent = vec![false; tasks.len()];
    for (position, task) in tasks.iter().enumerate() {
        let has_failed =
            |need: &usize| matches!(prospects[*need], Prospect::Fails(_)) && !tasks[*need].may_fail;
        let failed = task.after.iter().find(has_failed).filter(|_| task.role != TaskRole::Always);
        let obstacle = failed.map(|need| format!("it needs {}", one_line(&tasks[need].name)));
        let may_get_inputs = task.after.iter().any(|need| is_unknown[need]);
        let preview = task.tracked.as_ref().and_then(|tracked| tracked.preview(&mut coming));
        is_unknown.push(may_get_inputs || preview.is_none());
        is_absent[position] = matches!(preview, Some(Preview::Absent));
        prospects.push(match (obstacle.or_else(|| task.refusal.clone()), preview) {
            (Some(reason), _) => Prospect::Fails(reason),
            (_, None) => Prospect::Runs(None),
            (_, Some(Preview::UpToDate | Preview::Absent)) => Prospect::Skipped(Skip::UpToDate),
            (_, Some(Preview::Unsure(other))) => Prospect::DependsOn(other),
            (_, Some(Preview::Outdated(changes))) => of_changes(&changes, may_get_inputs),
        });
    }
    follow_users(tasks, &is_absent, &mut prospects);
    prospects
}

fn of_changes(changes: &[Change], may_get_inputs: bool) -> Prospect {
    let missing = changes.iter().find(|change| change.kind == ChangeKind::InputMissing);
    match (missing, changes) {
        (Some(missing), _) if !may_get_inputs => Prospect::Fails(missing.to_string()),
        (Some(missing), _) => {
            Prospect::Runs(Some(format!("{missing}; it fails unless an earlier task creates that")))
        }
        (_, [first, _, ..]) => {
            Prospect::Runs(Some(format!("{first}, and {} more", changes.len() - 1)))
        }
        (_, changes) => Prospect::Runs(changes.first().map(Change::to_string)),
    }
}

/// Corrects the prospects of services and of tasks whose temporary outputs are absent. Both run
/// only for their users, unless they have none.
fn follow_users(tasks: &[NamedTask], is_absent: &[bool], prospects: &mut [Prospect]) {
    // For each task, whether one of its dependents runs; `None` if it has none.
    let mut is_needed = vec![None; tasks.len()];
    for (position, task) in tasks.iter().enumerate().rev() {
        let is_spare = is_needed[position] == Some(false);
        if task.service().is_some() && is_spare {
            prospects[position] = Prospect::Skipped(Skip::NotNeeded);
        } else if is_absent[position] && (!is_spare || task.temporary == Temporary::No) {
            prospects[position] =
                Prospect::Runs(Some("its temporary outputs are needed again".into()));
        }
        for needed in task.after.iter() {
            let counts = task.role != TaskRole::Always || tasks[needed].service().is_some();
            if counts {
                *is_needed[needed].get_or_insert(false) |=
                    matches!(prospects[position], Prospect::Runs(_));
            }
        }
    }
}

/// Records the present outputs of `tasks` as their results. Returns how many tasks were adopted,
/// and the name of each that could not be, with the reason.
pub fn adopt(tasks: &[NamedTask]) -> (usize, Vec<(&str, String)>) {
    let (mut count, mut refused) = (0, Vec::new());
    for task in tasks {
        match task.tracked.as_ref().map(|tracked| tracked.adopt()) {
            Some(Adoption::Adopted) => count += 1,
            Some(Adoption::Refused(reason)) => refused.push((task.name.as_str(), reason)),
            Some(Adoption::Needless) | None => {}
        }
    }
    (count, refused)
}
