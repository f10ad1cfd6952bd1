//! `tripod pause`: stops a queue from starting tasks.

use std::process::ExitCode;

use clap::Args;
use tripod_text::failure::VerbResult;

use super::output::print_json;
use super::remote::{EXIT_CODES, ServerArgs};

/// Pause a queue: it still accepts tasks, but starts none.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct PauseArgs {
    #[command(flatten)]
    queue: QueueArgs,
}

pub(super) async fn run(args: &PauseArgs) -> VerbResult {
    args.queue.switch("pause").await
}

#[derive(Debug, Args)]
pub(super) struct QueueArgs {
    /// Names of the queues
    #[arg(required = true, value_name = "QUEUE")]
    queues: Vec<String>,

    /// Print each queue as a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

impl QueueArgs {
    pub(super) async fn switch(&self, action: &str) -> VerbResult {
        let client = self.server.client()?;
        for name in &self.queues {
            let queue = client.switch_queue(name, action).await?;
            if self.json {
                print_json(&queue)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}
