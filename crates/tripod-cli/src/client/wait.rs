//! `tripod wait`: waits until tasks have ended.

use std::time::{Duration, Instant};

use clap::Args;
use tripod_api::{Task, TaskState};
use tripod_text::console::say;
use tripod_text::printable::one_line;

use super::address::ServerArgs;
use super::server::Server;
use super::{ClientError, Done, EXIT_CODES, print_json};

/// How long the server may be unreachable, for example during a restart.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// How long to wait before the next attempt.
const RETRY_DELAY: Duration = Duration::from_millis(500);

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

/// Runs `tripod wait`.
pub(super) async fn run(args: &WaitArgs) -> Done {
    wait(&Server::find(&args.server)?, &args.ids, args.json).await
}

/// Waits for all tasks, and returns whether they have succeeded.
pub(super) async fn wait(server: &Server, ids: &[u64], is_json: bool) -> Done {
    // Report unknown tasks before a long wait.
    for id in ids {
        server.task(*id).await?;
    }
    let mut have_succeeded = true;
    for id in ids {
        let task = until_ended(server, *id).await?;
        if is_json {
            print_json(&task)?;
        }
        if task.state != TaskState::Succeeded {
            have_succeeded = false;
            say(describe(&task));
        }
    }
    Ok(have_succeeded)
}

/// Waits for a task, even across a server restart.
async fn until_ended(server: &Server, id: u64) -> Result<Task, ClientError> {
    // A member that is cut off from the others says so only to a new request.
    let timeout_ms = if server.has_several() { 5_000 } else { 60_000 };
    let path = format!("/v1/tasks/{id}/wait?timeout_ms={timeout_ms}");
    loop {
        let task = patiently(|| server.get::<Task>(&path)).await?;
        if task.state.is_final() {
            return Ok(task);
        }
    }
}

/// Repeats a request while the server is away.
pub(super) async fn patiently<T, F: Future<Output = Result<T, ClientError>>>(
    ask: impl Fn() -> F,
) -> Result<T, ClientError> {
    let mut away_since = None;
    loop {
        match ask().await {
            Err(error) if error.is_outage() => {
                if away_since.get_or_insert_with(Instant::now).elapsed() > OUTAGE_MAX {
                    return Err(error);
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            answer => return answer,
        }
    }
}

/// `task 7 is dead after 3 attempts: out of ink`.
pub(super) fn describe(task: &Task) -> String {
    let tries = match task.attempts {
        0 => String::new(),
        1 => " after 1 attempt".to_owned(),
        many => format!(" after {many} attempts"),
    };
    let error = task.end.as_ref().and_then(|end| end.error.as_deref());
    let error = error.map(|error| format!(": {}", one_line(error))).unwrap_or_default();
    let verb = if task.state == TaskState::Succeeded { "has" } else { "is" };
    format!("task {} {verb} {}{tries}{error}", task.id, task.state.as_str())
}
