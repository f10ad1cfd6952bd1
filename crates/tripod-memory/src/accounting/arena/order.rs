//! Regions with idle spans, by rank, then age, then number.
//!
//! A treap whose nodes are stored in one vector, indexed by region, so that changes do not
//! allocate. Memory for a node is [allocated](Order::make_room) when its region is added, where an
//! allocation can still fail. With the standard library's sets, returning a slot could fail. The
//! priority of a node is a permutation of its region number, so priorities are unique.

/// No node.
const NONE: u32 = u32::MAX;

/// `(rank, oldest stamp, region)`.
pub(super) type RegionOrderKey = (u8, u64, u32);

#[derive(Debug)]
pub(super) struct Order {
    nodes: Vec<Node>,
    root: u32,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    rank: u8,
    oldest: u64,
    left: u32,
    right: u32,
}

/// Where a node is attached.
#[derive(Clone, Copy, Debug)]
enum Link {
    Root,
    Left(u32),
    Right(u32),
}

impl Order {
    pub(super) fn new() -> Self {
        Self { nodes: Vec::new(), root: NONE }
    }

    /// Allocates nodes for regions `0..count`; false if there is no memory.
    #[must_use]
    pub(super) fn make_room(&mut self, count: u32) -> bool {
        let missing = (count as usize).saturating_sub(self.nodes.len());
        let has_room = self.nodes.try_reserve(missing).is_ok();
        if has_room {
            let node = Node { rank: 0, oldest: 0, left: NONE, right: NONE };
            self.nodes.extend(std::iter::repeat_n(node, missing));
        }
        has_room
    }

    /// Adds a key that is not in the set. [`make_room`](Self::make_room) must have covered its
    /// region.
    pub(super) fn insert(&mut self, key: RegionOrderKey) {
        let (rank, oldest, region) = key;
        self.nodes[region as usize] = Node { rank, oldest, left: NONE, right: NONE };
        // The new node takes the place of the first node on its path that has a lower priority. The
        // subtree at that place is split into the new node's two children.
        let (place, mut at) = self.seek(key, |at| priority(at) < priority(region));
        self.put(place, region);
        let mut before = Link::Left(region);
        let mut after = Link::Right(region);
        while at != NONE {
            let Node { left, right, .. } = self.nodes[at as usize];
            if self.key(at) < key {
                self.put(before, at);
                (before, at) = (Link::Right(at), right);
            } else {
                self.put(after, at);
                (after, at) = (Link::Left(at), left);
            }
        }
        self.put(before, NONE);
        self.put(after, NONE);
    }

    /// Removes a key that is in the set.
    pub(super) fn remove(&mut self, key: RegionOrderKey) {
        let (mut place, at) = self.seek(key, |at| at == key.2);
        debug_assert_eq!(at, key.2, "it is here");
        // The children move up; of two, the one with the higher priority becomes the parent.
        let Node { mut left, mut right, .. } = self.nodes[at as usize];
        while left != NONE && right != NONE {
            if priority(left) > priority(right) {
                self.put(place, left);
                (place, left) = (Link::Right(left), self.nodes[left as usize].right);
            } else {
                self.put(place, right);
                (place, right) = (Link::Left(right), self.nodes[right as usize].left);
            }
        }
        self.put(place, if left == NONE { right } else { left });
    }

    /// Returns the first key whose rank is at least `rank`.
    pub(super) fn first_from(&self, rank: u8) -> Option<RegionOrderKey> {
        let mut at = self.root;
        let mut first = None;
        while at != NONE {
            let key = self.key(at);
            if key.0 >= rank {
                first = Some(key);
                at = self.nodes[at as usize].left;
            } else {
                at = self.nodes[at as usize].right;
            }
        }
        first
    }

    fn key(&self, at: u32) -> RegionOrderKey {
        let node = &self.nodes[at as usize];
        (node.rank, node.oldest, at)
    }

    /// Descends from the root towards `key` until `is_there` holds or the path ends. Returns that
    /// position and the node there.
    fn seek(&self, key: RegionOrderKey, is_there: impl Fn(u32) -> bool) -> (Link, u32) {
        let mut place = Link::Root;
        let mut at = self.root;
        while at != NONE && !is_there(at) {
            let Node { left, right, .. } = self.nodes[at as usize];
            (place, at) =
                if self.key(at) < key { (Link::Right(at), right) } else { (Link::Left(at), left) };
        }
        (place, at)
    }

    fn put(&mut self, place: Link, node: u32) {
        match place {
            Link::Root => self.root = node,
            Link::Left(above) => self.nodes[above as usize].left = node,
            Link::Right(above) => self.nodes[above as usize].right = node,
        }
    }
}

/// Permutes the region number. Each step is invertible, so priorities are unique.
fn priority(region: u32) -> u32 {
    let mixed = (region ^ region >> 16).wrapping_mul(0x85eb_ca6b);
    (mixed ^ mixed >> 13).wrapping_mul(0xc2b2_ae35)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fastrand::Rng;

    use super::*;

    impl Order {
        fn depth(&self, at: u32) -> usize {
            if at == NONE {
                return 0;
            }
            let Node { left, right, .. } = self.nodes[at as usize];
            1 + self.depth(left).max(self.depth(right))
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "nothing unsafe here, and slow")]
    fn it_is_a_set_in_order_and_not_deep() {
        const REGIONS: u32 = 5000;
        let mut order = Order::new();
        let mut model = BTreeSet::new();
        let mut random = Rng::with_seed(42);
        let mut keys: Vec<Option<RegionOrderKey>> = vec![None; REGIONS as usize];
        assert!(order.make_room(REGIONS));
        for step in 0..100_000_u64 {
            let region = random.u32(..REGIONS);
            if let Some(key) = keys[region as usize].take() {
                order.remove(key);
                model.remove(&key);
            }
            if random.u64(..4) > 0 {
                // Ages increase over time, which is the worst case for a tree without balancing.
                let key = (random.u8(..64), step / 100, region);
                keys[region as usize] = Some(key);
                order.insert(key);
                model.insert(key);
            }
            let from = random.u8(..65);
            let expected = model.range((from, 0, 0)..).next().copied();
            assert_eq!(order.first_from(from), expected, "step {step}");
        }
        let depth = order.depth(order.root);
        assert!(depth < 40, "{} keys are {depth} deep", model.len());
    }
}
