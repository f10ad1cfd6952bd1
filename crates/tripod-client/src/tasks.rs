//! The requests for tasks and queues that several verbs send.

use std::time::{Duration, Instant};

use tripod_api::{
    BulkAction, Queue, Rescheduling, Selection, Task, TaskAnswers, TaskPage, TaskQuery,
};

use crate::{Client, ClientError, path_segment};

/// The maximum number of tasks in a response.
const PAGE_TASKS_MAX: usize = 1_000;

/// How long a request is repeated while the server is unreachable, for example during a restart.
/// After that, the request fails.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// How long to wait before repeating a request to an unreachable server.
const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Client {
    /// Returns all details of a task.
    pub async fn task(&self, id: u64) -> Result<Task, ClientError> {
        self.get(&format!("/v1/tasks/{id}")).await
    }

    /// Returns a page of the tasks that match.
    pub async fn tasks(&self, search: &TaskQuery) -> Result<TaskPage, ClientError> {
        self.get(&format!("/v1/tasks?{}", search.to_query())).await
    }

    /// Waits until a task has ended, even across a server restart.
    pub async fn wait(&self, id: u64) -> Result<Task, ClientError> {
        // With several members, use a short wait, so that a new request soon reveals a member that
        // has lost contact with the others.
        let timeout_ms = if self.has_failover() { 5_000 } else { 60_000 };
        let path = format!("/v1/tasks/{id}/wait?timeout_ms={timeout_ms}");
        loop {
            let task = retry_during_outage(|| self.get::<Task>(&path)).await?;
            if task.state.is_final() {
                return Ok(task);
            }
        }
    }

    /// Applies an action to each task in `ids` that still matches `search`. The response has a
    /// result for each such task.
    pub async fn apply(
        &self,
        action: BulkAction,
        ids: &[u64],
        search: &TaskQuery,
    ) -> Result<TaskAnswers, ClientError> {
        let path = format!("/v1/tasks/{}?{}", action.name(), search.to_query());
        let tasks = Some(ids.to_vec());
        match action {
            BulkAction::Reschedule(run_at) => {
                self.post(&path, &Rescheduling { tasks, filter: None, run_at }).await
            }
            _ => self.post(&path, &Selection { tasks, filter: None }).await,
        }
    }

    /// Changes the state of a queue; `action` is `pause`, `resume`, `close` or `open`.
    pub async fn switch_queue(&self, queue: &str, action: &str) -> Result<Queue, ClientError> {
        self.post(&format!("/v1/queues/{}/{action}", path_segment(queue)), &()).await
    }
}

/// Repeats a request for up to a minute while its error is an outage ([`ClientError::is_outage`]).
/// The request must be safe to repeat, since a failed attempt may have had an effect.
pub async fn retry_during_outage<T, F: Future<Output = Result<T, ClientError>>>(
    send: impl Fn() -> F,
) -> Result<T, ClientError> {
    let mut outage_start = None;
    loop {
        match send().await {
            Err(error) if error.is_outage() => {
                if outage_start.get_or_insert_with(Instant::now).elapsed() > OUTAGE_MAX {
                    return Err(error);
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            answer => return answer,
        }
    }
}

/// Reads all tasks that match a filter, page by page.
#[derive(Debug)]
pub struct TaskPages<'a> {
    client: &'a Client,
    search: TaskQuery,
    /// How many more tasks to return.
    remaining: usize,
    is_exhausted: bool,
}

impl<'a> TaskPages<'a> {
    pub fn new(client: &'a Client, search: TaskQuery, limit: Option<usize>) -> Self {
        Self { client, search, remaining: limit.unwrap_or(usize::MAX), is_exhausted: false }
    }

    pub async fn next(&mut self) -> Result<Option<Vec<Task>>, ClientError> {
        if self.is_exhausted || self.remaining == 0 {
            return Ok(None);
        }
        self.search.filter.limit = Some(self.remaining.min(PAGE_TASKS_MAX) as u32);
        let page = self.client.tasks(&self.search).await?;
        self.remaining = self.remaining.saturating_sub(page.tasks.len());
        self.is_exhausted = page.next.is_none();
        self.search.filter.cursor = page.next;
        Ok(Some(page.tasks))
    }
}
