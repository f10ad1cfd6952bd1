//! The state that results from the records of a series file.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::io;

use super::layout::{self, Numbers};
use super::record::{ResumeRecord, Torn, ValuesAt};
use crate::cells::{BLOCK_HEAD, Block, CHUNK_CELLS, Cells, FloatTotal, RecoveredBlock, Slot};

/// All families and series that the files of a directory describe.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Inventory {
    pub(super) constant: String,
    pub(super) families: BTreeMap<u32, StoredFamily>,
    pub(super) series: BTreeMap<u64, Series>,
    /// The pages of each group, in the order in which they were added.
    pages: BTreeMap<u32, Vec<u32>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct StoredFamily {
    pub(super) name: String,
    pub(super) layout: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Series {
    pub(super) family: u32,
    pub(super) created_ms: u64,
    /// When the first of the latest processes that did not use the series found it.
    pub(super) unused_since_ms: Option<u64>,
    pub(super) text: String,
    /// Where the values of each block are, by block key.
    pub(super) blocks: BTreeMap<u32, ValuesAt>,
}

/// Why values could not be recovered.
#[derive(Debug)]
pub(super) enum Unusable {
    Torn,
    Contradiction(&'static str),
    Io(io::Error),
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Torn => f.write_str("a record is damaged"),
            Self::Contradiction(what) => f.write_str(what),
            Self::Io(error) => error.fmt(f),
        }
    }
}

impl Error for Unusable {}

impl From<io::Error> for Unusable {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<Torn> for Unusable {
    fn from(_: Torn) -> Self {
        Self::Torn
    }
}

/// A block in the cells file, with the series that it belongs to.
struct Located {
    slot: Slot,
    numbers: Numbers,
    series: u64,
    key: u32,
}

impl Inventory {
    /// Reads records up to the end of `bytes`.
    pub(super) fn read(mut bytes: &[u8]) -> Result<Self, Unusable> {
        let mut inventory = Self::default();
        while let Some(record) = ResumeRecord::read(&mut bytes)? {
            inventory.apply(record);
        }
        Ok(inventory)
    }

    pub(super) fn apply(&mut self, record: ResumeRecord) {
        match record {
            ResumeRecord::Constant(text) => self.constant = text,
            ResumeRecord::Family { id, name, layout } => {
                let is_replaced = |family: &StoredFamily| family.name == name;
                if let Some((old, _)) = self.families.iter().find(|(_, own)| is_replaced(own)) {
                    let old = *old;
                    self.families.remove(&old);
                    self.series.retain(|_, series| series.family != old);
                }
                self.families.insert(id, StoredFamily { name, layout });
            }
            ResumeRecord::Series { id, family, created_ms, text } => {
                if self.families.contains_key(&family) {
                    let blocks = BTreeMap::new();
                    let series = Series { family, created_ms, unused_since_ms: None, text, blocks };
                    self.series.insert(id, series);
                }
            }
            // A block of a series that was removed is ignored.
            ResumeRecord::Block { series, key, place } => {
                if let Some(series) = self.series.get_mut(&series) {
                    series.blocks.insert(key, place);
                }
            }
            ResumeRecord::Page { page, group } => self.pages.entry(group).or_default().push(page),
            ResumeRecord::Gone { series } => drop(self.series.remove(&series)),
            ResumeRecord::Unused { series, since_ms } => self.set_unused(series, Some(since_ms)),
            ResumeRecord::Used { series } => self.set_unused(series, None),
        }
    }

    fn set_unused(&mut self, series: u64, since_ms: Option<u64>) {
        if let Some(series) = self.series.get_mut(&series) {
            series.unused_since_ms = since_ms;
        }
    }

    /// Returns the shortest records that result in the same state.
    pub(super) fn write(&self) -> Vec<u8> {
        let mut out = Vec::new();
        ResumeRecord::Constant(self.constant.clone()).write(&mut out);
        for (id, StoredFamily { name, layout }) in &self.families {
            let name = name.clone();
            let layout = layout.clone();
            ResumeRecord::Family { id: *id, name, layout }.write(&mut out);
        }
        for (group, pages) in &self.pages {
            pages
                .iter()
                .for_each(|page| ResumeRecord::Page { page: *page, group: *group }.write(&mut out));
        }
        for (id, series) in &self.series {
            let Series { family, created_ms, unused_since_ms, text, blocks } = series;
            let text = text.clone();
            ResumeRecord::Series { id: *id, family: *family, created_ms: *created_ms, text }
                .write(&mut out);
            if let Some(since_ms) = *unused_since_ms {
                ResumeRecord::Unused { series: *id, since_ms }.write(&mut out);
            }
            for (key, place) in blocks {
                ResumeRecord::Block { series: *id, key: *key, place: place.clone() }
                    .write(&mut out);
            }
        }
        out
    }

    /// Copies all values from the cells file into the inventory, so that the inventory no longer
    /// refers to cells. `page` reads one page of that file.
    pub(super) fn settle(
        &mut self,
        mut page: impl FnMut(u32) -> io::Result<[u64; CHUNK_CELLS]>,
    ) -> Result<(), Unusable> {
        let located = self.located()?;
        let pages = std::mem::take(&mut self.pages);
        for of_group in located.chunk_by(|a, b| a.slot.group() == b.slot.group()) {
            let own = pages.get(&(of_group[0].slot.group() as u32));
            let chunks: io::Result<Vec<_>> =
                own.into_iter().flatten().map(|at| page(*at)).collect();
            let chunks = chunks?;
            for Located { slot, numbers, series, key } in of_group {
                let place = ValuesAt::Here(total(&chunks, slot.cell(), *numbers)?);
                if let Some(series) = self.series.get_mut(series) {
                    series.blocks.insert(*key, place);
                }
            }
        }
        let Self { families, series, .. } = self;
        families.retain(|id, _| series.values().any(|series| series.family == *id));
        Ok(())
    }

    /// Returns a copy that contains the current values of `cells`, instead of referring to them.
    pub(super) fn with_values(&self, cells: &Cells) -> Self {
        let mut copy = self.clone();
        for series in copy.series.values_mut() {
            let layout = &self.families[&series.family].layout;
            for (key, place) in &mut series.blocks {
                if let (ValuesAt::Slot(raw), Some(numbers)) =
                    (&*place, layout::numbers(layout, *key))
                {
                    *place = ValuesAt::Here(read_live(cells, Slot::from_raw(*raw), numbers));
                }
            }
        }
        copy
    }

    /// The blocks in the cells, by slot. Checks that each fits its family and that none overlap.
    fn located(&self) -> Result<Vec<Located>, Unusable> {
        let mut located = Vec::new();
        for (id, series) in &self.series {
            let layout = &self.families[&series.family].layout;
            for (key, place) in &series.blocks {
                let numbers = layout::numbers(layout, *key);
                let numbers = numbers
                    .ok_or(Unusable::Contradiction("a block does not belong to its family"))?;
                match place {
                    ValuesAt::Slot(raw) => {
                        let slot = Slot::from_raw(*raw);
                        located.push(Located { slot, numbers, series: *id, key: *key });
                    }
                    ValuesAt::Here(cells) if cells.len() == numbers.width() => {}
                    ValuesAt::Here(_) => {
                        return Err(Unusable::Contradiction("a block has the wrong length"));
                    }
                }
            }
        }
        located.sort_unstable_by_key(|located| located.slot);
        let ends = |located: &Located| located.slot.to_raw() as usize + located.numbers.width();
        let is_apart =
            located.windows(2).all(|pair| ends(&pair[0]) <= pair[1].slot.to_raw() as usize);
        let fits = |located: &Located| located.slot.cell() + located.numbers.width() <= CHUNK_CELLS;
        if is_apart && located.iter().all(fits) {
            return Ok(located);
        }
        Err(Unusable::Contradiction("two series share a cell"))
    }
}

/// The total over all chunks, as the process itself would have read it. Floats are added in the
/// same order, so that every bit of a sum matches.
fn total(
    chunks: &[[u64; CHUNK_CELLS]],
    cell: usize,
    numbers: Numbers,
) -> Result<Vec<u64>, Unusable> {
    match numbers {
        Numbers::Whole => {
            Ok(vec![chunks.iter().map(|chunk| chunk[cell]).fold(0, u64::wrapping_add)])
        }
        Numbers::Fraction => {
            let sum = total_of(chunks.iter().map(|chunk| f64::from_bits(chunk[cell])));
            Ok(vec![sum.to_bits()])
        }
        Numbers::Block { counts } => {
            let blocks: Option<Vec<RecoveredBlock<'_>>> = chunks
                .iter()
                .map(|chunk| RecoveredBlock::of(&chunk[cell..][..BLOCK_HEAD + counts]))
                .collect();
            let blocks =
                blocks.ok_or(Unusable::Contradiction("the counts of a block are inconsistent"))?;
            let count_at =
                |at| blocks.iter().map(|block| block.counts[at]).fold(0, u64::wrapping_add);
            let counts: Vec<u64> = (0..counts).map(count_at).collect();
            Ok(block_cells(&counts, total_of(blocks.iter().flat_map(|block| block.sums))))
        }
    }
}

/// As [`total`], from the cells of this process.
fn read_live(cells: &Cells, slot: Slot, numbers: Numbers) -> Vec<u64> {
    match numbers {
        Numbers::Whole => vec![cells.sum(slot)],
        Numbers::Fraction => vec![cells.sum_float(slot).to_bits()],
        Numbers::Block { counts } => {
            let mut counts = vec![0; counts];
            let sum = cells.read_block(slot, &mut counts);
            block_cells(&counts, sum)
        }
    }
}

/// The cells of a block that has these counts and this sum.
fn block_cells(counts: &[u64], sum: f64) -> Vec<u64> {
    let mut head = [0; BLOCK_HEAD];
    head[0] = counts.iter().copied().fold(0, u64::wrapping_add).wrapping_mul(2);
    head[Block::SUMS.start] = sum.to_bits();
    [&head, counts].concat()
}

/// Adds up floats in the same way as a reader of the live cells does.
fn total_of(numbers: impl Iterator<Item = f64>) -> f64 {
    let mut total = FloatTotal::default();
    numbers.for_each(|number| total.add(number));
    total.value()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNTER: &[u8] = &[1];
    const FLOAT_COUNTER: &[u8] = &[2];

    fn family(id: u32, name: &str, layout: &[u8]) -> ResumeRecord {
        ResumeRecord::Family { id, name: name.to_owned(), layout: layout.to_vec() }
    }

    fn series(id: u64, family: u32, text: &str) -> ResumeRecord {
        ResumeRecord::Series { id, family, created_ms: id, text: text.to_owned() }
    }

    fn block(series: u64, slot: u32) -> ResumeRecord {
        ResumeRecord::Block { series, key: 0, place: ValuesAt::Slot(slot) }
    }

    fn inventory(records: impl IntoIterator<Item = ResumeRecord>) -> Inventory {
        let mut inventory = Inventory::default();
        records.into_iter().for_each(|record| inventory.apply(record));
        inventory
    }

    /// The values of each series in a settled inventory, by family and labels.
    fn numbers(inventory: &Inventory) -> Vec<(&str, &str, &[u64])> {
        let mut all = Vec::new();
        for Series { family, text, blocks, .. } in inventory.series.values() {
            let Some(ValuesAt::Here(cells)) = blocks.get(&0) else { continue };
            all.push((&*inventory.families[family].name, &**text, &**cells));
        }
        all
    }

    /// A page whose cells contain their page number and index.
    fn page(page: u32) -> io::Result<[u64; CHUNK_CELLS]> {
        Ok(std::array::from_fn(|cell| u64::from(page) * 1000 + cell as u64))
    }

    #[test]
    fn written_anew_it_says_the_same() {
        let records = [
            ResumeRecord::Constant("a=\"b\"".to_owned()),
            family(3, "x_total", COUNTER),
            family(4, "y_total", FLOAT_COUNTER),
            ResumeRecord::Page { page: 9, group: 5 },
            ResumeRecord::Page { page: 2, group: 5 },
            series(1, 3, ""),
            series(2, 4, "q=\"1\""),
            block(1, 5 * CHUNK_CELLS as u32),
            ResumeRecord::Block { series: 2, key: 0, place: ValuesAt::Here(vec![7]) },
            ResumeRecord::Unused { series: 2, since_ms: 5 },
            series(3, 3, "gone"),
            ResumeRecord::Gone { series: 3 },
            block(3, 0),
        ];
        let inventory = inventory(records);
        assert_eq!(Inventory::read(&inventory.write()).unwrap(), inventory);
        assert_eq!(inventory.series.len(), 2);
    }

    #[test]
    fn totals_are_over_the_pages_of_the_group() {
        let start = 5 * CHUNK_CELLS as u32;
        let records = [
            family(0, "x_total", COUNTER),
            ResumeRecord::Page { page: 1, group: 5 },
            ResumeRecord::Page { page: 2, group: 6 },
            ResumeRecord::Page { page: 3, group: 5 },
            series(1, 0, "a"),
            block(1, start),
            series(2, 0, "b"),
            block(2, start + 7),
            series(3, 0, "c"),
            block(3, 7 * CHUNK_CELLS as u32),
        ];
        let mut inventory = inventory(records);
        inventory.settle(page).unwrap();
        let expected: [(&str, &str, &[u64]); 3] =
            [("x_total", "a", &[4000]), ("x_total", "b", &[4014]), ("x_total", "c", &[0])];
        assert_eq!(numbers(&inventory), expected);
        inventory.settle(|_| panic!("the cells are no longer needed")).unwrap();
    }

    #[test]
    fn fractions_are_added_as_a_reader_adds_them() {
        let fractions = [1e16_f64, 1.0, -1e16];
        let records = [0, 1, 2].map(|page| ResumeRecord::Page { page, group: 0 });
        let rest = [family(0, "x_total", FLOAT_COUNTER), series(1, 0, ""), block(1, 3)];
        let mut inventory = inventory(records.into_iter().chain(rest));
        inventory.settle(|page| Ok([fractions[page as usize].to_bits(); CHUNK_CELLS])).unwrap();
        assert_eq!(numbers(&inventory)[0].2, [1_f64.to_bits()], "rounded once");
    }

    #[test]
    fn a_family_of_another_layout_takes_the_series_with_it() {
        let records = [
            family(0, "x_total", COUNTER),
            series(1, 0, ""),
            family(1, "x_total", FLOAT_COUNTER),
            series(2, 1, ""),
            // This series belongs to the old family, so it is dropped.
            series(3, 0, "late"),
        ];
        assert_eq!(inventory(records).series.into_keys().collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn series_that_would_share_cells_are_refused() {
        let records = || {
            [
                family(0, "x_total", COUNTER),
                ResumeRecord::Family { id: 1, name: "h".to_owned(), layout: vec![4; 17] },
                series(1, 0, ""),
                series(2, 1, ""),
                block(2, 10),
            ]
        };
        for (slot, is_right) in [(9, true), (10, false), (16, false), (17, true)] {
            let settled = inventory(records().into_iter().chain([block(1, slot)])).settle(page);
            assert_eq!(settled.is_ok(), is_right, "{slot}: {settled:?}");
        }
        let beyond = inventory(records().into_iter().chain([block(2, CHUNK_CELLS as u32 - 5)]));
        assert!(beyond.located().is_err(), "a block does not continue in the next group");
    }
}
