//! The sizes of pooled buffers.

mod scale;

use self::scale::{STEPS, longest, shortest, step};
use super::handle::{CLASSES_MAX, LEN_MAX, NO_CLASS};

/// Ascending buffer sizes in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SizeClasses {
    sizes: Box<[usize]>,
    /// For each step of the scale of lengths, the smallest class that any length of that step
    /// belongs to, or [`NO_CLASS`].
    first: [u8; STEPS],
    sure: SureClasses,
}

/// For each [`step`], the size class that all lengths of that step share, or [`NO_CLASS`] if they
/// belong to different classes. With the default sizes, the lengths of a step always share a class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SureClasses([u8; STEPS]);

impl SureClasses {
    /// The class of `len` if its step determines one, else [`NO_CLASS`]. Returns `None` for 0 and
    /// for lengths above `isize::MAX`.
    #[inline(always)]
    pub(crate) fn of(&self, len: usize) -> Option<usize> {
        (len.cast_signed() > 0).then(|| usize::from(self.0[step(len)]))
    }
}

/// Why a list of sizes is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SizeClassError {
    /// The list has no entry.
    #[error("the list of size classes is empty")]
    Empty,
    /// A class has size 0.
    #[error("size class {index} has 0 bytes")]
    Zero {
        /// Position in the list, from 0.
        index: usize,
    },
    /// A class is larger than any allocation.
    #[error("size class {index} has {size_bytes} bytes, above the maximum of {max_bytes}")]
    TooLarge {
        /// Position in the list, from 0.
        index: usize,
        /// The size asked for, in bytes.
        size_bytes: usize,
        /// The largest possible size, in bytes.
        max_bytes: usize,
    },
    /// There are too many classes.
    #[error("there are too many size classes; the maximum is {max}")]
    TooMany {
        /// The highest possible number of classes.
        max: usize,
    },
    /// A class is not larger than the one before it.
    #[error(
        "size class {index} has {size_bytes} bytes, not more than the previous one with {previous_bytes}"
    )]
    NotAscending {
        /// Position in the list, from 0.
        index: usize,
        /// The size asked for, in bytes.
        size_bytes: usize,
        /// The size of the previous class, in bytes.
        previous_bytes: usize,
    },
}

const SMALLEST: usize = 64;
#[cfg(not(loom))]
const DOUBLINGS: u32 = 20;
#[cfg(loom)]
const DOUBLINGS: u32 = 3;
const STEPS_PER_DOUBLING: usize = 4;

impl Default for SizeClasses {
    /// Four classes per doubling, 64 B to 64 MiB.
    ///
    /// The distance between two classes is a quarter of the power of two below them. A length just
    /// above a power of two wastes most: nearly one of five quarters, which is less than 1/5.
    fn default() -> Self {
        let steps = (0..DOUBLINGS).flat_map(|doubling| {
            let base = SMALLEST << doubling;
            (0..STEPS_PER_DOUBLING).map(move |step| base + step * (base / STEPS_PER_DOUBLING))
        });
        Self::of(steps.chain([SMALLEST << DOUBLINGS]).collect())
    }
}

impl SizeClasses {
    pub(crate) fn new(sizes: impl IntoIterator<Item = usize>) -> Result<Self, SizeClassError> {
        let sizes: Box<[usize]> = sizes.into_iter().take(CLASSES_MAX + 1).collect();
        let mut previous_bytes = 0;
        for (index, &size_bytes) in sizes.iter().enumerate() {
            if size_bytes == 0 {
                return Err(SizeClassError::Zero { index });
            }
            if size_bytes > LEN_MAX {
                return Err(SizeClassError::TooLarge { index, size_bytes, max_bytes: LEN_MAX });
            }
            if size_bytes <= previous_bytes {
                return Err(SizeClassError::NotAscending { index, size_bytes, previous_bytes });
            }
            previous_bytes = size_bytes;
        }
        match sizes.len() {
            0 => Err(SizeClassError::Empty),
            1..=CLASSES_MAX => Ok(Self::of(sizes)),
            _ => Err(SizeClassError::TooMany { max: CLASSES_MAX }),
        }
    }

    /// Builds the lookup tables. `sizes` must be ascending and not empty.
    fn of(sizes: Box<[usize]>) -> Self {
        let class = |len| {
            let class = sizes.partition_point(|&size| size < len);
            if class < sizes.len() { class as u8 } else { NO_CLASS as u8 }
        };
        let first: [u8; STEPS] = std::array::from_fn(|step| class(shortest(step)));
        // A class that holds the longest length of a step holds all its lengths (proof
        // `length_is_within_its_step`).
        let sure =
            |step| if first[step] == class(longest(step)) { first[step] } else { NO_CLASS as u8 };
        let sure = SureClasses(std::array::from_fn(sure));
        Self { sizes, first, sure }
    }

    pub(crate) fn count(&self) -> usize {
        self.sizes.len()
    }

    #[inline(always)]
    pub(crate) fn size(&self, class: usize) -> usize {
        self.sizes[class]
    }

    pub(crate) fn sizes(&self) -> &[usize] {
        &self.sizes
    }

    pub(crate) fn sure(&self) -> &SureClasses {
        &self.sure
    }

    /// The smallest class that holds `len` bytes; `None` above the largest.
    pub(crate) fn class_of(&self, len: usize) -> Option<usize> {
        let first = if len > LEN_MAX { return None } else { self.first[step(len.max(1))] };
        let mut class = usize::from(first);
        while *self.sizes.get(class)? < len {
            class += 1;
        }
        Some(class)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(classes: &SizeClasses, len: usize) {
        let expected = classes.sizes.iter().position(|&size| size >= len);
        assert_eq!(classes.class_of(len), expected, "{len} in {:?}", classes.sizes);
        let sure = classes.sure.of(len).filter(|&class| class != NO_CLASS);
        let is_right = sure.is_none() || sure == expected;
        assert!(is_right, "{len} has class {sure:?} in {:?}", classes.sizes);
    }

    #[test]
    fn the_class_of_a_length_is_the_smallest_that_holds_it() {
        let lists: [&[usize]; 7] = [
            &[1],
            &[100],
            &[64, 65, 66, 67, 4096],
            &[1, 2, 3, 60, 64, 100, 1_000_000],
            &[4096, 65536],
            &[4096, 4097, 5000, 5119, 5120, 5121],
            &[7, LEN_MAX],
        ];
        let lists = lists.map(|sizes| SizeClasses::new(sizes.iter().copied()).unwrap());
        for classes in lists.into_iter().chain([SizeClasses::default()]) {
            let near = classes.sizes.iter().flat_map(|&size| [size - 1, size, size + 1]);
            let scale = (0..60).flat_map(|bit| (0..8).map(move |part| (8 + part) << bit >> 3));
            for len in near.chain(scale).chain(0..200).chain([LEN_MAX, usize::MAX]) {
                check(&classes, len);
            }
        }
    }

    #[test]
    fn a_step_tells_the_class_of_every_length_with_the_default_sizes() {
        let classes = SizeClasses::default();
        let largest = *classes.sizes.last().unwrap();
        for &size in &classes.sizes {
            for len in [size - size / 5, size - 1, size, size + 1]
                .into_iter()
                .filter(|&len| len <= largest)
            {
                assert_eq!(classes.sure.of(len), classes.class_of(len), "{len}");
            }
        }
        (1..5_000).for_each(|len| assert_eq!(classes.sure.of(len), classes.class_of(len)));
        for len in [largest + 1, isize::MAX as usize] {
            assert_eq!(classes.sure.of(len), Some(NO_CLASS), "{len}");
        }
        for len in [0, isize::MAX as usize + 1, usize::MAX] {
            assert_eq!(classes.sure.of(len), None, "{len}");
        }
    }
}
