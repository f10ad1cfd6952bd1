//! `tripod resume`: lets a paused queue start tasks again.

use clap::Args;
use tripod_text::failure::VerbResult;

use super::pause::QueueArgs;
use super::remote::EXIT_CODES;

/// Resume a paused queue.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct ResumeArgs {
    #[command(flatten)]
    queue: QueueArgs,
}

pub(super) async fn run(args: &ResumeArgs) -> VerbResult {
    args.queue.switch("resume").await
}
