//! `tripod queues`: lists queues, and adds, changes or removes one.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgGroup, Args};
use tripod_api::{
    Command, Policy, Queue, QueueSettings, QueueState, QueueStates, Rate, Recipient, Time, Workers,
};
use tripod_client::{Client, path_segment};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::table::Cell;
use tripod_text::units::{Elapsed, parse_duration, whole_ms};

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

/// A limit, where `None` removes the limit. The alias keeps clap from thinking that the option's
/// value is optional.
type OptionalLimit<T> = Option<T>;

#[derive(Debug, Args)]
#[command(next_help_heading = "Rules for --add and --set")]
#[group(requires = "named")]
#[command(group = clap::ArgGroup::new("notice_commands").multiple(true))]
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

    /// Let keys take turns, by the workers and the time that they use
    #[arg(long)]
    fair: bool,

    /// Start the oldest task first again
    #[arg(long, conflicts_with = "fair")]
    no_fair: bool,

    /// Queue that gets a task when tasks die, or `none`
    #[arg(long, value_name = "QUEUE")]
    on_dead: Option<String>,

    /// Shell command that the server runs instead, with JSON in $TRIPOD_NOTICE
    #[arg(long, value_name = "COMMAND", conflicts_with = "on_dead", group = "notice_commands")]
    on_dead_command: Option<String>,

    /// Queue that gets a task when tasks are late, or `none`
    #[arg(long, value_name = "QUEUE")]
    on_late: Option<String>,

    /// Shell command that the server runs instead, with JSON in $TRIPOD_NOTICE
    #[arg(long, value_name = "COMMAND", conflicts_with = "on_late", group = "notice_commands")]
    on_late_command: Option<String>,

    /// These commands are safe to repeat: try them up to ten times
    #[arg(long, requires = "notice_commands")]
    rerun: bool,

    /// How long a task can wait before it is late; 5m in a new queue
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    late_after: Option<Duration>,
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

    fn apply_to_policy(&self, mut policy: Policy) -> Policy {
        policy.fair = self.fair || (policy.fair && !self.no_fair);
        policy.on_dead = recipient(
            self.on_dead.as_deref(),
            self.on_dead_command.as_deref(),
            self.rerun,
            policy.on_dead,
        );
        policy.on_late = recipient(
            self.on_late.as_deref(),
            self.on_late_command.as_deref(),
            self.rerun,
            policy.on_late,
        );
        policy.late_after_ms = self.late_after.map_or(policy.late_after_ms, whole_ms);
        policy
    }
}

fn recipient(
    queue: Option<&str>,
    script: Option<&str>,
    rerun: bool,
    old: Option<Recipient>,
) -> Option<Recipient> {
    match (queue, script) {
        (Some(queue), _) if queue.eq_ignore_ascii_case("none") => None,
        (Some(queue), _) => Some(Recipient::Queue(queue.to_owned())),
        (_, Some(script)) => Some(Recipient::Command(Command {
            script: Some(script.into()),
            rerun,
            ..Command::default()
        })),
        (None, None) => old,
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
    let QueueStates { queues } = client.get("/v1/queues").await?;
    let workers = client.get("/v1/workers").await?;
    let head = ["QUEUE", "BLOCKED", "QUEUED", "RUNNING", "SUCCEEDED", "DEAD", "CANCELLED", "NOTE"];
    let now = display::now();
    print_list(args.json, &queues, head, |queue| row(now, queue, &workers))?;
    Ok(ExitCode::SUCCESS)
}

fn path(name: &str) -> String {
    format!("/v1/queues/{}", path_segment(name))
}

async fn change(client: &Client, args: &QueuesArgs) -> Result<(), Failure> {
    if let Some(name) = &args.remove {
        client.delete(&path(name)).await?;
    }
    if let Some(name) = args.add.as_ref().or(args.set.as_ref()) {
        set_rules(client, name, args).await?;
    }
    for (name, verb) in [(&args.close, "close"), (&args.open, "open")] {
        if let Some(name) = name {
            client.switch_queue(name, verb).await?;
        }
    }
    Ok(())
}

async fn set_rules(client: &Client, name: &str, args: &QueuesArgs) -> Result<(), Failure> {
    let QueueStates { queues } = client.get("/v1/queues").await?;
    let find = |name: &str| queues.iter().find(|state| state.queue.name == name);
    let unknown = |name: &str| Failure::new(UnknownQueue(name.to_owned())).hint("--add creates it");
    let old = find(name);
    if old.is_none() && args.set.is_some() {
        return Err(unknown(name));
    }
    let old_policy = old.map(|old| old.policy.clone()).unwrap_or_default();
    let policy = args.rules.apply_to_policy(old_policy.clone());
    // Check the recipients before any request, so that a misspelt queue name changes nothing.
    for recipient in policy.on_dead.iter().chain(&policy.on_late) {
        if let Recipient::Queue(other) = recipient
            && other != name
            && find(other).is_none()
        {
            return Err(unknown(other));
        }
    }
    let old_settings = old.map(|old| old.queue.settings);
    let settings = args.rules.apply_to(old_settings.unwrap_or_default());
    if old_settings != Some(settings) {
        client.put::<Queue>(&path(name), &settings).await?;
    }
    if old_policy != policy {
        client.put::<Queue>(&format!("{}/policy", path(name)), &policy).await?;
    }
    Ok(())
}

fn note(now: Time, QueueState { queue, policy }: &QueueState, workers: &Workers) -> String {
    let to = |recipient: &Recipient| match recipient {
        Recipient::Queue(name) => format!("tells {name}"),
        Recipient::Command(_) => "runs a command".to_owned(),
    };
    let age = Elapsed(Duration::from_millis(policy.late_after_ms));
    let notes = [
        Some(queue_note(now, queue, Some(workers))).filter(|note| !note.is_empty()),
        policy.fair.then(|| "fair".to_owned()),
        policy.on_dead.as_ref().map(|whom| format!("{} if tasks die", to(whom))),
        policy.on_late.as_ref().map(|whom| format!("{} if tasks wait {age}", to(whom))),
    ];
    Vec::from_iter(notes.into_iter().flatten()).join(", ")
}

fn row(now: Time, state: &QueueState, workers: &Workers) -> [Cell; 8] {
    let queue = &state.queue;
    let counts = &queue.counts;
    [
        queue.name.clone(),
        counts.blocked.to_string(),
        counts.queued.to_string(),
        (counts.running + counts.stopping).to_string(),
        counts.succeeded.to_string(),
        counts.dead.to_string(),
        counts.cancelled.to_string(),
        note(now, state, workers),
    ]
    .map(Cell::from)
}
