//! The table of leases: a plain state machine that gets the time from its caller.
//!
//! A lease is identified by an entry in the table and the generation of that entry. When the lease
//! ends, the entry is reused under the next generation, so an ID never refers to another lease's
//! content. While a content is in use, it is removed from its entry, and the table only records
//! that.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::LeaseId;

/// The leases of one manager, with contents of type `B`.
#[derive(Debug)]
pub(crate) struct LeaseTable<B> {
    /// Distinguishes the IDs of this table from those of others.
    number: u32,
    places: Vec<LeaseEntry<B>>,
    free: Vec<u32>,
    /// The leases that can expire, in the order in which they do.
    ends: BTreeSet<(Instant, u32)>,
    count: u64,
}

#[derive(Debug)]
struct LeaseEntry<B> {
    /// Incremented for each lease that ends in this entry; 2^64 is never reached.
    generation: u64,
    lease: Option<Lease<B>>,
}

#[derive(Debug)]
struct Lease<B> {
    /// When the lease expires; `None` if it never does.
    ends: Option<Instant>,
    /// The leased content; `None` while it is in use.
    content: Option<B>,
}

/// Why a lease cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseRefusal {
    Over,
    InUse,
    OtherTable,
}

impl<B> LeaseTable<B> {
    pub(crate) fn new(number: u32) -> Self {
        Self { number, places: Vec::new(), free: Vec::new(), ends: BTreeSet::new(), count: 0 }
    }

    /// Leases `content` until `ttl` after `now`.
    pub(crate) fn begin(&mut self, now: Instant, ttl: Duration, content: B) -> LeaseId {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(LeaseEntry { generation: 0, lease: None });
            self.places.len() as u32 - 1
        });
        let ends = now.checked_add(ttl);
        self.ends.extend(ends.map(|ends| (ends, place)));
        self.count += 1;
        let LeaseEntry { generation, lease } = &mut self.places[place as usize];
        *lease = Some(Lease { ends, content: Some(content) });
        LeaseId { table: self.number, place, generation: *generation }
    }

    /// Removes the content to work on it; [`put_back`](Self::put_back) returns it.
    pub(crate) fn take(&mut self, now: Instant, id: LeaseId) -> Result<B, LeaseRefusal> {
        self.alive(now, id)?.content.take().ok_or(LeaseRefusal::InUse)
    }

    /// Puts content back into its lease. If the lease has ended meanwhile, the content is returned
    /// to the caller.
    pub(crate) fn put_back(&mut self, now: Instant, id: LeaseId, content: B) -> Option<B> {
        match self.alive(now, id) {
            Ok(lease) => {
                lease.content = Some(content);
                None
            }
            // If the lease has expired but is still in the table, remove it now.
            Err(_) => {
                if self.lease(id).is_some() {
                    self.remove(id.place);
                }
                Some(content)
            }
        }
    }

    /// Changes the end to `ttl` after `now`.
    pub(crate) fn renew(
        &mut self,
        now: Instant,
        id: LeaseId,
        ttl: Duration,
    ) -> Result<(), LeaseRefusal> {
        let ends = now.checked_add(ttl);
        let before = std::mem::replace(&mut self.alive(now, id)?.ends, ends);
        if let Some(before) = before {
            self.ends.remove(&(before, id.place));
        }
        self.ends.extend(ends.map(|ends| (ends, id.place)));
        Ok(())
    }

    /// Ends a lease early and returns its content.
    pub(crate) fn end(&mut self, now: Instant, id: LeaseId) -> Result<B, LeaseRefusal> {
        let content = self.take(now, id)?;
        self.remove(id.place);
        Ok(content)
    }

    /// Ends one expired lease; `None` if there is none. The inner value is `None` if the content is
    /// in use; [`put_back`](Self::put_back) returns it later.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Option<B>> {
        let &(ends, place) = self.ends.first()?;
        (ends <= now).then(|| self.remove(place))
    }

    /// Ends all leases; returns the contents that are not in use.
    pub(crate) fn clear(&mut self) -> Vec<B> {
        let leased = |&place: &u32| self.places[place as usize].lease.is_some();
        let all: Vec<u32> = (0..self.places.len() as u32).filter(leased).collect();
        all.into_iter().filter_map(|place| self.remove(place)).collect()
    }

    /// When the next lease expires.
    pub(crate) fn next_end(&self) -> Option<Instant> {
        self.ends.first().map(|&(ends, _)| ends)
    }

    /// The number of leases that have not been ended, including expired ones.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    fn lease(&mut self, id: LeaseId) -> Option<&mut Lease<B>> {
        let place = self.places.get_mut(id.place as usize)?;
        if place.generation == id.generation { place.lease.as_mut() } else { None }
    }

    fn alive(&mut self, now: Instant, id: LeaseId) -> Result<&mut Lease<B>, LeaseRefusal> {
        if id.table != self.number {
            return Err(LeaseRefusal::OtherTable);
        }
        let lease = self.lease(id).ok_or(LeaseRefusal::Over)?;
        if lease.ends.is_some_and(|ends| ends <= now) { Err(LeaseRefusal::Over) } else { Ok(lease) }
    }

    /// Frees the entry of a lease.
    fn remove(&mut self, place: u32) -> Option<B> {
        let LeaseEntry { generation, lease } = &mut self.places[place as usize];
        let lease = lease.take()?;
        *generation += 1;
        self.free.push(place);
        self.count -= 1;
        if let Some(ends) = lease.ends {
            self.ends.remove(&(ends, place));
        }
        lease.content
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn table() -> (LeaseTable<&'static str>, Instant) {
        (LeaseTable::new(1), Instant::now())
    }

    #[test]
    fn a_lease_expires_exactly_at_its_end_even_without_a_collection() {
        let (mut table, start) = table();
        let id = table.begin(start, SECOND, "a");
        let last = start + SECOND - Duration::from_nanos(1);
        assert_eq!(table.take(last, id), Ok("a"));
        assert_eq!(table.put_back(last, id, "a"), None);
        assert_eq!(table.expire(last), None);
        let end = start + SECOND;
        assert_eq!(table.take(end, id), Err(LeaseRefusal::Over));
        assert_eq!(table.renew(end, id, SECOND), Err(LeaseRefusal::Over));
        assert_eq!(table.end(end, id), Err(LeaseRefusal::Over));
        assert_eq!(table.expire(end), Some(Some("a")));
        assert_eq!(table.expire(end), None);
        // The lease stays expired even if the clock goes back.
        assert_eq!(table.take(start, id), Err(LeaseRefusal::Over));
        assert_eq!((table.count(), table.next_end()), (0, None));
    }

    #[test]
    fn a_reused_entry_is_not_reached_by_an_earlier_id() {
        let (mut table, start) = table();
        let first = table.begin(start, SECOND, "first");
        assert_eq!(table.end(start, first), Ok("first"));
        let second = table.begin(start, SECOND, "second");
        assert_eq!(second.place, first.place);
        assert_eq!(table.take(start, first), Err(LeaseRefusal::Over));
        assert_eq!(table.take(start, second), Ok("second"));
        // Putting back the content of an ended lease does not overwrite the lease that now has its
        // entry.
        assert_eq!(table.put_back(start, first, "stray"), Some("stray"));
        assert_eq!(table.take(start, second), Err(LeaseRefusal::InUse));
    }

    #[test]
    fn a_lease_that_expires_in_use_ends_when_its_content_is_put_back() {
        let (mut table, start) = table();
        let collected = table.begin(start, SECOND, "a");
        let found = table.begin(start, SECOND, "b");
        assert_eq!((table.take(start, collected), table.take(start, found)), (Ok("a"), Ok("b")));
        assert_eq!(table.end(start, found), Err(LeaseRefusal::InUse));
        let end = start + SECOND;
        assert_eq!(table.expire(end), Some(None));
        assert_eq!(table.put_back(end, collected, "a"), Some("a"));
        assert_eq!(table.put_back(end, found, "b"), Some("b"));
        assert_eq!((table.expire(end), table.count()), (None, 0));
    }

    #[test]
    fn a_renewed_lease_ends_later_or_never_even_while_in_use() {
        let (mut table, start) = table();
        let id = table.begin(start, SECOND, "a");
        assert_eq!(table.take(start, id), Ok("a"));
        assert_eq!(table.renew(start, id, 3 * SECOND), Ok(()));
        assert_eq!(table.next_end(), Some(start + 3 * SECOND));
        assert_eq!(table.put_back(start + 2 * SECOND, id, "a"), None);
        assert_eq!(table.renew(start + 2 * SECOND, id, Duration::MAX), Ok(()));
        assert_eq!((table.next_end(), table.expire(start + 1000 * SECOND)), (None, None));
        assert_eq!(table.end(start + 1000 * SECOND, id), Ok("a"));
    }

    #[test]
    fn an_id_of_another_table_is_detected() {
        let (mut table, start) = table();
        table.begin(start, SECOND, "mine");
        let other = LeaseTable::new(2).begin(start, SECOND, "other");
        assert_eq!(table.take(start, other), Err(LeaseRefusal::OtherTable));
        assert_eq!(table.clear(), ["mine"]);
        assert_eq!(table.count(), 0);
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig {
            cases: if cfg!(miri) { 4 } else { 256 },
            failure_persistence: None,
            ..Default::default()
        })]

        /// Compares the table with a list of all leases so far.
        #[test]
        fn no_id_ever_leads_to_anothers_content(
            steps in proptest::collection::vec((0_u8..5, 0_usize..50, 1_u64..20), 1..200),
        ) {
            let mut now = Instant::now();
            let mut table = LeaseTable::new(0);
            let mut all: Vec<(LeaseId, Option<Instant>)> = Vec::new();
            for (step, which, ticks) in steps {
                let ttl = Duration::from_secs(ticks);
                let index = which % all.len().max(1);
                match step {
                    0 => {
                        let id = table.begin(now, ttl, all.len());
                        all.push((id, Some(now + ttl)));
                    }
                    1 => now += ttl,
                    2 => while table.expire(now).is_some() {},
                    _ if all.is_empty() => {}
                    3 => {
                        let (id, ends) = &mut all[index];
                        let expected = match ends.take_if(|ends| *ends > now) {
                            Some(_) => Ok(index),
                            None => Err(LeaseRefusal::Over),
                        };
                        proptest::prop_assert_eq!(table.end(now, *id), expected);
                    }
                    _ => {
                        let (id, ends) = &mut all[index];
                        let is_alive = ends.is_some_and(|ends| ends > now);
                        proptest::prop_assert_eq!(table.renew(now, *id, ttl).is_ok(), is_alive);
                        if is_alive {
                            *ends = Some(now + ttl);
                        }
                    }
                }
            }
        }
    }
}
