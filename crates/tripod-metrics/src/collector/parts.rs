//! Lets parts that were built separately, such as a memory manager and a scheduler, appear in one
//! collector. This is for Tripod's other crates, and is not a stable interface.
//!
//! A part registers its families when it is built, in the collector that it was given or in one of
//! its own. Another collector can later show these families as *guests*. A guest is only read, so
//! it never conflicts with a registration, and the counters of two parts never add up.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Weak;

use super::{Inner, MetricsCollector};
use crate::series::SeriesSet;
use crate::sync::{Arc, read, write};

/// The families of one part, and the collector that the part was given.
pub struct PartMetrics {
    families: Arc<[Arc<SeriesSet>]>,
    /// This is weak because the collector's observers may hold the part.
    given: Weak<Inner>,
}

/// The families of other collectors that a collector shows while their parts exist.
#[derive(Default)]
pub(super) struct IncludedFamilies(Vec<Weak<[Arc<SeriesSet>]>>);

impl PartMetrics {
    /// Describes a part that has registered its families in `collector`, with names that begin with
    /// `prefix`. `is_given` says whether the user has chosen that collector.
    #[must_use]
    pub fn new(collector: &MetricsCollector, prefix: &str, is_given: bool) -> Self {
        let registry = read(&collector.inner.registry);
        let families = registry.families.values();
        Self {
            families: families
                .filter(|set| set.definition.name.starts_with(prefix))
                .cloned()
                .collect(),
            given: if is_given { Arc::downgrade(&collector.inner) } else { Weak::new() },
        }
    }

    /// Returns the collector that the part was given, unless it has been dropped.
    #[must_use]
    pub fn given(&self) -> Option<MetricsCollector> {
        self.given.upgrade().map(|inner| MetricsCollector { inner })
    }

    /// Makes the first collector that any of `parts` was given show all parts that have none.
    pub fn share(parts: &[&Self]) {
        let Some(collector) = parts.iter().find_map(|part| part.given()) else { return };
        let guests = parts.iter().filter(|part| part.given.strong_count() == 0);
        let IncludedFamilies(known) = &mut write(&collector.inner.registry).guests;
        known.retain(|families| families.strong_count() > 0);
        for families in guests.map(|part| Arc::downgrade(&part.families)) {
            if !known.iter().any(|other| other.ptr_eq(&families)) {
                known.push(families);
            }
        }
    }
}

// The fields never change, and the public types that hold a part are unwind safe.
impl UnwindSafe for PartMetrics {}
impl RefUnwindSafe for PartMetrics {}

impl fmt::Debug for PartMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartMetrics")
            .field("families", &self.families.len())
            .finish_non_exhaustive()
    }
}

impl MetricsCollector {
    /// Whether a family of this name is registered here. Guests do not count.
    #[doc(hidden)]
    #[must_use]
    pub fn has_family(&self, name: &str) -> bool {
        read(&self.inner.registry).families.contains_key(name)
    }

    /// The registered families and the guests, sorted by name. Of two guests with one name, the
    /// earlier one is shown.
    ///
    /// A guest is left out if it would make the page invalid, by its name or by a label that is
    /// also a constant label.
    pub(crate) fn sets(&self) -> Vec<Arc<SeriesSet>> {
        let registry = read(&self.inner.registry);
        let guests: Vec<_> = registry.guests.0.iter().filter_map(Weak::upgrade).collect();
        if guests.is_empty() {
            return registry.families.values().cloned().collect();
        }
        let is_constant = |label| self.constant_labels().iter().any(|(name, _)| name == label);
        let mut sets: BTreeMap<_, _> = registry.families.iter().collect();
        for set in guests.iter().flat_map(|families| families.iter()) {
            let definition = &set.definition;
            if let Entry::Vacant(entry) = sets.entry(&definition.name)
                && !definition.line_names().iter().any(|line| registry.lines.contains_key(line))
                && !definition.label_names.iter().any(is_constant)
            {
                entry.insert(set);
            }
        }
        let sets = sets.into_values().cloned().collect();
        // `guests` may have the last reference to a family, whose observers must not be dropped
        // under the lock.
        drop(registry);
        sets
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    /// A part with the counter `NAME_total{zone="a"}`.
    fn part(given: Option<&MetricsCollector>, name: &str, count: u64) -> PartMetrics {
        let collector = given.cloned().unwrap_or_default();
        let family = collector.counter(format!("{name}_total"), "Help.").labels(["zone"]);
        family.register().unwrap().with(&["a"]).unwrap().add(count);
        PartMetrics::new(&collector, name, given.is_some())
    }

    fn lines(collector: &MetricsCollector) -> Vec<String> {
        let page = collector.encode_text();
        page.lines().filter(|line| line.starts_with("part_")).map(str::to_owned).collect()
    }

    #[test]
    fn a_guest_is_shown_in_order_until_it_is_dropped_or_its_name_is_registered() {
        let collector = MetricsCollector::builder().constant_label("host", "h").build().unwrap();
        let host = part(Some(&collector), "part_b", 0);
        let [first, second] = [1, 2].map(|count| part(None, "part_a", count));
        PartMetrics::share(&[&first, &second, &host]);
        let shows = |count| {
            let guest = format!(r#"part_a_total{{host="h",zone="a"}} {count}"#);
            assert_eq!(lines(&collector), [&guest, r#"part_b_total{host="h",zone="a"} 0"#]);
        };
        shows(1);
        drop(first);
        shows(2);
        part(Some(&collector), "part_a", 4);
        shows(4);
    }

    #[test]
    fn a_guest_that_would_make_the_page_invalid_is_left_out() {
        let with_label = MetricsCollector::builder().constant_label("zone", "b").build().unwrap();
        let with_name = MetricsCollector::new();
        // OpenMetrics names the family of a counter without `_total`.
        with_name.gauge("part_a", "Help.").register().unwrap();
        for collector in [with_label, with_name] {
            let guest = part(None, "part_a", 1);
            PartMetrics::share(&[&PartMetrics::new(&collector, "host_", true), &guest]);
            assert_eq!(lines(&collector), [""; 0]);
        }
    }
}
