//! `tripod reschedule`: changes when waiting tasks start.

use clap::Args;
use tripod_api::{BulkAction, Time};
use tripod_text::failure::VerbResult;

use super::remote::bulk::{AFTER_HELP, SelectionArgs};
use super::remote::time::{parse_start, warn_if_long_past};

/// Change when waiting tasks start.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RescheduleArgs {
    /// Earliest start, such as 23:00 or 2026-12-17T09:30 [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    at: Option<Time>,

    #[command(flatten)]
    tasks: SelectionArgs,
}

pub(super) async fn run(args: &RescheduleArgs) -> VerbResult {
    warn_if_long_past(args.at);
    args.tasks.change(BulkAction::Reschedule(args.at)).await
}
