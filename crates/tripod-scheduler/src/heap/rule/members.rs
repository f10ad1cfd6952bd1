//! The bookkeeping of the gate: which tasks wait, how much each task holds, and the totals of these
//! amounts.

use std::cmp::Reverse;

use tripod_memory::heap::STEP_BYTES;

use super::{
    Candidate, Gate, GatedTask, HeapSituation, HeldMemory, Holder, LineId, RunPermission,
    Seniority, Waiter,
};

impl<T: GatedTask> Gate<T> {
    pub(super) fn enqueue(
        &mut self,
        key: Seniority,
        task: &T,
        given_bytes: Option<u64>,
        at: &HeapSituation<'_>,
    ) {
        let claim = task.claim();
        let line = (task.class(), claim.size_bytes.checked_ilog2(), claim.is_outlier);
        let held_bytes = self.holders.get(&key).map_or(0, |holder| holder.hold.own_bytes);
        if given_bytes.is_none() {
            self.paused.insert(key);
            let place = (key.0, Reverse(held_bytes), key.1);
            self.lines.entry(line).or_default().paused_by_hold.insert(place);
        }
        let given_bytes = given_bytes.unwrap_or(0);
        self.last_arrival = self.last_arrival.max(key.1);
        self.changed_ns = at.now_ns;
        let waiter = Waiter {
            task: task.clone(),
            line,
            since_ns: at.now_ns,
            given_bytes,
            held_bytes,
            last_arrival: self.last_arrival,
            had_room: false,
        };
        self.waiters.insert(key, waiter);
        self.lines.entry(line).or_default().keys.insert(key);
        self.classes.entry(line.0).or_default().members += 1;
        self.given_bytes += given_bytes;
    }

    fn dequeue(&mut self, key: Seniority) -> Option<T> {
        let waiter = self.waiters.remove(&key)?;
        self.paused.remove(&key);
        self.given_bytes -= waiter.given_bytes;
        if let Some(line) = self.lines.get_mut(&waiter.line) {
            line.paused_by_hold.remove(&(key.0, Reverse(waiter.held_bytes), key.1));
            line.keys.remove(&key);
            if line.keys.is_empty() {
                self.lines.remove(&waiter.line);
            }
        }
        self.leave_class(waiter.line.0);
        Some(waiter.task)
    }

    pub(super) fn grant(
        &mut self,
        it: Candidate,
        is_exempt: bool,
        at: &HeapSituation<'_>,
    ) -> RunPermission<T> {
        self.note_lead(&it, at);
        self.note_safe_limit(&it, is_exempt, at);
        let Waiter { task, line, .. } = &self.waiters[&it.key];
        let task = task.clone();
        self.lines.entry(*line).and_modify(|line| line.low_bytes = None);
        self.changed_ns = at.now_ns;
        if !self.paused.contains(&it.key) {
            self.note_move(it.key.1, at.now_ns);
        }

        let is_beyond = (is_exempt || self.discount_bytes(&it, at) > 0)
            && self.heap_bytes(at) + it.lacking_bytes > at.load.limit_bytes;
        self.join(it.key, &task);
        self.dequeue(it.key);
        RunPermission { task, claim: it.claim, is_exempt, is_beyond }
    }

    pub(super) fn join(&mut self, key: Seniority, task: &T) -> &mut Holder<T> {
        self.last_arrival = self.last_arrival.max(key.1);
        self.holders.entry(key).or_insert_with(|| {
            self.classes.entry(task.class()).or_default().members += 1;
            Holder {
                task: task.clone(),
                hold: HeldMemory::default(),
                was_exempt: false,
                borrowed_ns: 0,
                expired_waits: 0,
                has_stood_still: false,
            }
        })
    }

    /// Records how much memory a started task holds now.
    pub(crate) fn update(&mut self, key: Seniority, task: &T, hold: HeldMemory) {
        let holder = self.join(key, task);
        let before = std::mem::replace(&mut holder.hold, hold);
        let with_client = |hold: HeldMemory| if hold.is_with_client { hold.bytes() } else { 0 };
        let class = self.classes.entry(task.class()).or_default();
        // A leader that has freed most of its memory has finished, even if it lives on.
        class.lead.take_if(|lead| lead.key == key && hold.bytes() < before.bytes() / 4);
        class.held_bytes = class.held_bytes - before.bytes() + hold.bytes();
        class.with_clients_bytes =
            class.with_clients_bytes - with_client(before) + with_client(hold);
        class.bodies_bytes = class.bodies_bytes - before.body_bytes + hold.body_bytes;
        if let (0, Some(began_ns)) = (class.trials, hold.trial_ns) {
            class.first_trial_ns = began_ns;
        }
        class.trials = class.trials - u64::from(before.trial_ns.is_some())
            + u64::from(hold.trial_ns.is_some());
        self.outside_bytes = self.outside_bytes - before.outside_bytes + hold.outside_bytes;
        self.own_bytes = self.own_bytes - before.own_bytes + hold.own_bytes;
        self.native_bytes = self.native_bytes - before.native_bytes + hold.native_bytes;
        self.coming_native_bytes =
            self.coming_native_bytes - before.coming_native_bytes + hold.coming_native_bytes;
        self.exempt_task.take_if(|exempt_task| *exempt_task == key && hold.is_with_client);
    }

    /// Notes in each line whether the heap has fallen to a new low.
    pub(super) fn note_low(&mut self, heap_bytes: u64, now_ns: u64) {
        let mut waited_ns = 0;
        for line in self.lines.values_mut() {
            match line.low_bytes {
                Some(low_bytes) if heap_bytes + STEP_BYTES > low_bytes => continue,
                Some(_) => waited_ns = waited_ns.max(now_ns.saturating_sub(line.fallen_ns)),
                None => {}
            }
            (line.low_bytes, line.fallen_ns) = (Some(heap_bytes), now_ns);
        }
        self.consumer.note_success(waited_ns);
    }

    /// Called when a task ends. Returns whether a wait for a task of its class has been in vain
    /// since the last such call, and whether a wait for this task has.
    pub(crate) fn take_standstill(&mut self, key: Seniority, task: &T) -> (bool, bool) {
        let class = self.classes.get_mut(&task.class());
        let of_class = class.is_some_and(|class| std::mem::take(&mut class.has_stood_still));
        (of_class, self.holders.get(&key).is_some_and(|holder| holder.has_stood_still))
    }

    /// Called when a task has done its work. This counts as progress for the lines that wait behind
    /// the task, and so restarts their stall timers.
    pub(crate) fn note_done(&mut self, key: Seniority, now_ns: u64) {
        if !self.waiters.contains_key(&key) {
            self.note_move(key.1, now_ns);
        }
    }

    /// Forgets a task that has ended, or holds nothing any more.
    pub(crate) fn remove(&mut self, key: Seniority, task: &T) {
        self.dequeue(key);
        self.update(key, task, HeldMemory::default());
        self.holders.remove(&key);
        self.exempt_task.take_if(|exempt_task| *exempt_task == key);
        self.classes.entry(task.class()).or_default().lead.take_if(|lead| lead.key == key);
        self.leave_class(task.class());
    }

    fn leave_class(&mut self, class: usize) {
        let sums = self.classes.entry(class).or_default();
        sums.members -= 1;
        if sums.members == 0 {
            self.classes.remove(&class);
        }
    }

    /// Restarts the stall timer of each line whose first task arrived with the number `arrival` or
    /// later.
    pub(super) fn note_move(&mut self, arrival: u64, now_ns: u64) {
        let behind = self
            .lines
            .values_mut()
            .filter(|line| line.keys.first().is_some_and(|first| arrival <= first.1));
        behind.for_each(|line| line.moved_ns = now_ns);
    }

    /// When the line of a waiting task last moved, or when the task began to wait if that is later;
    /// `None` if the task does not wait. Callers only check whether the value has changed.
    #[cfg(any(test, feature = "tower"))]
    pub(crate) fn moves_for(&self, key: Seniority) -> Option<u64> {
        self.waiters.contains_key(&key).then(|| self.still_since_ns(key))
    }

    /// How many bytes the first waiter lacks, and since when its line has not moved; `None` if no
    /// task waits.
    pub(crate) fn first_wait(&self, at: &HeapSituation<'_>) -> Option<(u64, u64)> {
        let key = *self.waiters.keys().next()?;
        Some((self.candidate(key, at).lacking_bytes, self.still_since_ns(key)))
    }

    pub(super) fn still_since_ns(&self, key: Seniority) -> u64 {
        let waiter = &self.waiters[&key];
        waiter.since_ns.max(self.lines[&waiter.line].moved_ns)
    }

    pub(crate) fn changed_ns(&self) -> u64 {
        self.changed_ns
    }

    /// Whether a waiter fitted when it arrived, and waits only for the trials of its class.
    pub(crate) fn had_room(&self, key: Seniority) -> bool {
        self.waiters.get(&key).is_some_and(|waiter| waiter.had_room)
    }

    pub(crate) fn line_length(&self, line: LineId) -> usize {
        self.lines.get(&line).map_or(0, |line| line.keys.len())
    }

    pub(crate) fn last_of(&self, line: LineId) -> Option<&T> {
        Some(&self.waiters[self.lines.get(&line)?.keys.last()?].task)
    }

    pub(crate) fn waiters(&self) -> impl Iterator<Item = &T> {
        self.waiters.values().map(|waiter| &waiter.task)
    }

    /// What the holders have reserved for their work outside of tasks, and for native memory that
    /// is not resident yet.
    pub(crate) fn reserved_beside_tasks(&self) -> (u64, u64) {
        (self.outside_bytes, self.coming_native_bytes)
    }

    /// Whether handed-off work has taken less than half of what is reserved for it, if the heap
    /// outside of tasks has `outside_bytes`.
    pub(crate) fn is_outside_unused(&self, outside_bytes: u64) -> bool {
        outside_bytes.saturating_sub(self.foreign_bytes) < self.outside_bytes / 2
    }

    /// The heap that the holders have allocated or reserved.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.own_bytes
    }

    pub(crate) fn held_by_class_bytes(&self, class: usize) -> u64 {
        self.classes.get(&class).map_or(0, |class| class.held_bytes)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = &T> {
        self.holders.values().map(|holder| &holder.task)
    }

    pub(crate) fn paused(&self) -> usize {
        self.paused.len()
    }
}
