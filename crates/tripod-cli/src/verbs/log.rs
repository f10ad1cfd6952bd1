//! `tripod log`: prints the output of a task, even while it runs.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Args;
use futures_util::StreamExt;
use tripod_api::{OutputRange, Stream, Task};
use tripod_client::{Client, retry_during_outage};
use tripod_text::console::say;
use tripod_text::failure::{Failure, OutputError, VerbResult};

use super::remote::{EXIT_CODES, ServerArgs};

/// Print the output of a task.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct LogArgs {
    /// ID of the task
    id: u64,

    /// Continue to print new output until the task has ended
    #[arg(short, long)]
    follow: bool,

    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &LogArgs) -> VerbResult {
    let client = args.server.viewer()?;
    // The second stream is empty unless the command uses --split-output.
    let (printed_bytes, _) = tokio::try_join!(
        copy(&client, args, Stream::Out, io::stdout()),
        copy(&client, args, Stream::Err, io::stderr())
    )?;
    let id = args.id;
    if printed_bytes == 0 && client.get::<Task>(&format!("/v1/tasks/{id}")).await?.command.is_none()
    {
        say(format_args!("task {id} has printed nothing, or has not run under `tripod work`"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints one stream, and returns its length. If the member that sends it fails, the next member
/// continues from the same byte.
async fn copy(
    client: &Client,
    args: &LogArgs,
    stream: Stream,
    mut out: impl Write,
) -> Result<u64, Failure> {
    let task_path = format!("/v1/tasks/{}", args.id);
    // Only the output of a command begins anew with each attempt.
    let number = |task: Task| task.command.map_or(1, |_| task.attempts.max(1));
    let attempt = async || client.get::<Task>(&task_path).await.map(number);
    let open = async |from| {
        let range = OutputRange { stream, from, follow: args.follow };
        client.stream(&format!("{task_path}/output?{}", range.to_query())).await
    };
    let mut followed = if client.has_failover() { attempt().await? } else { 1 };
    let mut printed_bytes = 0;
    let mut parts = open(0).await?;
    while let Some(part) = parts.next().await {
        match part {
            Ok(bytes) => {
                out.write_all(&bytes).and_then(|()| out.flush()).map_err(OutputError::from)?;
                printed_bytes += bytes.len() as u64;
            }
            // Retry only with --follow. Otherwise the member that has the output may be the one
            // that fails each time.
            Err(error) if args.follow && client.has_failover() && error.is_outage() => {
                let latest = retry_during_outage(&attempt).await?;
                if std::mem::replace(&mut followed, latest) != latest {
                    // The bytes so far came from an earlier attempt, so print the latest attempt
                    // from its beginning.
                    printed_bytes = 0;
                }
                parts = retry_during_outage(|| open(printed_bytes)).await?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(printed_bytes)
}
