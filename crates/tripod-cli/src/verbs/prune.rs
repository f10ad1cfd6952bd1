//! `tripod prune`: deletes ended tasks.

use clap::Args;
use tripod_api::BulkAction;

use super::remote::Done;
use super::remote::bulk::{AFTER_HELP, TaskArgs};

/// Delete ended tasks; tasks that wait for them are cancelled.
///
/// A task that has succeeded stays while an unfinished one comes after it.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct PruneArgs {
    #[command(flatten)]
    tasks: TaskArgs,
}

pub(super) async fn run(args: &PruneArgs) -> Done {
    args.tasks.change(BulkAction::Prune).await
}
