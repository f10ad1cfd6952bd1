//! A set of tasks, by their positions.

use std::ops::Range;

/// A set of positions, stored as ranges. The tasks of a matrix are neighbours, and each task of
/// another matrix may depend on all of them.
#[derive(Debug, Clone, Default)]
pub struct Positions(Vec<Range<usize>>);

impl Positions {
    /// Adds a position, which must be higher than all positions in the set.
    pub fn push(&mut self, position: usize) {
        match self.0.last_mut() {
            Some(last) if last.end == position => last.end += 1,
            _ => self.0.push(position..position + 1),
        }
    }

    /// The positions, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().cloned().flatten()
    }

    /// The numbers of the tasks in a run, which begin at 1.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.iter().map(|position| position as u64 + 1)
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(Range::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<usize> for Positions {
    /// Takes positions in any order, and with repetitions.
    fn from_iter<I: IntoIterator<Item = usize>>(positions: I) -> Self {
        let mut all = Self::default();
        positions.into_iter().for_each(|position| all.push(position));
        all.0.sort_unstable_by_key(|range| range.start);
        all.0.dedup_by(|next, last| {
            let is_joined = next.start <= last.end;
            if is_joined {
                last.end = last.end.max(next.end);
            }
            is_joined
        });
        all.0.shrink_to_fit();
        all
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn it_is_a_set_with_one_range_for_each_run_of_neighbours() {
        for digits in 0..6_usize.pow(5) {
            let list = (0..5).map(|place| digits / 6_usize.pow(place) % 6);
            let own = Positions::from_iter(list.clone());
            let set = BTreeSet::from_iter(list);
            assert!(own.iter().eq(set.iter().copied()), "{own:?} {set:?}");
            let runs = set.iter().filter(|position| !set.contains(&(**position + 1))).count();
            assert_eq!((own.len(), own.0.len()), (set.len(), runs), "{own:?}");
        }
    }
}
