//! `tripod ls`, and the filter options that several verbs share.

use std::io::{self, Write};

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use tripod_api::{Filter, Summary, Task, TaskQuery, TaskState, Time};
use tripod_text::printable::one_line;

use super::address::ServerArgs;
use super::server::Server;
use super::table::{self, Cell, Table, between};
use super::{Done, EXIT_CODES, print, write_json};
use crate::serve::worker::WAITS;
use crate::time::parse_time_or_age;

/// The maximum number of tasks in a response.
const PAGE: u32 = 1_000;

/// List tasks, newest first.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    filter: TaskFilterArgs,

    /// Maximum number of tasks to list [default: all]
    #[arg(short = 'n', long = "limit", value_name = "N")]
    limit: Option<usize>,

    /// Count the tasks instead: by state, by what they wait for, and by error
    #[arg(long, conflicts_with = "limit")]
    count: bool,

    /// Print a JSON object for each task instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

/// Filter options; a task must match all of them.
#[derive(Debug, Args)]
pub(super) struct TaskFilterArgs {
    /// Only tasks in this queue
    #[arg(long, value_name = "QUEUE")]
    queue: Option<String>,

    /// Only tasks in this state; comma-separated for several
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',', value_parser = states())]
    states: Vec<TaskState>,

    /// Only tasks of this kind; for commands, the name of the program by default
    #[arg(long, value_name = "KIND")]
    kind: Option<String>,

    /// Only tasks with this label; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,

    /// Only tasks added since this time, such as 2026-12-17T09:30:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    since: Option<Time>,

    /// Only tasks with this text in their kind, keys, labels, command, payload, result or errors
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,

    /// Only tasks that have last failed with this error, apart from numbers and IDs; `tripod ls --count` lists them
    #[arg(long, value_name = "ERROR", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
}

impl TaskFilterArgs {
    /// Whether no filter is given, so that all tasks match.
    pub(super) fn is_all(&self) -> bool {
        self.to_search() == TaskQuery::default()
    }

    pub(super) fn to_search(&self) -> TaskQuery {
        let filter = Filter {
            queue: self.queue.clone(),
            states: self.states.clone(),
            kind: self.kind.clone(),
            labels: self.labels.iter().cloned().collect(),
            added_from: self.since,
            ..Filter::default()
        };
        let mut search = TaskQuery::from(filter);
        (search.text, search.error) = (self.search.clone().unwrap_or_default(), self.error.clone());
        search
    }
}

fn states() -> impl TypedValueParser<Value = TaskState> {
    let parser = PossibleValuesParser::new(TaskState::ALL.map(TaskState::as_str));
    parser.map(|name| TaskState::from_name(&name).expect("clap accepts only these names"))
}

/// Parses `NAME=VALUE`.
pub(super) fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("write NAME=VALUE".to_owned())
}

/// Runs `tripod ls`.
pub(super) async fn tasks(args: &LsArgs) -> Done {
    let server = Server::find(&args.server)?;
    let search = args.filter.to_search();
    if args.count {
        let summary = server.get(&format!("/v1/tasks/summary?{}", search.to_query())).await?;
        print(
            |out| if args.json { write_json(out, &summary) } else { write_summary(out, &summary) },
        )?;
        return Ok(true);
    }
    let mut pages = Pages::new(&server, search, args.limit);
    let mut table = None;
    while let Some(tasks) = pages.next().await? {
        print(|out| {
            if args.json {
                return tasks.iter().try_for_each(|task| write_json(out, task));
            }
            let now = table::now();
            let rows: Vec<_> = tasks.iter().map(|task| row(now, task)).collect();
            if table.is_none() && !rows.is_empty() {
                table = Some(Table::begin(
                    out,
                    ["TASK", "STATE", "QUEUE", "KIND", "AGE", "NOTE"],
                    &rows,
                )?);
            }
            let Some(table) = &table else { return Ok(()) };
            rows.iter().try_for_each(|row| table.write_row(out, row))
        })?;
    }
    Ok(true)
}

/// Reads all tasks that match a filter, page by page.
#[derive(Debug)]
pub(super) struct Pages<'a> {
    server: &'a Server,
    search: TaskQuery,
    /// How many more tasks to return.
    left: usize,
    is_over: bool,
}

impl<'a> Pages<'a> {
    pub(super) fn new(server: &'a Server, search: TaskQuery, limit: Option<usize>) -> Self {
        Self { server, search, left: limit.unwrap_or(usize::MAX), is_over: false }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<Task>>, super::ClientError> {
        if self.is_over || self.left == 0 {
            return Ok(None);
        }
        self.search.filter.limit =
            Some(u32::try_from(self.left).map_or(PAGE, |left| left.min(PAGE)));
        let page = self.server.tasks(&self.search).await?;
        self.left = self.left.saturating_sub(page.tasks.len());
        self.is_over = page.next.is_none();
        self.search.filter.cursor = page.next;
        Ok(Some(page.tasks))
    }
}

fn row(now: Time, task: &Task) -> [Cell; 6] {
    [
        task.id.to_string().into(),
        table::state(if is_waiting(task) { TaskState::Queued } else { task.state }),
        (&task.queue).into(),
        (&task.kind).into(),
        between(task.added_at, now).to_string().into(),
        note(now, task).into(),
    ]
}

/// Whether it is a command that the server has leased ahead and not yet started.
pub(super) fn is_waiting(task: &Task) -> bool {
    let progress = task.lease.as_ref().and_then(|lease| lease.progress.as_ref());
    progress.is_some_and(|progress| progress.get().trim_matches('"') == WAITS)
}

/// The most important detail of a task in its state.
pub(super) fn note(now: Time, task: &Task) -> String {
    let error = task.end.as_ref().and_then(|end| end.error.as_deref());
    match (task.state, &task.lease, error) {
        _ if is_waiting(task) => WAITS.to_owned(),
        (TaskState::Running | TaskState::Stopping, Some(lease), _) => {
            format!("{} for {}", lease.worker, between(lease.started_at, now))
        }
        (TaskState::Queued, ..) if task.run_at > now => {
            let when = format!("in {}", between(now, task.run_at));
            error.map_or(when.clone(), |error| format!("{when}, after: {error}"))
        }
        (_, _, Some(error)) => error.to_owned(),
        _ => task.labels.iter().map(|(name, value)| format!("{name}={value} ")).collect(),
    }
}

fn write_summary(out: &mut dyn Write, summary: &Summary) -> io::Result<()> {
    for state in TaskState::ALL {
        writeln!(out, "{:>9} {}", summary.counts.of(state), state.as_str())?;
    }
    for count in &summary.reasons {
        writeln!(out, "{:>9} waiting for {}", count.tasks, count.reason.awaited())?;
    }
    for count in &summary.errors {
        writeln!(out, "{:>9} failed with: {}", count.tasks, one_line(&count.error))?;
    }
    Ok(())
}
