//! `tripod cancel`, `retry`, `reschedule`, `prune`, `pause` and `resume`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};

use clap::Args;
use tripod_api::limits::TASKS_MAX;
use tripod_api::{
    BulkAction, Preview, PreviewRequest, Queue, Rescheduling, Selection, TaskAnswers, TaskQuery,
    TaskState, Time,
};
use tripod_text::console::say;

use super::address::ServerArgs;
use super::list::{Pages, TaskFilterArgs};
use super::server::{self, Server};
use super::{ClientError, Done, EXIT_CODES, Tasks, print, print_json};
use crate::time::parse_time;

const AFTER_HELP: &str = "\
Filter options instead of IDs select all tasks that match every filter. You are asked to confirm their number, \
unless you pass --yes. Tasks that come or stop matching meanwhile are left alone.

Exit codes: 0 done, 1 a task failed or was not found, 2 bad usage, 3 server unreachable.";

/// Cancel tasks, and stop those that are running.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    tasks: TaskArgs,
}

/// Retry dead or cancelled tasks with a fresh set of attempts.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    tasks: TaskArgs,
}

/// Change when waiting tasks start.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RescheduleArgs {
    /// Earliest start, such as 2026-12-17T09:30 [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Time>,

    #[command(flatten)]
    tasks: TaskArgs,
}

/// Delete ended tasks; tasks that wait for them are cancelled.
///
/// A task that has succeeded stays while an unfinished one comes after it.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    tasks: TaskArgs,
}

/// Pause a queue: it still accepts tasks, but starts none.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    queue: QueueArgs,
}

/// Resume a paused queue.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct ResumeArgs {
    #[command(flatten)]
    queue: QueueArgs,
}

/// The tasks to change.
#[derive(Debug, Args)]
struct TaskArgs {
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

#[derive(Debug, Args)]
struct QueueArgs {
    /// Name of the queue
    queue: String,

    /// Print the queue as a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

/// Applies an action to those of at most [`TASKS_MAX`] tasks that match; errors are in the response.
pub(super) async fn apply(
    action: BulkAction,
    server: &Server,
    ids: &[u64],
    search: &TaskQuery,
) -> Result<TaskAnswers, ClientError> {
    let (path, tasks) =
        (format!("/v1/tasks/{}?{}", action.name(), search.to_query()), Some(ids.to_vec()));
    match action {
        BulkAction::Reschedule(run_at) => {
            server.post(&path, &Rescheduling { tasks, filter: None, run_at }).await
        }
        _ => server.post(&path, &Selection { tasks, filter: None }).await,
    }
}

/// Runs `tripod cancel`.
pub(super) async fn cancel(args: &CancelArgs) -> Done {
    change(&args.tasks, BulkAction::Cancel).await
}

/// Runs `tripod retry`.
pub(super) async fn retry(args: &RetryArgs) -> Done {
    change(&args.tasks, BulkAction::Retry).await
}

/// Runs `tripod reschedule`.
pub(super) async fn reschedule(args: &RescheduleArgs) -> Done {
    change(&args.tasks, BulkAction::Reschedule(args.at)).await
}

/// Runs `tripod prune`.
pub(super) async fn prune(args: &PruneArgs) -> Done {
    change(&args.tasks, BulkAction::Prune).await
}

async fn change(tasks: &TaskArgs, action: BulkAction) -> Done {
    let server = Server::find(&tasks.server)?;
    let mut search = tasks.filter.to_search();
    let ids = match tasks.ids.is_empty() {
        false => tasks.ids.clone(),
        true if tasks.filter.is_all() => {
            let problem = "no tasks selected; give their IDs, or filter options such as --queue";
            return Err(ClientError::Usage(problem.to_owned()));
        }
        true => {
            if search.filter.states.is_empty() {
                search.filter.states = action.states();
            }
            let ids = find(&server, &search).await?;
            if !tasks.yes
                && !ids.is_empty()
                && !confirm(&server, action, &search, ids.len()).await?
            {
                return Ok(false);
            }
            ids
        }
    };
    let (mut states, mut failures, mut left) = (BTreeMap::new(), 0, ids.len());
    for ids in ids.chunks(TASKS_MAX) {
        for answer in apply(action, &server, ids, &search).await?.answers {
            left = left.saturating_sub(1);
            if tasks.json {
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
    if left > 0 {
        say(format_args!("{} changed meanwhile, and left alone", Tasks(left)));
    }
    let is_summary = !tasks.json && (!states.is_empty() || failures == 0);
    if is_summary && action == BulkAction::Prune {
        print(|out| writeln!(out, "{} deleted", Tasks(states.values().sum())))?;
    } else if is_summary {
        print(|out| summarize(out, &states))?;
    }
    Ok(failures == 0)
}

/// Finds the tasks that match. They are then changed by ID, so that only counted tasks are affected.
async fn find(server: &Server, search: &TaskQuery) -> Result<Vec<u64>, ClientError> {
    let (mut pages, mut ids) = (Pages::new(server, search.clone(), None), Vec::new());
    while let Some(tasks) = pages.next().await? {
        ids.extend(tasks.iter().map(|task| task.id));
    }
    Ok(ids)
}

async fn confirm(
    server: &Server,
    action: BulkAction,
    search: &TaskQuery,
    count: usize,
) -> Result<bool, ClientError> {
    let (name, tasks) = (action.name(), Tasks(count));
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(ClientError::Usage(format!("this would {name} {tasks}; confirm with --yes")));
    }
    // An older server has no preview, so only the general warning is given.
    let path = format!("/v1/tasks/preview?{}", search.to_query());
    let preview: Preview = server.post(&path, &PreviewRequest::default()).await.unwrap_or_default();
    for warning in preview.warnings(action, |count| Tasks(count as usize).to_string()) {
        writeln!(io::stderr(), "{warning}")?;
    }
    write!(io::stderr(), "{name} {tasks}? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// `2 tasks: 1 cancelled, 1 stopping`.
fn summarize(out: &mut dyn Write, states: &BTreeMap<TaskState, usize>) -> io::Result<()> {
    let count = states.values().sum();
    let parts = states.iter().map(|(state, count)| format!("{count} {}", state.as_str()));
    let parts = parts.collect::<Vec<_>>().join(", ");
    let colon = if parts.is_empty() { "" } else { ": " };
    writeln!(out, "{}{colon}{parts}", Tasks(count))
}

/// Runs `tripod pause`.
pub(super) async fn pause(args: &PauseArgs) -> Done {
    switch_by(&args.queue, "pause").await
}

/// Runs `tripod resume`.
pub(super) async fn resume(args: &ResumeArgs) -> Done {
    switch_by(&args.queue, "resume").await
}

async fn switch_by(args: &QueueArgs, verb: &str) -> Done {
    let queue = switch(&Server::find(&args.server)?, &args.queue, verb).await?;
    if args.json {
        print_json(&queue)?;
    }
    Ok(true)
}

/// Pauses, resumes, closes or opens a queue.
pub(super) async fn switch(server: &Server, queue: &str, verb: &str) -> Result<Queue, ClientError> {
    server.post(&format!("/v1/queues/{}/{verb}", server::segment(queue)), &()).await
}
