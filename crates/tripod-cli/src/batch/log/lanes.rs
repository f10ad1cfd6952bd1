//! Packs spans of time into lanes, as few as possible.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The lane of each span, from 0: the lowest that is free at its start.
///
/// The spans are given as start and end, in the order of their starts. A span may begin in the very
/// moment in which another ends.
pub(super) fn pack(spans: impl IntoIterator<Item = (u64, u64)>) -> Vec<u32> {
    let mut busy = BinaryHeap::new();
    let mut free = BinaryHeap::new();
    let mut lanes_count = 0;
    let lane_of = |(start, end): (u64, u64)| {
        while let Some(&Reverse((free_from, lane))) = busy.peek()
            && free_from <= start
        {
            busy.pop();
            free.push(Reverse(lane));
        }
        let lane = free.pop().map_or(lanes_count, |Reverse(lane)| lane);
        lanes_count = lanes_count.max(lane + 1);
        busy.push(Reverse((end, lane)));
        lane
    };
    spans.into_iter().map(lane_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_takes_the_lowest_lane_that_is_free() {
        assert_eq!(
            pack([(0, 10), (0, 5), (1, 3), (4, 9), (5, 6), (6, 7), (10, 11)]),
            [0, 1, 2, 2, 1, 1, 0]
        );
    }

    #[test]
    fn spans_without_length_share_a_lane() {
        assert_eq!(pack([(3, 3), (3, 3), (3, 4), (3, 3)]), [0, 0, 0, 1]);
        assert_eq!(pack([]), [0_u32; 0]);
    }
}
