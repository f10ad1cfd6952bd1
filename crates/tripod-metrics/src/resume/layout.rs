//! Describes the cells of a family as bytes that two processes can compare.
//!
//! Two families of one name are the same only if these bytes are equal, so a program that starts
//! with other buckets starts from zero.

use crate::cells::BLOCK_HEAD;
use crate::definition::SeriesType;
use crate::exponential::Scale;

const COUNTER: u8 = 1;
const FLOAT_COUNTER: u8 = 2;
const GAUGE: u8 = 3;
const CLASSIC: u8 = 4;
const EXPONENTIAL: u8 = 5;
const SUMMARY: u8 = 6;

/// The key of the only block of a series.
pub(crate) const KEY_ONLY: u32 = 0;

/// The key of the zero bucket of an exponential series.
pub(crate) const KEY_ZERO: u32 = 2 << 16;

/// The key of a page of an exponential series; `side` is 0 for positive values, 1 for negative
/// ones.
pub(crate) fn page_key(side: u32, page: usize) -> u32 {
    side << 16 | page as u32
}

/// The type of a block of cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Numbers {
    Whole,
    Fraction,
    Block { counts: usize },
}

impl Numbers {
    /// The number of consecutive cells.
    pub(super) fn width(self) -> usize {
        match self {
            Self::Whole | Self::Fraction => 1,
            Self::Block { counts } => BLOCK_HEAD + counts,
        }
    }
}

/// The layout of a shape.
pub(super) fn of(shape: &SeriesType) -> Vec<u8> {
    match shape {
        SeriesType::Counter => vec![COUNTER],
        SeriesType::FloatCounter => vec![FLOAT_COUNTER],
        SeriesType::Gauge => vec![GAUGE],
        SeriesType::Classic(bounds) => {
            let bounds = bounds.finite().iter().flat_map(|bound| bound.to_le_bytes());
            [CLASSIC].into_iter().chain(bounds).collect()
        }
        SeriesType::Exponential(schema) => scaled(EXPONENTIAL, Scale::of_schema(*schema)),
        SeriesType::Summary(_) => scaled(SUMMARY, Scale::of_summaries()),
    }
}

/// The layout of exponential buckets: `kind`, then every parameter of the scale that determines the
/// bucket and page of a value.
fn scaled(kind: u8, scale: &Scale) -> Vec<u8> {
    let bytes = [scale.per_doubling() as u8, scale.page_buckets() as u8];
    let pages = (scale.pages() as u16).to_le_bytes();
    [kind].into_iter().chain(bytes).chain(pages).chain(Scale::SMALLEST.to_le_bytes()).collect()
}

/// The type of the block with this key, in a family of this layout; `None` if there is no such
/// block.
pub(super) fn numbers(layout: &[u8], key: u32) -> Option<Numbers> {
    let (kind, rest) = layout.split_first()?;
    match *kind {
        COUNTER if key == KEY_ONLY => Some(Numbers::Whole),
        FLOAT_COUNTER if key == KEY_ONLY => Some(Numbers::Fraction),
        CLASSIC if key == KEY_ONLY => Some(Numbers::Block { counts: rest.len() / 8 + 1 }),
        EXPONENTIAL | SUMMARY if key == KEY_ZERO => Some(Numbers::Block { counts: 1 }),
        EXPONENTIAL | SUMMARY if key < KEY_ZERO => {
            let [_, buckets, pages @ ..] = rest.first_chunk::<4>()?;
            let is_page = key & 0xffff < u32::from(u16::from_le_bytes(*pages));
            is_page.then_some(Numbers::Block { counts: usize::from(*buckets) })
        }
        _ => None,
    }
}
