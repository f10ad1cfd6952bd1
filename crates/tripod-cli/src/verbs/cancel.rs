//! `tripod cancel`: cancels tasks.

use clap::Args;
use tripod_api::BulkAction;
use tripod_text::failure::VerbResult;

use super::remote::bulk::{AFTER_HELP, SelectionArgs};

/// Cancel tasks, and stop those that are running.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    tasks: SelectionArgs,
}

pub(super) async fn run(args: &CancelArgs) -> VerbResult {
    args.tasks.change(BulkAction::Cancel).await
}
