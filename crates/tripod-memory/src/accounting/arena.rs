//! The memory of one size class: its regions, which of their spans are committed, and which slots
//! are free.
//!
//! An arena is plain data: it holds no lock, reads no clock, makes no system calls and dereferences
//! no address. Its owner maps regions and discards spans, and reports that here.
//!
//! ```text
//! add_region      commit              take
//!   ---> vacant ---------> committed: free <---> taken
//!           ^                 | all free   put
//!      left |                 | leave
//!           +--- leaving <----+
//! ```
//!
//! Slots are taken from the fullest region, and the emptiest region returns its spans first, so
//! regions with few used slots drain. Fullness is rounded to 64 ranks. Taking or returning a slot
//! touches a few words, however many regions there are; returning spans scans one region.

use crate::accounting::layout::ClassLayout;
use crate::sys::Base;

mod bits;
mod low_watermarks;
mod order;
mod ranks;
mod region;
#[cfg(test)]
mod tests;

use bits::Bits;
use low_watermarks::LowWatermarks;
use order::Order;
use ranks::Ranks;
use region::{Region, SpanCounts, is_due};

/// A region of one arena. Numbers of removed regions are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RegionId(pub(crate) u32);

/// Memory for one buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Slot {
    pub(crate) region: RegionId,
    /// Position among the slots of the region.
    pub(crate) index: u32,
}

/// All regions of a size class.
#[derive(Debug)]
pub(crate) struct SizeClassArena {
    layout: ClassLayout,
    regions: Vec<Option<Region>>,
    /// The region numbers below `regions.len()` that are free for reuse.
    unused: Bits,
    with_free: Ranks,
    with_vacant: Ranks,
    /// The regions that have idle spans, ordered by `(rank, oldest stamp, region)`. A stamp is the
    /// time at which a span became idle. The stored stamp may be too low, until a scan of the
    /// region corrects it.
    with_idle: Order,
    collapsible: Bits,
    totals: Totals,
    low_watermarks: LowWatermarks,
}

/// Totals of an arena. A span is either committed, leaving (being returned to the system) or
/// vacant. The ledger is charged `committed_bytes + leaving_bytes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ArenaSums {
    pub(crate) committed_bytes: u64,
    pub(crate) leaving_bytes: u64,
    pub(crate) taken_slots: u64,
    pub(crate) free_slots: u64,
    /// Bytes of committed spans with no slot taken.
    pub(crate) reclaimable_bytes: u64,
    pub(crate) regions: u64,
}

/// A run of spans that is being discarded. Pass it to [`SizeClassArena::left`] afterwards.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "spans that leave stay charged until `SizeClassArena::left` has them back"]
pub(crate) struct DiscardedSpans {
    pub(crate) region: RegionId,
    pub(crate) first_span: u32,
    pub(crate) spans: u32,
    pub(crate) base: Base,
    /// The distance in bytes from `base` to the first byte to discard.
    pub(crate) offset: usize,
    pub(crate) len_bytes: usize,
}

/// The memory that was returned to the system, as [`SizeClassArena::left`] reports it.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a region handed back is mapped until its receiver unmaps it"]
pub(crate) struct Left {
    pub(crate) bytes: u64,
    /// The mapping and its length if the whole region is vacant; the arena has then removed it.
    pub(crate) region: Option<(Base, usize)>,
}

impl SizeClassArena {
    pub(crate) fn new(layout: ClassLayout) -> Self {
        Self {
            layout,
            regions: Vec::new(),
            unused: Bits::default(),
            with_free: Ranks::new(),
            with_vacant: Ranks::new(),
            with_idle: Order::new(),
            collapsible: Bits::default(),
            totals: Totals::default(),
            low_watermarks: LowWatermarks::default(),
        }
    }

    pub(crate) fn layout(&self) -> &ClassLayout {
        &self.layout
    }

    /// Appends up to `wanted` free slots to `out`, from the fullest regions first. It commits no
    /// memory.
    pub(crate) fn take(&mut self, wanted: usize, out: &mut Vec<Slot>) {
        let mut missing = wanted;
        while missing > 0 {
            let Some(id) = self.with_free.fullest() else {
                return;
            };
            let region = RegionId(id);
            missing -= self.change(region, |entry, layout| {
                entry.take(layout, missing, |index| out.push(Slot { region, index }))
            });
        }
    }

    /// Whether some span can be committed without a new region.
    pub(crate) fn has_vacant_span(&self) -> bool {
        !self.with_vacant.is_empty()
    }

    /// Commits a span in the fullest region that has a vacant one; false if there is none.
    pub(crate) fn commit(&mut self) -> bool {
        let Some(id) = self.with_vacant.fullest() else {
            return false;
        };
        self.change(RegionId(id), Region::commit);
        true
    }

    /// Adds a mapping of [`ClassLayout::region_bytes`] at `base`, with all its spans vacant.
    /// Returns `None` if there is no memory for its metadata; the caller then still owns the
    /// mapping. No other method here allocates.
    pub(crate) fn add_region(&mut self, base: Base) -> Option<RegionId> {
        let region = Some(Region::new(base, &self.layout)?);
        let id = if let Some(id) = self.unused.first() {
            self.unused.remove(id);
            self.regions[id as usize] = region;
            id
        } else {
            let count = u32::try_from(self.regions.len() + 1).expect("fewer than 2^32 regions");
            if !self.make_room(count) {
                return None;
            }
            self.regions.push(region);
            count - 1
        };
        self.totals.regions += 1;
        self.refile(RegionId(id));
        Some(RegionId(id))
    }

    fn make_room(&mut self, count: u32) -> bool {
        self.regions.try_reserve(1).is_ok()
            && self.unused.grow(count)
            && self.collapsible.grow(count)
            && self.with_free.make_room(count)
            && self.with_vacant.make_room(count)
            && self.with_idle.make_room(count)
    }

    /// Returns a slot to the arena. `idle_since` is the time when the slot became unused. A span
    /// counts as idle since its last slot was returned.
    ///
    /// # Panics
    /// If the slot is not taken: it was returned twice, or belongs to another arena.
    pub(crate) fn put(&mut self, slot: Slot, idle_since: u64) {
        self.change(slot.region, |region, layout| region.put(layout, slot.index, idle_since));
    }

    /// Removes the longest run of adjacent spans that have been free since before `idle_before`.
    /// The run comes from the emptiest region that has such spans. Among equally full regions, the
    /// region that has been unused longest is chosen.
    ///
    /// The run is at most `max_bytes` long, but at least one span. `u64::MAX` means spans of every
    /// age.
    pub(crate) fn leave(&mut self, idle_before: u64, max_bytes: usize) -> Option<DiscardedSpans> {
        let spans_max = (max_bytes / self.layout.span_bytes).clamp(1, self.layout.spans as usize);
        loop {
            let region = self.emptiest_due(idle_before)?;
            // Removing spans lowers the number of idle spans, which would look like higher demand.
            // So the low watermarks are saved here and restored below.
            let low_watermarks = self.low_watermarks;
            let run = self
                .change(region, |entry, layout| entry.leave(layout, idle_before, spans_max as u32));
            if let Some(run) = run {
                self.low_watermarks = low_watermarks;
                self.low_watermarks.forget(run.len() as u32);
                return Some(DiscardedSpans {
                    region,
                    first_span: run.start,
                    spans: run.len() as u32,
                    base: self.base(region),
                    offset: self.layout.span_offset(run.start),
                    len_bytes: run.len() * self.layout.span_bytes,
                });
            }
        }
    }

    /// Closes the current sample of the low watermark, the lowest number of idle spans, and begins
    /// a new one. The sample has lasted for `samples` sampling periods.
    pub(crate) fn sample(&mut self, samples: u64) {
        self.low_watermarks.sample(samples, self.totals.idle_spans);
    }

    /// The bytes of as many spans as were idle at every moment of the last five samples. It does
    /// not matter which spans were idle.
    pub(crate) fn unneeded_bytes(&self) -> usize {
        self.low_watermarks.unneeded() as usize * self.layout.span_bytes
    }

    /// Returns the emptiest region that may have a span that has been idle since before
    /// `idle_before`. Among equally full regions, the oldest comes first.
    fn emptiest_due(&self, idle_before: u64) -> Option<RegionId> {
        let mut from = 0;
        loop {
            let (rank, oldest, id) = self.with_idle.first_from(from)?;
            if is_due(oldest, idle_before) {
                return Some(RegionId(id));
            }
            from = rank + 1;
        }
    }

    /// Marks the spans as discarded, and makes them vacant. A region with no committed and no
    /// leaving spans is removed and returned.
    ///
    /// # Panics
    /// If the spans are not leaving.
    pub(crate) fn left(&mut self, leaving: DiscardedSpans) -> Left {
        let DiscardedSpans { region, first_span, spans, base, len_bytes, .. } = leaving;
        self.change(region, |entry, _| entry.left(first_span..first_span + spans));
        let counts = self.region(region).counts;
        let gone = counts.committed_spans == 0 && counts.leaving_spans == 0;
        if gone {
            self.remove(region);
        }
        Left { bytes: len_bytes as u64, region: gone.then_some((base, self.layout.region_bytes)) }
    }

    fn remove(&mut self, RegionId(id): RegionId) {
        let mut region =
            self.regions[id as usize].take().expect("the region belongs to this arena");
        self.with_vacant.place(id, &mut region.filed.with_vacant, None);
        debug_assert_eq!(
            region.filed,
            region::Filed::default(),
            "the region has only vacant spans"
        );
        self.totals.regions -= 1;
        self.unused.insert(id);
    }

    /// Removes all regions and returns their mappings with lengths, whatever their state. The arena
    /// is unusable afterwards.
    pub(crate) fn drain_regions(&mut self) -> impl Iterator<Item = (Base, usize)> + '_ {
        let len = self.layout.region_bytes;
        self.regions.drain(..).flatten().map(move |region| (region.base, len))
    }

    /// Returns the totals over all regions, in constant time.
    pub(crate) fn sums(&self) -> ArenaSums {
        let totals = &self.totals;
        let span_bytes = self.layout.span_bytes as u64;
        ArenaSums {
            committed_bytes: totals.committed_spans * span_bytes,
            leaving_bytes: totals.leaving_spans * span_bytes,
            taken_slots: totals.taken_slots,
            free_slots: totals.free_slots,
            reclaimable_bytes: totals.idle_spans * span_bytes,
            regions: totals.regions,
        }
    }

    /// Where the region is mapped.
    ///
    /// # Panics
    /// If the arena has no such region.
    pub(crate) fn base(&self, region: RegionId) -> Base {
        self.region(region).base
    }

    /// Returns a fully committed region that can be collapsed into huge pages, and how many of its
    /// bytes fill whole huge pages.
    ///
    /// Each region is returned only once, unless one of its spans is later discarded and committed
    /// again.
    pub(crate) fn next_to_collapse(&mut self) -> Option<(RegionId, Base, usize)> {
        let region = RegionId(self.collapsible.first()?);
        let base = self.change(region, |entry, _| {
            entry.huge = true;
            entry.base
        });
        let rest = self.layout.region_bytes % crate::sys::REGION_ALIGN;
        Some((region, base, self.layout.region_bytes - rest))
    }

    fn region(&self, RegionId(id): RegionId) -> &Region {
        let entry = self.regions.get(id as usize).and_then(Option::as_ref);
        entry.unwrap_or_else(|| panic!("region {id} does not belong to this arena"))
    }

    /// Changes a region, and updates the totals and orders accordingly.
    fn change<R>(
        &mut self,
        id: RegionId,
        change: impl FnOnce(&mut Region, &ClassLayout) -> R,
    ) -> R {
        let entry = self.regions.get_mut(id.0 as usize).and_then(Option::as_mut);
        let region =
            entry.unwrap_or_else(|| panic!("region {} does not belong to this arena", id.0));
        let before = region.counts;
        let result = change(region, &self.layout);
        self.totals.replace(&before, &region.counts);
        self.low_watermarks.note(self.totals.idle_spans);
        self.refile(id);
        result
    }

    /// Updates the region's position in each of the sorted sets by which the arena chooses regions.
    fn refile(&mut self, RegionId(id): RegionId) {
        let region = self.regions[id as usize].as_mut().expect("the caller has just accessed it");
        let belongs = region.belongs(&self.layout);
        let filed = &mut region.filed;
        self.with_free.place(id, &mut filed.with_free, belongs.with_free);
        self.with_vacant.place(id, &mut filed.with_vacant, belongs.with_vacant);
        if filed.with_idle != belongs.with_idle {
            if let Some((rank, oldest)) = filed.with_idle {
                self.with_idle.remove((rank, oldest, id));
            }
            if let Some((rank, oldest)) = belongs.with_idle {
                self.with_idle.insert((rank, oldest, id));
            }
        }
        if filed.collapsible != belongs.collapsible {
            if belongs.collapsible {
                self.collapsible.insert(id);
            } else {
                self.collapsible.remove(id);
            }
        }
        *filed = belongs;
    }
}

/// The sums over all regions.
#[derive(Debug, Default)]
struct Totals {
    taken_slots: u64,
    free_slots: u64,
    committed_spans: u64,
    idle_spans: u64,
    leaving_spans: u64,
    regions: u64,
}

impl Totals {
    fn replace(&mut self, before: &SpanCounts, after: &SpanCounts) {
        let shift = |total: &mut u64, before: u32, after: u32| {
            *total = *total + u64::from(after) - u64::from(before);
        };
        shift(&mut self.taken_slots, before.taken_slots, after.taken_slots);
        shift(&mut self.free_slots, before.free_slots, after.free_slots);
        shift(&mut self.committed_spans, before.committed_spans, after.committed_spans);
        shift(&mut self.idle_spans, before.idle_spans, after.idle_spans);
        shift(&mut self.leaving_spans, before.leaving_spans, after.leaving_spans);
    }
}
