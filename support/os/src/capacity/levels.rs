//! Finds how much memory the control groups of this process have left, with few reads.
//!
//! A terminal under systemd is within eight groups or more, and most of them have no limit. The
//! monitor asks many times a second, so only the groups with a limit are read each time.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::cgroup::{Cgroup, GroupLimits};

/// How soon a group without a limit is read again, in case it has got one.
const UNLIMITED_READ_EVERY: Duration = Duration::from_secs(1);

/// A control group of this process, or an ancestor of one.
#[derive(Debug, Clone)]
pub(super) struct Level {
    pub(super) group: Cgroup,
    /// When the last read took place, if it found no limit.
    found_unlimited: Arc<Mutex<Option<Instant>>>,
}

impl Level {
    pub(super) fn new(group: Cgroup) -> Self {
        Self { group, found_unlimited: Arc::default() }
    }

    /// `None` if the group has no limit.
    fn limits(&self, now: Instant) -> Option<GroupLimits> {
        let found = || self.found_unlimited.lock().unwrap_or_else(PoisonError::into_inner);
        if found().is_some_and(|moment| now < moment + UNLIMITED_READ_EVERY) {
            return None;
        }
        let limits = super::limits(&self.group);
        let is_limited = limits.lowest_bytes().is_some();
        *found() = (!is_limited).then_some(now);
        is_limited.then_some(limits)
    }
}

/// The least memory that any of the `levels` has left within its limits, and at most
/// `machine_bytes`.
pub(super) fn least_free_bytes(levels: &[Level], machine_bytes: u64, now: Instant) -> u64 {
    let mut limited = Vec::from_iter(levels.iter().filter_map(|level| {
        Some((&level.group, level.limits(now)?, level.group.charged_bytes()?))
    }));
    // Caches only add to what a group has left. So they are read only where they can change the
    // result.
    limited.sort_by_key(|(_, limits, charged_bytes)| free_bytes(*limits, *charged_bytes));
    let mut least_bytes = machine_bytes;
    for (group, limits, charged_bytes) in limited {
        if free_bytes(limits, charged_bytes) < least_bytes {
            let needed_bytes = group.without_caches(charged_bytes, Path::new("/"));
            least_bytes = least_bytes.min(free_bytes(limits, needed_bytes));
        }
    }
    least_bytes
}

fn free_bytes(GroupLimits { hard_bytes, soft_bytes }: GroupLimits, used_bytes: u64) -> u64 {
    let free = hard_bytes.map(|limit| limit.saturating_sub(used_bytes));
    // A group can stay above its soft limit for long and still run.
    let soft_free = soft_bytes.map(|limit| limit.saturating_sub(used_bytes).max(limit / 10));
    free.into_iter().chain(soft_free).min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cgroup::{CgroupPath, Version};

    /// The groups `outer` and `outer/inner`, each with 100 bytes of caches. Only the outer one has
    /// a limit.
    fn groups() -> (tempfile::TempDir, Vec<Level>) {
        let root = tempfile::tempdir().unwrap();
        for (name, max, current) in [("outer", "2000", "1500"), ("outer/inner", "max", "500")] {
            let group = root.path().join(name);
            fs::create_dir(&group).unwrap();
            fs::write(group.join("memory.max"), max).unwrap();
            fs::write(group.join("memory.current"), current).unwrap();
            let stat = "anon 1\ninactive_file 60\nactive_file 30\nslab 70\nslab_reclaimable 10\n";
            fs::write(group.join("memory.stat"), stat).unwrap();
        }
        let (mount, below) = (root.path().to_owned(), "outer/inner".into());
        let path = CgroupPath { version: Version::V2, mount, below };
        (root, path.levels().map(Level::new).collect())
    }

    #[test]
    fn the_lowest_limit_of_all_ancestors_applies() {
        let (root, levels) = groups();
        let free_after = |file: &str, bytes: u64| {
            fs::write(root.path().join(file), bytes.to_string()).unwrap();
            least_free_bytes(&levels, 9000, Instant::now())
        };
        assert_eq!(free_after("outer/inner/memory.max", 5000), 600);
        assert_eq!(free_after("outer/inner/memory.max", 550), 150);
        assert_eq!(free_after("outer/inner/memory.high", 520), 120);
        assert_eq!(free_after("outer/memory.high", 1450), 120, "a tenth is always there");
        assert_eq!(least_free_bytes(&levels, 70, Instant::now()), 70);
    }

    #[test]
    fn the_group_that_seems_fullest_may_be_full_of_caches() {
        let (root, levels) = groups();
        fs::write(root.path().join("outer/inner/memory.max"), "550").unwrap();
        fs::write(root.path().join("outer/memory.current"), "2000").unwrap();
        fs::write(root.path().join("outer/memory.stat"), "inactive_file 1000").unwrap();
        assert_eq!(least_free_bytes(&levels, 9000, Instant::now()), 150);
    }

    #[test]
    fn a_changed_limit_counts_at_once_and_a_new_one_within_a_second() {
        let ((root, levels), now) = (groups(), Instant::now());
        assert_eq!(least_free_bytes(&levels, 9000, now), 600);
        fs::write(root.path().join("outer/memory.max"), "1900").unwrap();
        fs::write(root.path().join("outer/inner/memory.max"), "550").unwrap();
        assert_eq!(least_free_bytes(&levels, 9000, now), 500);
        assert_eq!(least_free_bytes(&levels, 9000, now + Duration::from_secs(1)), 150);
    }
}
