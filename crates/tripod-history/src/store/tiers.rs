//! The blocks of each tier, and which of them to use for which time.

use std::sync::Arc;

use super::block::Block;
use super::column::RowLayout;
use super::row::{Row, Rows};
use super::span::{Open, Span, without_holes};

/// The blocks of one tier, in the order of [`Block::rank`].
#[derive(Debug)]
pub(super) struct TierBlocks {
    pub(super) step_ms: i64,
    pub(super) keep_ms: i64,
    /// Times of rows that are in the finer tiers, and not in a block of this one yet.
    pub(super) pending: Vec<Span>,
    pub(super) blocks: Vec<Arc<Block>>,
}

impl TierBlocks {
    pub(super) fn insert(&mut self, block: Arc<Block>) {
        let place = self.blocks.partition_point(|other| other.rank() <= block.rank());
        self.blocks.insert(place, block);
    }
}

/// All tiers, finest first.
#[derive(Debug)]
pub(super) struct Tiers {
    pub(super) all: Vec<TierBlocks>,
}

/// Points to read: from one source, in some time ranges.
#[derive(Debug)]
pub(super) struct SourceRanges {
    pub(super) points: Points,
    pub(super) spans: Vec<Span>,
}

#[derive(Debug)]
pub(super) enum Points {
    Block(Arc<Block>),
    Rows(RowLayout, Vec<Arc<Row>>),
}

impl SourceRanges {
    pub(super) fn takes(&self, time_ms: i64) -> bool {
        self.spans.iter().any(|span| span.contains(time_ms))
    }
}

impl Tiers {
    pub(super) fn blocks(&self) -> impl Iterator<Item = &Arc<Block>> {
        self.all.iter().flat_map(|tier_blocks| &tier_blocks.blocks)
    }

    /// Decides where to read the points of a time range, so that each time has one source.
    ///
    /// The coarsest tier with at most `step_ms` between points comes first. Times that it does not
    /// cover are read from finer tiers, which have more recent points, and then from coarser ones,
    /// which reach further back. Within a tier, newer blocks take precedence: a merged block over
    /// its parts, and recordings after a clock correction over earlier ones.
    pub(super) fn plan(&self, newest: &Rows, whole: Span, step_ms: i64) -> Vec<SourceRanges> {
        let first =
            self.all.iter().rposition(|tier_blocks| tier_blocks.step_ms <= step_ms).unwrap_or(0);
        let mut open = Open::new(whole);
        let mut pieces = Vec::new();
        for tier in (0..=first).rev().chain(first + 1..self.all.len()) {
            if tier == 0 {
                plan_rows(newest, &mut open, &mut pieces);
            }
            let newer = self.newer_than_blocks(tier, newest);
            let newer: Vec<_> = newer.flat_map(|span| open.take(span)).collect();
            for block in self.all[tier].blocks.iter().rev().filter(|block| !block.is_damaged()) {
                let spans: Vec<_> = block.covers.iter().flat_map(|span| open.take(*span)).collect();
                if !spans.is_empty() {
                    pieces.push(SourceRanges { points: Points::Block(Arc::clone(block)), spans });
                }
            }
            open.give_back(newer);
        }
        pieces
    }

    /// Records the times of `rows` as pending in `tier`. The rows have become blocks of the next
    /// finer tier, and are about to be fed to this tier's downsampler.
    pub(super) fn note_pending(&mut self, tier: usize, rows: &Rows) {
        if let Some(tier_blocks) = self.all.get_mut(tier) {
            tier_blocks.pending.extend(spans_of(&rows.rows));
        }
    }

    /// The time ranges that finer tiers have recorded since the last block of `tier`. If the clock
    /// was set back, older blocks cover these times too, but with outdated points.
    fn newer_than_blocks<'a>(
        &'a self,
        tier: usize,
        newest: &'a Rows,
    ) -> impl Iterator<Item = Span> + 'a {
        let rows = if tier > 0 { spans_of(&newest.rows) } else { Vec::new() };
        let pending = self.all[..=tier].iter().flat_map(|tier_blocks| &tier_blocks.pending);
        rows.into_iter().chain(pending.copied())
    }
}

/// The time ranges that `rows` cover, in the order in which the rows were recorded.
fn spans_of(rows: &[Arc<Row>]) -> Vec<Span> {
    without_holes(rows.iter().map(|row| row.time_ms), 0)
}

fn plan_rows(newest: &Rows, open: &mut Open, pieces: &mut Vec<SourceRanges>) {
    for rows in newest.ascending().rev() {
        let spans: Vec<_> = spans_of(rows).into_iter().flat_map(|span| open.take(span)).collect();
        if !spans.is_empty() {
            let points = Points::Rows(Arc::clone(&newest.table), rows.to_vec());
            pieces.push(SourceRanges { points, spans });
        }
    }
}
