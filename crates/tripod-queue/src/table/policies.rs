//! Changes the policy of a queue, and stores policies and their state in snapshots.

use std::sync::Arc;

use super::Table;
use super::turns::Turns;
use super::usage::KeyUsage;
use super::watch::NoticeState;
use crate::codec::{Decode, DecodeError, Encode};
use crate::effect::Refusal;
use crate::policy::{Policy, Topic};
use crate::task::TaskState;

impl Table {
    /// Replaces the policy of a queue. Parts of the policy that stay switched on keep their state,
    /// so a program can set its policy at each start.
    pub(super) fn set_policy(&mut self, name: &Arc<str>, policy: Policy) -> Result<(), Refusal> {
        let place = self.queue_id(name)?;
        self.check_recipients(&policy)?;
        let now = self.now;
        let queue = &mut self.queues[place as usize];
        let begins_turns = policy.fair && !queue.policy.fair;
        let begins_waits = policy.on_late.is_some() && queue.policy.on_late.is_none();
        let new_turns = || Box::new(Turns::new(KeyUsage::new(now)));
        queue.turns = policy.fair.then(|| queue.turns.take().unwrap_or_else(new_turns));
        let watch = &mut queue.watch;
        watch.deaths = policy.on_dead.as_ref().map(|_| watch.deaths.take().unwrap_or_default());
        watch.waits = policy.on_late.as_ref().map(|_| watch.waits.take().unwrap_or_default());
        for topic in Topic::ALL {
            // A notice that the old recipient never takes must not hold up notices for the new
            // recipient.
            if policy.recipient(topic) != queue.policy.recipient(topic) {
                watch.set_last(topic, None);
            }
        }
        queue.policy = policy;
        if (begins_turns || begins_waits) && queue.unfinished() > 0 {
            for (id, task) in self.tasks.from(0).filter(|(_, task)| task.queue == place) {
                if task.state == TaskState::Queued {
                    queue.insert(now, id, task);
                } else if let Some(turns) =
                    queue.turns.as_mut().filter(|_| begins_turns && task.state.is_leased())
                {
                    turns.resumed(now, task.key().cloned());
                }
            }
        }
        self.find_watched();
        Ok(())
    }

    fn check_recipients(&self, policy: &Policy) -> Result<(), Refusal> {
        policy.recipients().try_for_each(|recipient| self.queue_id(&recipient.queue).map(drop))
    }

    /// The name of another queue that sends its notices to the queue `name`, if there is one.
    pub(super) fn sender_to(&self, name: &str) -> Option<&Arc<str>> {
        let mut others = self.queues.iter().filter(|queue| *queue.name != *name);
        let sender = others.find(|queue| queue.policy.recipients().any(|to| to.queue() == name));
        sender.map(|queue| &queue.name)
    }

    pub(super) fn find_watched(&mut self) {
        let is_watched = |place: &usize| self.queues[*place].policy.recipients().next().is_some();
        self.watched = (0..self.queues.len()).filter(is_watched).collect();
    }

    /// Writes the name, the [`Policy`], the [`NoticeState`] and, if it is fair, the [`KeyUsage`] of
    /// each queue that has a policy. If no queue has a policy, nothing is written, so versions
    /// without policies can read the snapshot.
    pub(super) fn encode_policies(&self, out: &mut Vec<u8>) {
        for queue in self.queues.iter().filter(|queue| queue.policy != Policy::default()) {
            queue.name.encode(out);
            queue.policy.encode(out);
            queue.watch.encode(out);
            queue.turns.iter().for_each(|turns| turns.usage.encode(out));
        }
    }

    /// Reads the policies that `encode_policies` has written. Call it after the queues are
    /// restored, and before the tasks are loaded.
    pub(super) fn restore_policies(&mut self, mut input: &[u8]) -> Result<(), DecodeError> {
        const INVALID: DecodeError = DecodeError::Invalid("policy");
        while !input.is_empty() {
            let (name, (policy, watch)): (_, (Policy, NoticeState)) = Decode::decode(&mut input)?;
            let usage = policy.fair.then(|| KeyUsage::decode(&mut input)).transpose()?;
            let fits = watch.deaths.is_some() == policy.on_dead.is_some()
                && watch.waits.is_some() == policy.on_late.is_some()
                && self.check_recipients(&policy).is_ok();
            let queue = self.queue_mut(&name).ok().filter(|_| fits).ok_or(INVALID)?;
            (queue.policy, queue.watch) = (policy, watch);
            queue.turns = usage.map(|usage| Box::new(Turns::new(usage)));
        }
        self.find_watched();
        Ok(())
    }
}
