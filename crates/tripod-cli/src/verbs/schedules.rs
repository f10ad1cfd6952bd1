//! `tripod schedules`: lists schedules, and runs, pauses or removes one. `tripod add --cron`
//! creates them.

use std::process::ExitCode;

use clap::Args;
use tripod_api::{Added, ScheduleState, ScheduleStates, Time};
use tripod_client::path_segment;
use tripod_text::console::say;
use tripod_text::failure::VerbResult;
use tripod_text::table::Cell;

use super::remote::display::{self, between};
use super::remote::{EXIT_CODES, ServerArgs, print_list};

/// List the schedules of `tripod add --cron` and of workers' code.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct SchedulesArgs {
    /// Add the task of this schedule now, too
    #[arg(long, value_name = "NAME")]
    run: Option<String>,

    /// Remove this schedule first; tasks that it has added stay
    #[arg(long, value_name = "NAME", conflicts_with = "run")]
    remove: Option<String>,

    /// Pause this schedule first: it skips its times
    #[arg(long, value_name = "NAME")]
    pause: Option<String>,

    /// Resume this schedule first
    #[arg(long, value_name = "NAME")]
    resume: Option<String>,

    /// Print a JSON object for each schedule instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &SchedulesArgs) -> VerbResult {
    let client = args.server.client()?;
    if let Some(name) = &args.run {
        let path = format!("/v1/schedules/{}/run", path_segment(name));
        let Added { id, .. } = client.post(&path, &()).await?;
        say(format_args!("{name} has added task {id}"));
    }
    for (name, verb) in [(&args.pause, "pause"), (&args.resume, "resume")] {
        if let Some(name) = name {
            client.post_empty(&format!("/v1/schedules/{}/{verb}", path_segment(name))).await?;
        }
    }
    if let Some(name) = &args.remove {
        client.delete(&format!("/v1/schedules/{}", path_segment(name))).await?;
    }
    let ScheduleStates { schedules } = client.get("/v1/schedules").await?;
    let head = ["SCHEDULE", "CRON", "ZONE", "QUEUE", "NEXT"];
    let now = display::now();
    print_list(args.json, &schedules, head, |schedule| row(now, schedule))?;
    Ok(ExitCode::SUCCESS)
}

fn row(now: Time, schedule: &ScheduleState) -> [Cell; 5] {
    let ScheduleState { name, cron, zone, queue, next, is_paused, skipped, .. } = schedule;
    let next = if *is_paused { "paused".to_owned() } else { format!("in {}", between(now, *next)) };
    let next = if *skipped > 0 { format!("{next}; has skipped {skipped}") } else { next };
    [name, cron, zone, queue, &next].map(Cell::from)
}
