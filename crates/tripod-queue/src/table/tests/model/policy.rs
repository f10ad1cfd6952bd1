//! Turns and notices in the naive model. It charges every key at each start and stop, and searches
//! all tasks.

use super::*;

#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    pub(super) charged_at: Timestamp,
    floor_ms: u64,
    used_ms: BTreeMap<Option<Arc<str>>, u64>,
    /// For keys without running tasks: what the others may use before their time is forgotten.
    owed_ms: BTreeMap<Option<Arc<str>>, u64>,
}

impl Ledger {
    fn charge(&mut self, key: &Option<Arc<str>>, ms: u64) {
        *self.used_ms.entry(key.clone()).or_default() += ms;
        self.owed_ms.values_mut().for_each(|owed_ms| *owed_ms = owed_ms.saturating_sub(ms));
    }
}

impl Model {
    pub(super) fn set_policy(&mut self, name: &Arc<str>, policy: Policy) -> Vec<Effect> {
        let mut names = [name].into_iter().chain(policy.recipients().map(|to| &to.queue));
        if let Some(queue) = names.find(|name| self.queue(name).is_none()).cloned() {
            return refused(Refusal::UnknownQueue { queue });
        }
        let charged_at = self.now;
        let queue = self.queue_mut(name).unwrap();
        let old = std::mem::replace(&mut queue.policy, policy.clone());
        if !old.fair {
            queue.ledger = Ledger { charged_at, ..Ledger::default() };
        }
        queue.deaths.retain(|_| old.on_dead.is_some());
        queue.notices.retain(|(topic, ..)| old.recipient(*topic) == policy.recipient(*topic));
        for task in self.tasks.iter_mut().filter(|task| task.info.queue == *name) {
            task.requeued_at.take_if(|_| old.on_late.is_none());
        }
        vec![Effect::Set]
    }

    fn keys(&self, queue: &Arc<str>, fits: fn(TaskState) -> bool) -> Vec<Option<Arc<str>>> {
        let tasks = self.tasks.iter().map(|task| &task.info);
        tasks
            .filter(|info| info.queue == *queue && fits(info.state))
            .map(|info| info.key.clone())
            .collect()
    }

    /// The running tasks and the time of a task's key, if its queue is fair.
    pub(super) fn rank(&self, task: &TaskInfo) -> Option<(usize, u64)> {
        let queue = self.queue(&task.queue).filter(|queue| queue.policy.fair)?;
        let running = self.keys(&task.queue, TaskState::is_leased);
        let used_ms = queue.ledger.used_ms.get(&task.key).copied().unwrap_or(0);
        Some((running.iter().filter(|key| **key == task.key).count(), used_ms))
    }

    fn charge_all(&mut self, queue: &Arc<str>) -> &mut Ledger {
        let now = self.now;
        let running = self.keys(queue, TaskState::is_leased);
        let ledger = &mut self.queue_mut(queue).unwrap().ledger;
        let passed = now.since(std::mem::replace(&mut ledger.charged_at, now));
        running.iter().for_each(|key| ledger.charge(key, passed.as_millis() as u64));
        ledger
    }

    pub(super) fn before_start(&mut self, id: TaskId) {
        let TaskInfo { queue, key, .. } = self.there(id).info.clone();
        let ledger = self.charge_all(&queue);
        ledger.floor_ms = ledger.floor_ms.max(ledger.used_ms.get(&key).copied().unwrap_or(0));
        ledger.used_ms.insert(key.clone(), ledger.floor_ms);
        ledger.owed_ms.remove(&key);
        ledger.charge(&key, 1);
    }

    pub(super) fn refund_time(&mut self, queue: &Arc<str>, key: &Option<Arc<str>>, ms: u64) {
        let used_ms = self.charge_all(queue).used_ms.get_mut(key).unwrap();
        *used_ms = used_ms.saturating_sub(ms);
    }

    pub(super) fn before_stop(&mut self, id: TaskId) {
        self.there(id).requeued_at = None;
        let TaskInfo { queue, key, .. } = self.there(id).info.clone();
        let running = self.keys(&queue, TaskState::is_leased);
        let mut waiting =
            BTreeSet::from_iter(self.keys(&queue, |state| state == TaskState::Queued));
        waiting.remove(&key);
        let rivals = (waiting.len() + running.len() - 1) as u64;
        let Ledger { floor_ms, used_ms, owed_ms, .. } = self.charge_all(&queue);
        used_ms.retain(|key, _| rivals > 0 && owed_ms.get(key) != Some(&0));
        if rivals > 0 && running.iter().filter(|other| **other == key).count() == 1 {
            owed_ms.insert(key.clone(), 2 * rivals * used_ms[&key].saturating_sub(*floor_ms));
        }
    }

    pub(super) fn notify(
        &mut self,
        name: &Arc<str>,
        topic: Topic,
        count: u64,
        payload: &[u8],
    ) -> Vec<Effect> {
        let Some(to) = self.queue(name).and_then(|queue| queue.policy.recipient(topic)) else {
            return Vec::new();
        };
        let notice =
            NewTask::new(to.queue(), payload).kind(topic.kind()).priority(Priority::Emergency);
        let effects = self.add(&[notice.label("tripod.notice", Arc::clone(name))]);
        let sent = (topic, self.now, TaskId::new(self.last_id));
        let queue = self.queue_mut(name).unwrap();
        queue.notices.push(sent);
        if topic == Topic::Dead {
            queue.deaths.drain(..queue.deaths.len().min(count as usize));
        }
        effects
    }

    /// The notices that would be due `at` this time, each as its queue, topic and tasks.
    pub(in crate::table::tests) fn notices(
        &self,
        at: Timestamp,
    ) -> Vec<(Arc<str>, Topic, Vec<TaskId>)> {
        let mut notices = Vec::new();
        for queue in &self.queues {
            for (topic, tasks) in
                [(Topic::Dead, queue.deaths.clone()), (Topic::Late, self.late(at, queue))]
            {
                let last = queue.notices.iter().rfind(|(other, ..)| *other == topic);
                let must_wait = last.is_some_and(|(_, sent_at, id)| {
                    let mut all = self.tasks.iter().map(|task| &task.info);
                    at < sent_at.plus_ms(60_000)
                        || all.any(|info| {
                            (info.id, info.state, info.attempts) == (*id, TaskState::Queued, 0)
                        })
                });
                if queue.policy.recipient(topic).is_some() && !tasks.is_empty() && !must_wait {
                    notices.push((Arc::clone(&queue.name), topic, tasks));
                }
            }
        }
        notices
    }

    fn late(&self, at: Timestamp, queue: &QueueEntry) -> Vec<TaskId> {
        let late = self.tasks.iter().filter_map(|Entry { info, requeued_at, .. }| {
            let since = requeued_at.unwrap_or(info.run_at.max(info.added_at));
            let waits =
                info.queue == queue.name && info.state == TaskState::Queued && !queue.paused;
            let is_late = since.plus_ms(queue.policy.late_after_ms) <= at;
            (waits && is_late && !info.kind.starts_with("on_")).then_some((since, info.id))
        });
        BTreeSet::from_iter(late).into_iter().map(|(_, id)| id).collect()
    }
}
