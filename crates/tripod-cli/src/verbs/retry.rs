//! `tripod retry`: retries dead or cancelled tasks.

use clap::Args;
use tripod_api::BulkAction;
use tripod_text::failure::VerbResult;

use super::remote::bulk::{AFTER_HELP, SelectionArgs};

/// Retry dead or cancelled tasks with a fresh set of attempts.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    tasks: SelectionArgs,
}

pub(super) async fn run(args: &RetryArgs) -> VerbResult {
    args.tasks.change(BulkAction::Retry).await
}
