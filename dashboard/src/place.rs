//! The place that the page shows, as given by the part of the address after `#`.
//!
//! Filters, queries and time ranges are part of the address, so that a user can share a link to
//! exactly this view.

use tripod_api::{Filter, TaskQuery, TaskState};

/// A page of the dashboard, with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The overview, with the number of minutes that its curves show.
    Overview(u32),
    Tasks(TaskQuery),
    /// A link to tasks whose filter or ID cannot be parsed. It must not fall back to the list of
    /// all tasks, because the buttons there would change all tasks.
    Unreadable {
        address: String,
        problem: String,
    },
    Task(u64),
    /// The statistics of the kinds whose names contain the search text.
    Kinds(PageParameters),
    Queues,
    Queue(String),
    Workers,
    Schedules,
    Metrics(PageParameters),
}

/// The parameters of the pages for metrics and kinds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageParameters {
    /// A query in PromQL, or an empty string.
    pub(crate) query: String,
    /// How much of the past to show.
    pub(crate) minutes: u32,
    /// Only metrics or kinds that contain this text are listed.
    pub(crate) search: String,
    /// The column by which kinds are sorted, or an empty string for their usual order.
    pub(crate) sort: String,
}

/// The default of [`PageParameters::minutes`].
pub(crate) const MINUTES: u32 = 15;

impl Default for Place {
    fn default() -> Self {
        Self::Overview(MINUTES)
    }
}

impl Default for PageParameters {
    fn default() -> Self {
        Self { query: String::new(), minutes: MINUTES, search: String::new(), sort: String::new() }
    }
}

impl Place {
    /// Parses an address. An unknown address leads to the overview, since a saved link may name a
    /// page that no longer exists.
    pub(crate) fn parse(address: &str) -> Self {
        let address = address.trim_start_matches('#').trim_start_matches('/');
        let (path, query) = address.split_once('?').unwrap_or((address, ""));
        let unreadable = |problem| Self::Unreadable { address: format!("#/{address}"), problem };
        match path.split_once('/').unwrap_or((path, "")) {
            ("tasks", "") => TaskQuery::from_query(query)
                .map_or_else(|error| unreadable(error.to_string()), Self::Tasks),
            ("tasks", id) => id
                .parse()
                .map_or_else(|_| unreadable(format!("`{id}` is no ID of a task")), Self::Task),
            ("queues", "") => Self::Queues,
            ("queues", name) => Self::Queue(name.to_owned()),
            ("workers", _) => Self::Workers,
            ("schedules", _) => Self::Schedules,
            ("metrics", _) => Self::Metrics(PageParameters::parse(query)),
            ("kinds", _) => Self::Kinds(PageParameters::parse(query)),
            _ => Self::Overview(PageParameters::parse(query).minutes),
        }
    }

    pub(crate) fn address(&self) -> String {
        let with = |path: &str, query: String| match query.is_empty() {
            true => path.to_owned(),
            false => format!("{path}?{query}"),
        };
        match self {
            Self::Overview(minutes) => with("#/", PageParameters::over(*minutes).to_query()),
            Self::Kinds(parameters) => with("#/kinds", parameters.to_query()),
            Self::Tasks(filter) => with("#/tasks", filter.to_query()),
            Self::Unreadable { address, .. } => address.clone(),
            Self::Task(id) => format!("#/tasks/{id}"),
            Self::Queues => "#/queues".to_owned(),
            Self::Queue(name) => format!("#/queues/{name}"),
            Self::Workers => "#/workers".to_owned(),
            Self::Schedules => "#/schedules".to_owned(),
            Self::Metrics(parameters) => with("#/metrics", parameters.to_query()),
        }
    }

    /// The title of the page.
    pub(crate) fn title(&self) -> String {
        match self {
            Self::Overview(_) => "Overview".to_owned(),
            Self::Kinds(_) => "Kinds".to_owned(),
            Self::Tasks(_) | Self::Unreadable { .. } => "Tasks".to_owned(),
            Self::Task(id) => format!("Task {id}"),
            Self::Queues => "Queues".to_owned(),
            Self::Queue(name) => format!("Queue {name}"),
            Self::Workers => "Workers".to_owned(),
            Self::Schedules => "Schedules".to_owned(),
            Self::Metrics(_) => "Metrics".to_owned(),
        }
    }

    /// How many minutes of the past the curves of this page show.
    pub(crate) fn minutes(&self) -> u32 {
        match self {
            Self::Overview(minutes) => *minutes,
            Self::Kinds(parameters) | Self::Metrics(parameters) => parameters.minutes,
            _ => MINUTES,
        }
    }

    /// Whether both places list tasks with the same filter. The number of rows may differ.
    pub(crate) fn has_same_tasks(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tasks(one), Self::Tasks(other)) => all_of(one) == all_of(other),
            _ => false,
        }
    }

    /// Whether the user asks the same in both places, so that Back need not stop at both. The time
    /// range, the number of rows and the filter for names may differ.
    pub(crate) fn has_same_question(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tasks(_), _) => self.has_same_tasks(other),
            (Self::Metrics(one), Self::Metrics(other)) => one.query == other.query,
            _ => self.is_like(other),
        }
    }

    /// Whether both are the same page, perhaps with another filter.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

/// Removes the limit and the cursor from a query, so that it selects all matching tasks instead of
/// one page.
pub(crate) fn all_of(search: &TaskQuery) -> TaskQuery {
    let mut all = search.clone();
    (all.filter.limit, all.filter.cursor) = (None, None);
    all
}

/// A query for the tasks of a queue in these states. If `states` is empty, every state matches.
pub(crate) fn in_queue(queue: &str, states: &[TaskState]) -> TaskQuery {
    Filter { queue: Some(queue.to_owned()), states: states.to_vec(), ..Filter::default() }.into()
}

impl PageParameters {
    pub(crate) fn over(minutes: u32) -> Self {
        Self { minutes, ..Self::default() }
    }

    fn parse(query: &str) -> Self {
        let mut parameters = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "query" => parameters.query = value.into_owned(),
                "search" => parameters.search = value.into_owned(),
                "sort" => parameters.sort = value.into_owned(),
                "minutes" => parameters.minutes = value.parse().unwrap_or(MINUTES).clamp(1, 1_440),
                _ => {}
            }
        }
        parameters
    }

    fn to_query(&self) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        if !self.query.is_empty() {
            query.append_pair("query", &self.query);
        }
        if self.minutes != MINUTES {
            query.append_pair("minutes", &self.minutes.to_string());
        }
        if !self.search.is_empty() {
            query.append_pair("search", &self.search);
        }
        if !self.sort.is_empty() {
            query.append_pair("sort", &self.sort);
        }
        query.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_leads_back_to_its_page() {
        let filter = Filter {
            states: vec![TaskState::Dead],
            kind: Some("a b&c".to_owned()),
            ..Filter::default()
        };
        let mut search = TaskQuery::from(filter);
        (search.text, search.error) = ("100 %".to_owned(), Some("order … lost".to_owned()));
        let query = "sum(rate(x_total[1m])) by (queue)".to_owned();
        for place in [
            Place::Overview(360),
            Place::Kinds(PageParameters { search: "a&b".to_owned(), ..PageParameters::over(60) }),
            Place::Tasks(TaskQuery::default()),
            Place::Tasks(search),
            Place::Queue("mail".to_owned()),
            Place::Task(17),
            Place::Queues,
            Place::Workers,
            Place::Schedules,
            Place::Kinds(PageParameters { sort: "failed".to_owned(), ..PageParameters::over(60) }),
            Place::Metrics(PageParameters { query, ..PageParameters::over(60) }),
        ] {
            assert_eq!(Place::parse(&place.address()), place, "{}", place.address());
        }
    }

    #[test]
    fn an_address_that_leads_nowhere_shows_the_next_best() {
        for (address, place) in [
            ("", Place::default()),
            ("#/gone", Place::default()),
            (
                "#/metrics?minutes=0&x=1",
                Place::Metrics(PageParameters { minutes: 1, ..PageParameters::default() }),
            ),
        ] {
            assert_eq!(Place::parse(address), place);
        }
    }
}
