//! `tripod prune`: deletes ended tasks.

use clap::Args;
use tripod_api::BulkAction;
use tripod_text::failure::VerbResult;

use super::remote::bulk::{AFTER_HELP, SelectionArgs};

/// Delete ended tasks; tasks that wait for them are cancelled.
///
/// A task that has succeeded stays while an unfinished one comes after it.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    tasks: SelectionArgs,
}

pub(super) async fn run(args: &PruneArgs) -> VerbResult {
    args.tasks.change(BulkAction::Prune).await
}
