//! `tripod wait`: waits until tasks have ended.

use clap::Args;
use tripod_api::TaskState;
use tripod_client::Client;
use tripod_text::console::say;

use super::remote::display::describe_end;
use super::remote::{Done, EXIT_CODES, ServerArgs, print_json};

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

pub(super) async fn run(args: &WaitArgs) -> Done {
    wait(&args.server.client()?, &args.ids, args.json).await
}

/// Waits for all tasks, and returns whether they have succeeded.
pub(super) async fn wait(client: &Client, ids: &[u64], is_json: bool) -> Done {
    // Report unknown tasks before a long wait.
    for id in ids {
        client.task(*id).await?;
    }
    let mut have_succeeded = true;
    for id in ids {
        let task = client.wait(*id).await?;
        if is_json {
            print_json(&task)?;
        }
        if task.state != TaskState::Succeeded {
            have_succeeded = false;
            say(describe_end(&task));
        }
    }
    Ok(have_succeeded)
}
