//! Changes many tasks at once, for `tripod cancel`, `retry`, `reschedule` and `prune`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use clap::Args;
use tripod_api::limits::TASKS_MAX;
use tripod_api::{BulkAction, Preview, PreviewRequest, TaskQuery, TaskState};
use tripod_client::{Client, ClientError, TaskPages};
use tripod_text::console::say;
use tripod_text::failure::{Failure, OutputError, VerbResult};
use tripod_text::units::plural;

use super::ServerArgs;
use super::filter::TaskFilterArgs;
use crate::verbs::output::{print, print_json};

pub(crate) const AFTER_HELP: &str = "\
Filter options instead of IDs select all tasks that match every filter. You are asked to confirm their number, \
unless you pass --yes. Tasks that come or stop matching meanwhile are left alone.

Exit codes: 0 done, 1 a task failed or was not found, 2 bad usage, 3 server unreachable.";

/// The tasks to change.
#[derive(Debug, Args)]
pub(crate) struct SelectionArgs {
    /// IDs of the tasks
    #[arg(value_name = "ID", conflicts_with_all = ["queue", "states", "kind", "labels", "since", "search", "error"])]
    ids: Vec<u64>,

    #[command(flatten)]
    filter: TaskFilterArgs,

    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,

    /// Print a JSON object for each task instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, thiserror::Error)]
enum SelectionError {
    #[error("no tasks selected; give their IDs, or filter options such as --queue")]
    Missing,
    #[error("this would {action} {tasks}; confirm with --yes")]
    Unconfirmed { action: &'static str, tasks: String },
}

impl SelectionArgs {
    /// Applies an action to the selected tasks, and prints the results.
    pub(crate) async fn change(&self, action: BulkAction) -> VerbResult {
        let client = self.server.client()?;
        let mut search = self.filter.to_search();
        if !self.ids.is_empty() {
            let dependents = cancelled_dependents(&client, action, &self.ids).await?;
            let exit_code = apply(&client, action, &self.ids, &search, self.json).await?;
            if dependents > 0 && exit_code == ExitCode::SUCCESS {
                say(format_args!("this also cancels {}", plural(dependents, "dependent task")));
            }
            return Ok(exit_code);
        }
        if search == TaskQuery::default() {
            return Err(Failure::usage(SelectionError::Missing));
        }
        if search.filter.states.is_empty() {
            search.filter.states = action.states();
        }
        let ids = find(&client, &search).await?;
        if !self.yes && !ids.is_empty() && !confirm(&client, action, &search, ids.len()).await? {
            return Ok(ExitCode::FAILURE);
        }
        apply(&client, action, &ids, &search, self.json).await
    }
}

/// How many other tasks would be cancelled by `action`, because they wait for one of `ids`.
async fn cancelled_dependents(
    client: &Client,
    action: BulkAction,
    ids: &[u64],
) -> Result<usize, ClientError> {
    if !matches!(action, BulkAction::Cancel | BulkAction::Prune) {
        return Ok(0);
    }
    let request = PreviewRequest { tasks: Some(ids.to_vec()) };
    let preview: Preview = client.post("/v1/tasks/preview", &request).await?;
    Ok(preview.dependents as usize)
}

async fn apply(
    client: &Client,
    action: BulkAction,
    ids: &[u64],
    search: &TaskQuery,
    is_json: bool,
) -> VerbResult {
    let mut states = BTreeMap::new();
    let mut failures = 0;
    let mut unanswered = ids.len();
    for ids in ids.chunks(TASKS_MAX) {
        for answer in client.apply(action, ids, search).await?.answers {
            unanswered = unanswered.saturating_sub(1);
            if is_json {
                print_json(&answer)?;
            }
            if let Some(problem) = &answer.problem {
                failures += 1;
                say(&problem.detail);
            }
            if let Some(state) = answer.state {
                *states.entry(state).or_insert(0) += 1;
            }
        }
    }
    if unanswered > 0 {
        say(format_args!("{} changed meanwhile, and left alone", plural(unanswered, "task")));
    }
    if !is_json && (!states.is_empty() || failures == 0) {
        print(|out| writeln!(out, "{}", summary(action, &states)))?;
    }
    Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Finds the tasks that match. They are then changed by ID, so that only the tasks that the user
/// has confirmed are affected.
async fn find(client: &Client, search: &TaskQuery) -> Result<Vec<u64>, ClientError> {
    let mut pages = TaskPages::new(client, search.clone(), None);
    let mut ids = Vec::new();
    while let Some(tasks) = pages.next().await? {
        ids.extend(tasks.iter().map(|task| task.id));
    }
    Ok(ids)
}

async fn confirm(
    client: &Client,
    action: BulkAction,
    search: &TaskQuery,
    count: usize,
) -> Result<bool, Failure> {
    let name = action.name();
    let tasks = plural(count, "task");
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Failure::usage(SelectionError::Unconfirmed { action: name, tasks }));
    }
    let path = format!("/v1/tasks/preview?{}", search.to_query());
    let preview: Preview = client.post(&path, &PreviewRequest::default()).await?;
    let ask = || {
        for warning in preview.warnings(action, |count| plural(count as usize, "task")) {
            writeln!(io::stderr(), "{warning}")?;
        }
        write!(io::stderr(), "{name} {tasks}? [y/N] ")?;
        io::stdin().lines().next().transpose()
    };
    let answer = ask().map_err(OutputError::from)?.unwrap_or_default();
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// A line such as `2 tasks: 1 cancelled, 1 stopping`.
fn summary(action: BulkAction, states: &BTreeMap<TaskState, usize>) -> String {
    let tasks = plural(states.values().sum(), "task");
    let counts = states.iter().map(|(state, count)| format!("{count} {}", state.as_str()));
    match action {
        BulkAction::Prune => format!("{tasks} deleted"),
        _ if states.is_empty() => tasks,
        _ => format!("{tasks}: {}", Vec::from_iter(counts).join(", ")),
    }
}
