//! The options that select tasks.

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use tripod_api::{Filter, TaskQuery, TaskState, Time};

use super::time::parse_time_or_age;

/// Filter options; a task must match all of them.
#[derive(Debug, Args)]
pub(crate) struct TaskFilterArgs {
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
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,

    /// Only tasks added since this time, such as 2026-12-17T09:30:00Z, or 2h for two hours ago
    #[arg(long, value_name = "TIME", value_parser = parse_time_or_age)]
    since: Option<Time>,

    /// Only tasks with this text in their kind, keys, labels, command, payload, result or errors
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,

    /// Only tasks that have last failed with this error, apart from numbers and IDs;
    /// `tripod ls --count` lists them
    #[arg(long, value_name = "ERROR", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
}

impl TaskFilterArgs {
    pub(crate) fn to_search(&self) -> TaskQuery {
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
pub(crate) fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("write NAME=VALUE")
}
