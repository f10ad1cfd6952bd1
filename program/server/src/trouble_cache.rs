//! Caches the result of the search for troubles, such as hung tasks or a growing backlog, and
//! shares it among all requests, since the search checks every task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};
use tripod::queue::{DurableQueue, Trouble};

/// A result is reused for this time multiplied by the number of stored tasks. That is over a
/// hundred times as long as the search takes.
const AGE_PER_TASK: Duration = Duration::from_micros(10);
const AGE_MAX: Duration = Duration::from_secs(30);

/// The result of the last search.
#[derive(Debug, Default)]
pub(crate) struct Troubles(Arc<Mutex<Option<LastSearch>>>);

#[derive(Debug)]
struct LastSearch {
    asked_at: Instant,
    troubles: Vec<Trouble>,
}

impl Troubles {
    /// Returns the last result, or searches again if that is too old.
    pub(crate) async fn get(
        &self,
        now: Instant,
        queue: &DurableQueue,
    ) -> Result<Vec<Trouble>, JoinError> {
        let mut last = Arc::clone(&self.0).lock_owned().await;
        let tasks = queue.look(|table| table.len()).try_into().unwrap_or(u32::MAX);
        let age_max = (AGE_PER_TASK * tasks).min(AGE_MAX);
        if let Some(found) = last.as_ref().filter(|found| now < found.asked_at + age_max) {
            return Ok(found.troubles.clone());
        }
        let queue = queue.clone();
        // The thread holds the lock, so that its result is kept even if this caller leaves.
        spawn_blocking(move || {
            last.insert(LastSearch { asked_at: now, troubles: queue.troubles() }).troubles.clone()
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use tripod::queue::{NewTask, QueueSettings};

    use super::*;

    #[tokio::test]
    async fn a_result_is_used_for_a_time_that_grows_with_the_tasks() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DurableQueue::open(directory.path()).unwrap();
        let settings = QueueSettings { tasks_max: 3, ..QueueSettings::default() };
        queue.configure("default", settings).await.unwrap();
        let troubles = Troubles::default();
        let start = Instant::now();
        let after =
            async |us| troubles.get(start + Duration::from_micros(us), &queue).await.unwrap();
        assert_eq!(after(0).await, []);
        for _ in 0..3 {
            queue.enqueue(NewTask::new("default", "")).await.unwrap();
        }
        assert_eq!(after(29).await, []);
        assert_eq!(after(30).await, [Trouble::QueueFull { queue: "default".into(), tasks_max: 3 }]);
    }
}
