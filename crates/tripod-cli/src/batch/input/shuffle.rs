//! Puts arguments into random order.

use std::hash::{BuildHasher, RandomState};

/// Shuffles `items`, differently each time.
///
/// Fisher and Yates, with a small generator (Marsaglia's xorshift) that the hash keys of the standard library seed.
pub(crate) fn shuffle<T>(items: &mut [T]) {
    let mut state = RandomState::new().hash_one(items.len()) | 1;
    for last in (1..items.len()).rev() {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let other = state % (last as u64 + 1);
        items.swap(last, usize::try_from(other).expect("it is below the length"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_stays_once_and_few_keep_their_place() {
        let mut items: Vec<usize> = (0..1000).collect();
        shuffle(&mut items);
        let kept = items.iter().enumerate().filter(|(place, item)| place == *item).count();
        assert!(kept < 30, "{kept} of 1000 are where they were");
        items.sort_unstable();
        assert!(items.iter().copied().eq(0..1000));
    }
}
