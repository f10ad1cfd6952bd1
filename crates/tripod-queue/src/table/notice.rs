//! Adds notices: tasks that report dead and late tasks.
//!
//! A death is counted by the entry that causes it, and stays counted until the entry that adds its
//! notice. The second entry contains the notice's payload, so a new version can word notices
//! differently, or send them at other times, without a new level of the rules (see
//! `Action::level`).

use std::sync::Arc;

use serde_json::{Value, json};
use tripod_scheduler::Priority;

use super::Table;
use super::queue::Queue;
use super::summary::{ErrorCount, Summarizer};
use super::watch::{NAMED_MAX, NOTICE_LABEL};
use super::why::{COUNTED_MAX, Count, Seconds};
use crate::command::Action;
use crate::effect::Effect;
use crate::policy::Topic;
use crate::task::{NewTask, TaskId, TaskState, whole_ms};
use crate::time::Timestamp;

/// The minimum time between two notices of one queue and topic.
const PAUSE_MS: u64 = 60_000;

/// The maximum number of errors that a notice lists.
const ERRORS_MAX: usize = 5;

impl Table {
    /// When the next notice is due.
    pub(crate) fn next_notice(&self) -> Option<Timestamp> {
        self.coming_notices().map(|(at, ..)| at).min()
    }

    /// The notices that are due at `now`.
    pub(crate) fn notices(&self, now: Timestamp) -> impl Iterator<Item = Action> {
        let due = self.coming_notices().filter(move |(at, ..)| *at <= now);
        due.filter_map(move |(_, queue, topic)| self.compose(now, queue, topic))
    }

    /// Adds a notice about `count` tasks. The recipient's limits do not apply, since only one
    /// notice per queue and topic waits at a time.
    pub(super) fn notify(
        &mut self,
        name: Arc<str>,
        topic: Topic,
        count: u64,
        payload: &[u8],
    ) -> Option<Effect> {
        let place = *self.names.get(&name)? as usize;
        let recipient = &self.queues[place].policy.recipient(topic)?.queue;
        let mut notice = NewTask::new(Arc::clone(recipient), payload).kind(topic.kind());
        self.fill_options(&mut notice);
        if notice.priority == Priority::default() {
            notice.priority = Priority::Emergency;
        }
        let due = notice.due(self.now);
        let id = self.add_new(self.names[recipient], notice.label(NOTICE_LABEL, name), due, &[]);
        let watch = &mut self.queues[place].watch;
        watch.set_last(topic, Some((self.now, id)));
        if let Some(deaths) = watch.deaths.as_mut().filter(|_| topic == Topic::Dead) {
            deaths.remove(count);
        }
        Some(Effect::Added(id))
    }

    fn coming_notices(&self) -> impl Iterator<Item = (Timestamp, &Queue, Topic)> {
        let queues = self.watched.iter().map(|place| &self.queues[*place]);
        let topics = queues.flat_map(|queue| Topic::ALL.map(|topic| (queue, topic)));
        topics.filter_map(|(queue, topic)| Some((self.notice_at(queue, topic)?, queue, topic)))
    }

    fn notice_at(&self, queue: &Queue, topic: Topic) -> Option<Timestamp> {
        let watch = &queue.watch;
        let at = match topic {
            Topic::Dead => (watch.deaths.as_ref()?.count > 0).then_some(self.now)?,
            Topic::Late if queue.paused => return None,
            Topic::Late => {
                watch.waits.as_ref()?.line.first()?.0.plus_ms(queue.policy.late_after_ms)
            }
        };
        let Some((last_at, last)) = watch.last(topic) else { return Some(at) };
        let is_unread = self.tasks.get(last).is_some_and(|task| {
            task.state == TaskState::Queued && task.attempts == 0 && task.family().is_none()
        });
        (!is_unread).then(|| at.max(last_at.plus_ms(PAUSE_MS)))
    }

    fn compose(&self, now: Timestamp, queue: &Queue, topic: Topic) -> Option<Action> {
        let (count, tasks, what) = match topic {
            Topic::Dead => {
                let deaths = queue.watch.deaths.as_ref()?;
                (deaths.count, deaths.first.clone(), "died".to_owned())
            }
            Topic::Late => {
                let line = &queue.watch.waits.as_ref()?.line;
                let late =
                    line.iter().take_while(|(at, _)| at.plus_ms(queue.policy.late_after_ms) <= now);
                let tasks = late.clone().take(NAMED_MAX).map(|(_, id)| *id).collect();
                let longest = Seconds(whole_ms(now.since(line.first()?.0)));
                (
                    late.take(COUNTED_MAX).count() as u64,
                    tasks,
                    format!("waited for up to {longest}"),
                )
            }
        };
        let errors = self.errors_of(&tasks);
        let cause = errors.first().filter(|_| topic == Topic::Dead);
        let cause = cause.map(|first| format!(": {}", first.error)).unwrap_or_default();
        let mut payload = Value::Object(queue.policy.recipient(topic)?.fields());
        payload["queue"] = json!(*queue.name);
        payload["count"] = json!(count);
        payload["tasks"] = tasks.iter().map(|id| id.get()).collect();
        payload["errors"] =
            errors.iter().map(|one| json!({ "error": *one.error, "count": one.tasks })).collect();
        payload["text"] =
            json!(format!("{} of queue {:?} {what}{cause}", Count(count, "task"), queue.name));
        let payload = payload.to_string().into_bytes().into();
        Some(Action::Notify { queue: Arc::clone(&queue.name), topic, count, payload })
    }

    /// The most frequent errors among `tasks`, skipping tasks that are no longer kept.
    fn errors_of(&self, tasks: &[TaskId]) -> Vec<ErrorCount> {
        let mut summary = Summarizer::default();
        for id in tasks {
            if let Some(error) = self.tasks.get(*id).and_then(|task| task.error()) {
                summary.add_error(error, *id, self.now);
            }
        }
        summary.finish(ERRORS_MAX).errors
    }
}
