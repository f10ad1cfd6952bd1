//! `tripod queues`: lists queues, and adds, changes or removes one.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args};
use tripod_api::{Queue, QueueSettings, Queues, Rate, Time, Workers};
use tripod_client::{Client, path_segment};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::table::Cell;
use tripod_text::units::{parse_duration, whole_ms};

use super::remote::display::{self, queue_note};
use super::remote::{EXIT_CODES, ServerArgs, print_list};

/// List queues with the number of tasks in each state.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES, group = ArgGroup::new("named").args(["add", "set"]))]
pub(crate) struct QueuesArgs {
    /// Create this queue first, if it does not exist
    #[arg(long, value_name = "NAME")]
    add: Option<String>,

    /// Change the rules of this queue first; those that are not given stay
    #[arg(long, value_name = "NAME", requires = "RuleArgs")]
    set: Option<String>,

    /// Remove this queue first; it must be empty
    #[arg(long, value_name = "NAME", conflicts_with = "named")]
    remove: Option<String>,

    /// Close this queue first: it refuses new tasks, and finishes the others
    #[arg(long, value_name = "NAME")]
    close: Option<String>,

    /// Reopen this queue first
    #[arg(long, value_name = "NAME")]
    open: Option<String>,

    /// Print a JSON object for each queue instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    rules: RuleArgs,
}

/// `None` removes the limit. The alias keeps clap from treating the option as one with an optional value.
type OptionalLimit<T> = Option<T>;

#[derive(Debug, Args)]
#[command(next_help_heading = "Rules for --add and --set")]
#[group(requires = "named")]
struct RuleArgs {
    /// Maximum number of running tasks, or `none`
    #[arg(long, value_name = "N", value_parser = parse_count)]
    concurrency: Option<OptionalLimit<u32>>,

    /// Maximum rate of starts, such as 10/s or 500/15m, or `none`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    rate: Option<OptionalLimit<Rate>>,

    /// Maximum number of running tasks with the same key, or `none`
    #[arg(long, value_name = "N", value_parser = parse_count)]
    key_concurrency: Option<OptionalLimit<u32>>,

    /// Maximum rate of starts with the same key, or `none`
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    key_rate: Option<OptionalLimit<Rate>>,

    /// Maximum number of unfinished tasks
    #[arg(long, value_name = "N")]
    max_tasks: Option<u32>,

    /// How long to keep succeeded and cancelled tasks, such as 7d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep: Option<Duration>,

    /// How long to keep dead tasks
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep_dead: Option<Duration>,
}

impl RuleArgs {
    fn apply_to(&self, mut rules: QueueSettings) -> QueueSettings {
        rules.concurrency = self.concurrency.unwrap_or(rules.concurrency);
        rules.rate = self.rate.unwrap_or(rules.rate);
        rules.key_concurrency = self.key_concurrency.unwrap_or(rules.key_concurrency);
        rules.key_rate = self.key_rate.unwrap_or(rules.key_rate);
        rules.tasks_max = self.max_tasks.unwrap_or(rules.tasks_max);
        rules.history.age_ms = self.keep.map_or(rules.history.age_ms, whole_ms);
        rules.dead.age_ms = self.keep_dead.map_or(rules.dead.age_ms, whole_ms);
        rules
    }
}

fn parse_count(text: &str) -> Result<OptionalLimit<u32>, &'static str> {
    let count = (!text.eq_ignore_ascii_case("none")).then(|| text.parse());
    count.transpose().map_err(|_| "write a number, or `none`")
}

fn parse_rate(text: &str) -> Result<OptionalLimit<Rate>, tripod_api::ParseRateError> {
    (!text.eq_ignore_ascii_case("none")).then(|| text.parse()).transpose()
}

#[derive(Debug, thiserror::Error)]
#[error("there is no queue {0:?}")]
struct UnknownQueue(String);

pub(super) async fn run(args: &QueuesArgs) -> VerbResult {
    let client = args.server.client()?;
    change(&client, args).await?;
    let Queues { queues } = client.get("/v1/queues").await?;
    let workers = client.get_if_known("/v1/workers").await?;
    let head = ["QUEUE", "BLOCKED", "QUEUED", "RUNNING", "SUCCEEDED", "DEAD", "CANCELLED", "NOTE"];
    let now = display::now();
    print_list(args.json, &queues, head, |queue| row(now, queue, workers.as_ref()))?;
    Ok(ExitCode::SUCCESS)
}

async fn change(client: &Client, args: &QueuesArgs) -> Result<(), Failure> {
    let path = |name: &str| format!("/v1/queues/{}", path_segment(name));
    if let Some(name) = &args.remove {
        client.delete(&path(name)).await?;
    }
    if let Some(name) = args.add.as_ref().or(args.set.as_ref()) {
        let Queues { queues } = client.get("/v1/queues").await?;
        let old = queues.iter().find(|queue| queue.name == *name).map(|queue| queue.settings);
        if old.is_none() && args.set.is_some() {
            return Err(Failure::new(UnknownQueue(name.clone())).hint("--add creates it"));
        }
        let new = args.rules.apply_to(old.unwrap_or_default());
        if old != Some(new) {
            client.put::<Queue>(&path(name), &new).await?;
        }
    }
    for (name, verb) in [(&args.close, "close"), (&args.open, "open")] {
        if let Some(name) = name {
            client.switch_queue(name, verb).await?;
        }
    }
    Ok(())
}

fn row(now: Time, queue: &Queue, workers: Option<&Workers>) -> [Cell; 8] {
    let counts = &queue.counts;
    [
        queue.name.clone(),
        counts.blocked.to_string(),
        counts.queued.to_string(),
        (counts.running + counts.stopping).to_string(),
        counts.succeeded.to_string(),
        counts.dead.to_string(),
        counts.cancelled.to_string(),
        queue_note(now, queue, workers),
    ]
    .map(Cell::from)
}
