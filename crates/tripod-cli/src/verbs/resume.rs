//! `tripod resume`: lets a paused queue start tasks again.

use clap::Args;

use super::pause::QueueArgs;
use super::remote::{Done, EXIT_CODES};

/// Resume a paused queue.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct ResumeArgs {
    #[command(flatten)]
    queue: QueueArgs,
}

pub(super) async fn run(args: &ResumeArgs) -> Done {
    args.queue.switch("resume").await
}
