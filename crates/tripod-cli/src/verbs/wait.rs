//! `tripod wait`: waits until tasks have ended.

use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::process::ExitCode;

use clap::Args;
use tripod_api::{TaskState, Why};
use tripod_client::Client;
use tripod_text::console::say;
use tripod_text::failure::{OutputError, VerbResult};

use super::output::print_json;
use super::remote::display::describe_end;
use super::remote::{EXIT_CODES, ServerArgs};

/// Wait until tasks have ended, and report those that failed.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct WaitArgs {
    /// IDs of the tasks
    #[arg(value_name = "ID", required = true)]
    ids: Vec<u64>,

    /// Print a JSON object for each task when it has ended
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &WaitArgs) -> VerbResult {
    wait(&args.server.client()?, &args.ids, args.json).await
}

/// Waits for all tasks, and fails unless all have succeeded.
pub(super) async fn wait(client: &Client, ids: &[u64], is_json: bool) -> VerbResult {
    // Report unknown tasks before a long wait.
    let mut blocked = HashSet::new();
    for id in ids {
        if client.task(*id).await?.state == TaskState::Blocked {
            blocked.insert(id);
        }
    }
    let mut exit_code = ExitCode::SUCCESS;
    for id in ids {
        let task = tokio::select! {
            task = client.wait(*id) => task?,
            never = explain_wait(client, *id), if blocked.contains(id) => match never {},
        };
        if is_json {
            print_json(&task).or_else(OutputError::unless_closed)?;
        }
        if task.state != TaskState::Succeeded {
            exit_code = ExitCode::FAILURE;
            say(describe_end(&task));
        } else if was_rerun(&task) {
            say(format_args!(
                "task {id} ran again after a kill for memory, and may have done a step twice or not at all"
            ));
        }
    }
    Ok(exit_code)
}

fn was_rerun(task: &tripod_api::Task) -> bool {
    let end = task.end.as_ref().filter(|_| tripod_api::is_command_queue(&task.queue));
    let result = end.and_then(|end| serde_json::from_str(end.result.as_ref()?.get()).ok());
    result.is_some_and(|result: serde_json::Value| result["memory_stops"].as_u64() > Some(0))
}

/// Says what a blocked task waits for. A script in which all goes well stays silent.
///
/// Errors are ignored here, since the wait itself reports an outage.
async fn explain_wait(client: &Client, id: u64) -> Infallible {
    if io::stderr().is_terminal()
        && let Ok(why) = client.get::<Why>(&format!("/v1/tasks/{id}/why")).await
        && why.state == TaskState::Blocked
    {
        for reason in why.reasons {
            say(format_args!("task {id} is blocked: {reason}"));
        }
    }
    for earlier in open_dependencies(client, id).await {
        if client.wait(earlier).await.is_ok_and(|task| task.state == TaskState::Dead) {
            say(format_args!(
                "task {id} is blocked: task {earlier} is dead; waiting for `tripod retry {earlier}` \
                 or `tripod cancel {earlier}`"
            ));
        }
    }
    std::future::pending().await
}

/// The tasks that must still succeed before task `id`, directly or through others. A task can only
/// depend on older tasks, so in the order of IDs, each task comes after its own dependencies.
async fn open_dependencies(client: &Client, id: u64) -> BTreeSet<u64> {
    let mut open = BTreeSet::new();
    let mut unread = BTreeSet::from([id]);
    while let Some(next) = unread.pop_last() {
        if let Ok(task) = client.task(next).await
            && task.state != TaskState::Succeeded
        {
            open.insert(next);
            unread.extend(task.after);
        }
    }
    open.remove(&id);
    open
}
