//! The features of a task, and the groups of similar tasks to which it belongs.

use std::sync::Arc;
use std::time::Duration;

/// The features of a task that are known before it runs.
///
/// A [`Learner`](super::Learner) first compares the task with tasks of the same kind, tenant and
/// shape. If there are none, it uses the same kind and tenant, then the same kind and shape, then
/// the same kind, and finally all tasks.
///
/// # Examples
/// ```
/// use tripod_model::TaskProfile;
///
/// let profile = TaskProfile::new("encode").tenant("acme").size_bytes(3 << 20);
/// assert_eq!(profile.kind(), "encode");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "a profile does nothing until a learner sees it"]
pub struct TaskProfile {
    kind: Arc<str>,
    tenant: Option<Arc<str>>,
    shape: Option<u64>,
    size_bytes: Option<u64>,
    estimate: Option<Duration>,
}

/// How many groups a task belongs to.
pub(super) const LEVELS: usize = 5;
/// The position of the group "all tasks of the same kind" among the keys of a task.
pub(super) const OF_KIND: usize = 3;

impl TaskProfile {
    /// Creates a profile for a kind, such as the name of a function or the template of a command.
    pub fn new(kind: impl Into<Arc<str>>) -> Self {
        Self { kind: kind.into(), ..Self::default() }
    }

    /// Sets the tenant for whom the task runs; default: none.
    pub fn tenant(mut self, tenant: impl Into<Arc<str>>) -> Self {
        self.tenant = Some(tenant.into());
        self
    }

    /// Sets a number that distinguishes tasks of one kind, such as a resolution; default: the
    /// magnitude of the [size](Self::size_bytes), if there is one.
    ///
    /// # Examples
    /// ```
    /// let wide = tripod_model::TaskProfile::new("encode").shape(1080);
    /// # drop(wide);
    /// ```
    pub fn shape(mut self, shape: u64) -> Self {
        self.shape = Some(shape);
        self
    }

    /// Sets the size of the input in bytes; default: unknown.
    pub fn size_bytes(mut self, bytes: u64) -> Self {
        self.size_bytes = Some(bytes);
        self
    }

    /// Sets the submitter's estimate of the duration; default: none. If estimates are always off by
    /// the same factor, the learner corrects them.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_model::TaskProfile;
    /// let booked = TaskProfile::new("simulation").estimate(Duration::from_secs(3600));
    /// # drop(booked);
    /// ```
    pub fn estimate(mut self, duration: Duration) -> Self {
        self.estimate = Some(duration);
        self
    }

    /// Sets the kind and tenant.
    #[doc(hidden)]
    pub fn set_names(&mut self, kind: Option<&Arc<str>>, tenant: Option<&Arc<str>>) {
        self.kind = kind.cloned().unwrap_or_default();
        self.tenant = tenant.cloned();
    }

    /// Returns the kind.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Returns the [size](Self::size_bytes) of the input, if it is set.
    #[must_use]
    pub fn input_bytes(&self) -> Option<u64> {
        self.size_bytes
    }

    pub(super) fn size_mib(&self) -> Option<f64> {
        self.size_bytes.map(|bytes| bytes as f64 / f64::from(1 << 20))
    }

    pub(super) fn estimate_s(&self) -> Option<f64> {
        self.estimate.map(|estimate| estimate.as_secs_f64()).filter(|estimate| *estimate > 0.0)
    }

    /// Returns the key of each group of similar tasks that this task belongs to, from the most
    /// specific group to the group of all tasks.
    pub(super) fn keys(&self) -> [u64; LEVELS] {
        let doublings = |bytes: u64| u64::from(bytes.max(1).ilog2()) | 1 << 63;
        let shape = self.shape.or(self.size_bytes.map(doublings)).map(u64::to_le_bytes);
        let shape = shape.as_ref().map(|shape| &shape[..]);
        let tenant = self.tenant.as_deref().map(str::as_bytes);
        let kind = Some(self.kind.as_bytes());
        [
            hash([kind, tenant, shape]),
            hash([kind, tenant, None]),
            hash([kind, None, shape]),
            hash([kind, None, None]),
            hash([None, None, None]),
        ]
    }
}

/// A hash that is stable across versions, because it is saved: FNV-1a (Fowler, Noll & Vo), with the
/// last step of SplitMix64 to mix all bits.
fn hash(parts: [Option<&[u8]>; 3]) -> u64 {
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    for part in parts {
        // Marks the end of a part, so that `ab` and `c` differ from `a` and `bc`.
        add(u8::from(part.is_some()));
        part.unwrap_or_default().iter().for_each(|byte| add(*byte));
        (part.map_or(0, <[u8]>::len) as u64).to_le_bytes().into_iter().for_each(&mut add);
    }
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_differ_by_what_tasks_have_in_common() {
        let task = TaskProfile::new("a").tenant("b").size_bytes(1000);
        let [fine, tenant, shape, kind, all] = task.keys();
        assert_eq!(TaskProfile::new("a").tenant("b").size_bytes(1023).keys()[0], fine);
        assert_ne!(TaskProfile::new("a").tenant("b").size_bytes(1024).keys()[0], fine);
        assert_eq!(TaskProfile::new("a").tenant("b").keys()[1], tenant);
        assert_eq!(TaskProfile::new("a").size_bytes(1000).keys()[2], shape);
        assert_eq!(TaskProfile::new("a").keys(), [kind, kind, kind, kind, all]);
        assert_ne!(TaskProfile::new("ab").keys()[0], TaskProfile::new("a").tenant("b").keys()[0]);
    }

    #[test]
    fn what_was_saved_is_found_again() {
        assert_eq!(TaskProfile::new("xz").keys()[3], 15_852_740_703_408_453_472);
    }
}
