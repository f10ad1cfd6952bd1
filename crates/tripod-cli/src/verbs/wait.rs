//! `tripod wait`: waits until tasks have ended.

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
    for id in ids {
        client.task(*id).await?;
    }
    let mut exit_code = ExitCode::SUCCESS;
    for id in ids {
        // A script in which all goes well stays silent.
        if exit_code == ExitCode::FAILURE || io::stderr().is_terminal() {
            explain_if_blocked(client, *id).await;
        }
        let task = client.wait(*id).await?;
        if is_json {
            print_json(&task).or_else(OutputError::unless_closed)?;
        }
        if task.state != TaskState::Succeeded {
            exit_code = ExitCode::FAILURE;
            say(describe_end(&task));
        }
    }
    Ok(exit_code)
}

/// Says which other tasks a task waits for. If one of them is dead, the wait lasts until somebody retries or cancels it.
async fn explain_if_blocked(client: &Client, id: u64) {
    // The wait itself handles an outage.
    let Ok(why) = client.get::<Why>(&format!("/v1/tasks/{id}/why")).await else { return };
    if why.state == TaskState::Blocked {
        for reason in why.reasons {
            say(format_args!("task {id} is blocked: {reason}"));
        }
    }
}
