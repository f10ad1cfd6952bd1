//! `tripod log`: prints the output of a command, even while it runs.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Args;
use futures_util::StreamExt;
use tripod_api::{OutputRange, Stream};
use tripod_text::failure::{Failure, OutputError, VerbResult};

use super::remote::{EXIT_CODES, ServerArgs};

/// Print the output of a task's command.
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
    let client = args.server.client()?;
    let copy = async |stream, out: &mut dyn Write| {
        let range = OutputRange { stream, from: 0, follow: args.follow };
        let path = format!("/v1/tasks/{}/output?{}", args.id, range.to_query());
        let mut parts = client.stream(&path).await?;
        while let Some(part) = parts.next().await {
            out.write_all(&part?).and_then(|()| out.flush()).map_err(OutputError::from)?;
        }
        Ok::<_, Failure>(())
    };
    // The second stream is empty unless the command uses --split-output.
    let (mut out, mut err) = (io::stdout(), io::stderr());
    tokio::try_join!(copy(Stream::Out, &mut out), copy(Stream::Err, &mut err))?;
    Ok(ExitCode::SUCCESS)
}
