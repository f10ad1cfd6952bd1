//! Packs spans of time into lanes, as few as possible.

/// Returns the lane of each span, counted from 0. A span gets the lowest lane that is free at its
/// start.
///
/// The spans are given as start and end, in the order of their starts. A span may begin in the very
/// moment in which another ends.
pub(super) fn pack(spans: impl IntoIterator<Item = (u64, u64)>) -> Vec<u32> {
    // The end of the last span in each lane.
    let mut ends: Vec<u64> = Vec::new();
    let lane_of = |(start, end): (u64, u64)| {
        let lane = ends.iter().position(|end| *end <= start).unwrap_or(ends.len());
        ends.resize(ends.len().max(lane + 1), 0);
        ends[lane] = end;
        lane as u32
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
