//! A hierarchical timer wheel.
//!
//! The wheel is pure: it has no clock and no lock. Times are nanoseconds since an epoch of the
//! caller, and the wheel's own time changes only in [`Wheel::pop_due`]. It guarantees that
//!
//! - a timer never fires early, and the first call at or after its time finds it;
//! - timers fire in the order of their times. Timers with equal times, or that were overdue when
//!   they were inserted, fire in any order;
//! - inserting and removing a timer cost O(1) and leave nothing behind;
//! - a timer moves at most once per level before it fires, however far the time jumps.
//!
//! It follows Varghese and Lauck, "Hashed and hierarchical timing wheels" (SOSP 1987): the later a
//! timer is due, the wider is its slot. When the time reaches a slot, its timers move to finer
//! ones. This wheel does not advance tick by tick: each slot knows its earliest time, and bitmaps
//! lead to the next slot with timers. The finest slots are one nanosecond wide. With wider slots
//! each call would have to search the current slot.
//!
//! The work of one call is limited. A slot with a million timers is moved over several calls,
//! because moving it at once would take 20 ms or more.
//!
//! Memory is reused but never freed.

use std::mem;

/// The number of bits in one digit of a time. Each level handles one digit, and has a slot for each
/// of its values.
const DIGIT_BITS: u32 = 6;
const SLOTS_PER_LEVEL: usize = 1 << DIGIT_BITS;
const LEVELS: usize = u64::BITS.div_ceil(DIGIT_BITS) as usize;

/// The index of no node. The node with this index is a sentinel, whose links are written but never
/// followed.
const NONE: u32 = 0;
/// The value of `slot` in a node that holds no timer.
const FREE: u32 = u32::MAX;

/// Identifies a timer from [`Wheel::insert`] until it fires or is removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Timer(u32);

impl Timer {
    /// Identifies no timer, in any wheel.
    pub(crate) const NONE: Self = Self(NONE);
}

/// The pending timers. Without timers the wheel has allocated nothing.
#[derive(Debug, Default)]
pub(crate) struct Wheel {
    /// The wheel's current time: the time of the latest call, or of the timer that the call has
    /// reached.
    elapsed_ns: u64,
    /// One bit for each slot that has a timer, by level.
    occupied: [u64; LEVELS],
    /// All slots, the finest level first. Empty until the first timer.
    slots: Vec<Slot>,
    nodes: Vec<Node>,
    /// The first free node. The others follow by `next`.
    free: u32,
    len: usize,
    /// How often a node was put into a slot.
    #[cfg(test)]
    links: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    /// No timer of the slot is due before this time. Exact unless the earliest timer was removed.
    earliest_ns: u64,
    head: u32,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    due_ns: u64,
    key: u32,
    slot: u32,
    next: u32,
    prev: u32,
}

const _: () = assert!(size_of::<Node>() == 24);

impl Wheel {
    /// Adds a timer that fires with `key` at `due_ns`, or at the next call if that has passed.
    ///
    /// # Panics
    /// With 2³² - 1 timers in the wheel.
    pub(crate) fn insert(&mut self, due_ns: u64, key: u32) -> Timer {
        let index = match self.free {
            NONE => self.grow(),
            index => index,
        };
        let node = &mut self.nodes[index as usize];
        self.free = node.next;
        node.key = key;
        self.link(index, due_ns.max(self.elapsed_ns));
        self.len += 1;
        Timer(index)
    }

    /// When a timer fires; `None` for [`Timer::NONE`].
    pub(crate) fn due_ns(&self, timer: Timer) -> Option<u64> {
        (timer != Timer::NONE).then(|| self.nodes[timer.0 as usize].due_ns)
    }

    /// Removes a timer before it fires. [`Timer::NONE`] is allowed.
    ///
    /// The caller must forget a timer that has fired, because another timer may have its index.
    pub(crate) fn remove(&mut self, timer: Timer) {
        if timer != Timer::NONE {
            self.take(timer.0);
        }
    }

    /// Removes the next timer due at or before `now_ns`, and returns its key; `None` if all are
    /// later, or if `work` is used up.
    ///
    /// Each timer that fires or moves to a finer slot takes one off `work`. When it is used up,
    /// [`next_ns`](Self::next_ns) is not after `now_ns`, and the next call continues from there.
    ///
    /// `now_ns` should not decrease: a timer may then wait until the latest time is reached again.
    pub(crate) fn pop_due(&mut self, now_ns: u64, work: &mut u32) -> Option<u32> {
        while let Some(first) = self.first_slot() {
            let Slot { earliest_ns, head } = self.slots[first];
            if earliest_ns > now_ns {
                break;
            }
            if *work == 0 {
                return None;
            }
            self.elapsed_ns = earliest_ns;
            if first < SLOTS_PER_LEVEL {
                *work -= 1;
                return Some(self.take(head));
            }
            self.cascade(first, work);
        }
        self.elapsed_ns = self.elapsed_ns.max(now_ns);
        None
    }

    /// Returns when to call again; `None` if there is no timer. No timer is due before.
    ///
    /// This is the time of the next timer, or earlier if a timer before it was removed, or if the
    /// last call ran out of work. A call at that time moves the timers of a slot down a level, and
    /// the next answer is later. Waiting for a single timer takes at most one call per level and
    /// one more.
    pub(crate) fn next_ns(&self) -> Option<u64> {
        self.first_slot().map(|first| self.slots[first].earliest_ns)
    }

    /// Returns how many timers are pending.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the slot with the earliest time, and the finest such slot if there are several.
    fn first_slot(&self) -> Option<usize> {
        (0..LEVELS)
            .filter(|&level| self.occupied[level] != 0)
            .map(|level| {
                // The slots of a level are a ring that begins at the wheel's time.
                let start = (self.elapsed_ns >> (level as u32 * DIGIT_BITS)) as u32 % u64::BITS;
                let ahead = self.occupied[level].rotate_right(start).trailing_zeros();
                level * SLOTS_PER_LEVEL + (start + ahead) as usize % SLOTS_PER_LEVEL
            })
            .min_by_key(|&slot| self.slots[slot].earliest_ns)
    }

    /// Moves timers of a slot to finer levels. The wheel's time must be within the slot.
    ///
    /// Timers that are left when `work` is used up keep the slot's earliest time, which is now the
    /// wheel's time. So they move before any later timer fires. No timer is added to them, because
    /// the slot of the wheel's time takes no new timers.
    fn cascade(&mut self, slot: usize, work: &mut u32) {
        let mut index = self.slots[slot].head;
        while index != NONE && *work > 0 {
            *work -= 1;
            let Node { due_ns, next, .. } = self.nodes[index as usize];
            self.link(index, due_ns);
            index = next;
        }
        self.slots[slot].head = index;
        self.nodes[index as usize].prev = NONE;
        if index == NONE {
            self.mark_empty(slot);
        }
    }

    /// Adds a node to the slot for `due_ns`, which must not be before the wheel's time.
    fn link(&mut self, index: u32, due_ns: u64) {
        debug_assert!(due_ns >= self.elapsed_ns);
        let mut level = ((due_ns - self.elapsed_ns) | 1).ilog2() / DIGIT_BITS;
        let shift = level * DIGIT_BITS;
        let slots_ahead = (due_ns >> shift) - (self.elapsed_ns >> shift);
        // A timer that is a full turn ahead would land in the slot of the wheel's own time, so it
        // goes one level up.
        level += u32::from(slots_ahead >= SLOTS_PER_LEVEL as u64);
        let digit = (due_ns >> (level * DIGIT_BITS)) as usize % SLOTS_PER_LEVEL;
        let place = level as usize * SLOTS_PER_LEVEL + digit;

        let slot = &mut self.slots[place];
        let next = mem::replace(&mut slot.head, index);
        if next == NONE {
            slot.earliest_ns = due_ns;
            self.occupied[level as usize] |= 1 << digit;
        } else {
            slot.earliest_ns = slot.earliest_ns.min(due_ns);
        }
        self.nodes[next as usize].prev = index;
        let node = &mut self.nodes[index as usize];
        *node = Node { due_ns, key: node.key, slot: place as u32, next, prev: NONE };
        #[cfg(test)]
        {
            self.links += 1;
        }
    }

    /// Takes a node out of its slot, frees it, and returns its key.
    fn take(&mut self, index: u32) -> u32 {
        let node = &mut self.nodes[index as usize];
        let Node { key, slot, next, prev, .. } = *node;
        debug_assert_ne!(slot, FREE, "a timer is removed once, and not after it has fired");
        node.slot = FREE;
        node.next = mem::replace(&mut self.free, index);
        self.len -= 1;

        self.nodes[next as usize].prev = prev;
        if prev != NONE {
            self.nodes[prev as usize].next = next;
        } else {
            self.slots[slot as usize].head = next;
            if next == NONE {
                self.mark_empty(slot as usize);
            }
        }
        key
    }

    fn mark_empty(&mut self, slot: usize) {
        let level = slot / SLOTS_PER_LEVEL;
        self.occupied[level] &= !(1 << (slot % SLOTS_PER_LEVEL));
    }

    /// Adds a free node. Before the first node, also adds the slots and the sentinel.
    #[cold]
    fn grow(&mut self) -> u32 {
        let free = Node { due_ns: 0, key: 0, slot: FREE, next: NONE, prev: NONE };
        if self.nodes.is_empty() {
            self.slots = vec![Slot::default(); LEVELS * SLOTS_PER_LEVEL];
            self.nodes.push(free);
        }
        assert!(self.nodes.len() <= u32::MAX as usize, "the wheel is full");
        self.nodes.push(free);
        (self.nodes.len() - 1) as u32
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// A limit of work that no call in these tests reaches.
    const WORK: u32 = u32::MAX;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        InsertAhead(u64),
        InsertOverdue(u64),
        InsertAgain(usize),
        Remove(usize),
        /// Advances the time, and takes up to this many timers.
        Advance(u64, usize),
        AdvanceToNext,
    }

    /// Any distance, with all magnitudes equally likely.
    fn distance_ns() -> impl Strategy<Value = u64> {
        (any::<u64>(), 0..u64::BITS).prop_map(|(bits, shift)| bits >> shift)
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => distance_ns().prop_map(Step::InsertAhead),
            1 => distance_ns().prop_map(Step::InsertOverdue),
            1 => any::<usize>().prop_map(Step::InsertAgain),
            2 => any::<usize>().prop_map(Step::Remove),
            2 => (distance_ns(), 0..8_usize).prop_map(|(by, most)| Step::Advance(by, most)),
            2 => Just(Step::AdvanceToNext),
        ]
    }

    struct Waiting {
        timer: Timer,
        due_ns: u64,
        was_overdue: bool,
    }

    /// A wheel, and a plain map of the same timers by key.
    #[derive(Default)]
    struct Comparison {
        wheel: Wheel,
        waiting: BTreeMap<u32, Waiting>,
        now_ns: u64,
        next_key: u32,
    }

    impl Comparison {
        fn apply(&mut self, step: Step) {
            match step {
                Step::InsertAhead(by) => self.insert(self.now_ns.saturating_add(by)),
                Step::InsertOverdue(by) => self.insert(self.now_ns.saturating_sub(by)),
                Step::InsertAgain(pick) => {
                    if let Some(key) = self.pick(pick) {
                        self.insert(self.waiting[&key].due_ns);
                    }
                }
                Step::Remove(pick) => {
                    if let Some(waiting) = self.pick(pick).and_then(|key| self.waiting.remove(&key))
                    {
                        self.wheel.remove(waiting.timer);
                    }
                }
                Step::Advance(by, most) => {
                    self.now_ns = self.now_ns.saturating_add(by);
                    (0..most).take_while(|_| self.pop()).count();
                }
                Step::AdvanceToNext => {
                    self.now_ns = self.now_ns.max(self.wheel.next_ns().unwrap_or(0));
                    while self.pop() {}
                    assert!(self.wheel.next_ns().is_none_or(|next_ns| next_ns > self.now_ns));
                }
            }
            self.check();
        }

        fn pick(&self, pick: usize) -> Option<u32> {
            self.waiting.keys().nth(pick % self.waiting.len().max(1)).copied()
        }

        fn insert(&mut self, due_ns: u64) {
            let timer = self.wheel.insert(due_ns, self.next_key);
            let was_overdue = due_ns < self.now_ns;
            self.waiting.insert(self.next_key, Waiting { timer, due_ns, was_overdue });
            self.next_key += 1;
        }

        fn pop(&mut self) -> bool {
            let Some(key) = self.look() else {
                assert!(self.waiting.values().all(|waiting| waiting.due_ns > self.now_ns));
                return false;
            };
            let due_ns = self.waiting.remove(&key).expect("fires once, and not if removed").due_ns;
            assert!(due_ns <= self.now_ns);
            assert!(self.waiting.values().all(|later| later.was_overdue || later.due_ns >= due_ns));
            true
        }

        /// Calls `pop_due` until it has finished, with a small work limit each time.
        fn look(&mut self) -> Option<u32> {
            loop {
                let mut work = 3;
                let key = self.wheel.pop_due(self.now_ns, &mut work);
                if key.is_some() || work > 0 {
                    return key;
                }
                self.check();
                if self.wheel.next_ns().is_none_or(|next_ns| next_ns > self.now_ns) {
                    return None;
                }
            }
        }

        fn check(&self) {
            assert_eq!(self.wheel.len(), self.waiting.len());
            let earliest_ns = self.waiting.values().map(|waiting| waiting.due_ns).min();
            let next_ns = self.wheel.next_ns();
            assert_eq!(next_ns.is_some(), earliest_ns.is_some());
            assert!(next_ns <= earliest_ns.map(|earliest_ns| earliest_ns.max(self.now_ns)));
        }
    }

    proptest! {
        #[test]
        fn the_wheel_fires_as_a_sorted_map_would(
            start_ns in prop_oneof![distance_ns(), distance_ns().prop_map(|to_end| !to_end)],
            steps in prop::collection::vec(step(), 1..200),
        ) {
            let mut comparison = Comparison::default();
            comparison.apply(Step::Advance(start_ns, 1));
            for step in steps {
                comparison.apply(step);
            }
        }
    }

    #[test]
    fn who_sleeps_until_the_next_time_looks_at_most_once_per_level_and_once_more() {
        for (start_ns, bit) in
            [0, 1 << 40, (1 << 62) - 1].into_iter().flat_map(|s| (0..63).map(move |b| (s, b)))
        {
            let mut wheel = Wheel::default();
            assert_eq!(wheel.pop_due(start_ns, &mut { WORK }), None);
            let due_ns = start_ns + (1 << bit) + (1 << bit) / 3;
            wheel.insert(due_ns, 7);
            // Each of these removed timers leaves its time behind as the earliest time of a slot,
            // which the remaining timer may share.
            let earlier =
                (0..=bit).map(|bit| wheel.insert(due_ns - (1 << bit), 0)).collect::<Vec<_>>();
            earlier.into_iter().for_each(|timer| wheel.remove(timer));

            let mut looks = 1;
            let mut now_ns = wheel.next_ns().unwrap();
            while wheel.pop_due(now_ns, &mut { WORK }).is_none() {
                let next_ns = wheel.next_ns().unwrap();
                assert!(next_ns > now_ns, "the call at {now_ns} made no progress");
                now_ns = next_ns;
                looks += 1;
            }
            assert_eq!(now_ns, due_ns);
            assert!(
                looks <= LEVELS + 1,
                "{looks} calls for a timer {} ns ahead",
                due_ns - start_ns
            );
        }
    }

    #[test]
    fn a_million_timers_come_and_go_without_a_walk_and_reuse_their_memory() {
        const TIMERS: usize = 1_000_000;
        let mut wheel = Wheel::default();
        assert_eq!(wheel.nodes.capacity() + wheel.slots.capacity(), 0);
        for round in 1..=2 {
            let timers: Vec<_> = (0..TIMERS as u32)
                .map(|key| wheel.insert(u64::from(key % 1000) << 25, key))
                .collect();
            assert_eq!(wheel.len(), TIMERS);
            // 7919 is prime, so this takes each timer once and never two neighbours in a row.
            (0..TIMERS).for_each(|step| wheel.remove(timers[step * 7919 % TIMERS]));

            assert_eq!((wheel.len(), wheel.next_ns()), (0, None));
            assert!(wheel.slots.iter().all(|slot| slot.head == NONE));
            assert_eq!(wheel.links, round * TIMERS, "each was put into a slot once");
            assert_eq!(wheel.nodes.len(), TIMERS + 1);
        }
    }

    #[test]
    fn a_jump_to_the_end_of_time_moves_each_timer_at_most_once_per_level() {
        let mut wheel = Wheel::default();
        let step_ns = u64::MAX / 10_000;
        for key in (0..10_000).rev() {
            wheel.insert(u64::from(key) * step_ns, key);
        }
        let fired: Vec<_> = std::iter::from_fn(|| wheel.pop_due(u64::MAX, &mut { WORK })).collect();
        assert!(fired.into_iter().eq(0..10_000));
        assert!(wheel.links <= 10_000 * LEVELS, "{} moves", wheel.links);
    }

    #[test]
    fn the_name_of_no_timer_removes_nothing() {
        let mut wheel = Wheel::default();
        wheel.remove(Timer::NONE);
        assert_ne!(wheel.insert(5, 1), Timer::NONE);
        wheel.remove(Timer::NONE);
        assert_eq!(
            (wheel.pop_due(4, &mut { WORK }), wheel.pop_due(5, &mut { WORK })),
            (None, Some(1))
        );
    }

    #[test]
    fn a_look_at_a_million_timers_of_one_slot_does_no_more_than_it_is_told_to() {
        const TIMERS: u32 = 1_000_000;
        const DUE_NS: u64 = 90_000_000_000;
        let mut wheel = Wheel::default();
        for key in 0..TIMERS {
            wheel.insert(DUE_NS + u64::from(key), key);
        }
        let mut fired = 0;
        let mut looks = 0;
        while let Some(next_ns) = wheel.next_ns() {
            assert!(next_ns < DUE_NS + u64::from(TIMERS));
            let links = wheel.links;
            let before = fired;
            let mut work = 500;
            while let Some(key) = wheel.pop_due(u64::MAX, &mut work) {
                assert_eq!(key, fired, "they fire in order");
                fired += 1;
            }
            assert!(wheel.links - links + (fired - before) as usize <= 500);
            looks += 1;
        }
        assert_eq!(fired, TIMERS);
        assert!(looks <= TIMERS / 500 * LEVELS as u32, "{looks} calls");
    }
}
