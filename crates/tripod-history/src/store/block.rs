//! A block of a tier: its rows and series are in memory, its values in memory or in a file.
//!
//! A block never changes, but its bytes move once, from memory to a file.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::column::Column;
use super::disk::Disk;
use super::lock;
use super::row::{Row, Rows};
use super::span::{Span, without_holes};
use crate::codec::block::{BlockWriter, ColumnExtent, Descriptor};
use crate::codec::{BlockError, ColumnEncoder, Presence};

/// The number of slots gathered from the rows at once: a cache line of values.
const TILE: usize = 8;
/// If two wanted columns are at most this many bytes apart, one read fetches both and the bytes
/// between them.
const READ_GAP: u64 = 16 << 10;

#[derive(Debug)]
pub(super) struct Block {
    pub(super) descriptor: Descriptor,
    pub(super) times: Box<[i64]>,
    /// The time ranges for which queries use this block: the range in its descriptor, minus any
    /// long gaps between its rows.
    pub(super) covers: Box<[Span]>,
    pub(super) series: Arc<[Column]>,
    extents: Box<[ColumnExtent]>,
    body: Mutex<Body>,
    /// The length of the block's file.
    pub(super) bytes: u64,
    /// The memory of the labels of the series that end in this block. Only blocks keep those labels
    /// alive.
    ended_bytes: usize,
    /// Set by a reader that detects damage; the next `maintain` sets the file aside. No other data
    /// depends on it, so `Relaxed` is enough.
    damaged: AtomicBool,
}

#[derive(Debug, Clone)]
enum Body {
    Memory(Arc<[u8]>),
    File(PathBuf),
}

/// Why the values of a block could not be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The block is damaged, or its file is gone. If the file was merged or has expired in the
    /// meantime, no tier contains the block any more, so marking it as damaged has no effect.
    Damaged,
    /// The file cannot be read.
    Io(PathBuf, std::io::Error),
}

impl Block {
    /// Creates a block from ascending rows, or `None` if they have no values.
    pub(super) fn from_rows(
        rows: &[Arc<Row>],
        table: &[Option<Column>],
        descriptor: Descriptor,
    ) -> Option<Self> {
        let times: Box<[i64]> = rows.iter().map(|row| row.time_ms).collect();
        let mut writer = BlockWriter::new();
        let mut series = Vec::new();
        let mut ended_bytes = 0;
        let mut encoder = ColumnEncoder::default();
        let mut tile: [(Presence, Vec<f64>); TILE] = Default::default();
        let mut places = vec![0; rows.len()];
        for (number, columns) in table.chunks(TILE).enumerate() {
            gather(rows, &mut places, number * TILE, &mut tile[..columns.len()]);
            for (column, (presence, values)) in columns.iter().zip(&tile) {
                let Some(column) = column.as_ref().filter(|_| !values.is_empty()) else { continue };
                let fill = |out: &mut Vec<u8>| encoder.encode(values, out);
                writer.push(&column.labels, column.kind, presence, fill);
                series.push(column.clone());
                ended_bytes += column.ended_bytes(values);
            }
        }
        if series.is_empty() {
            return None;
        }
        let (bytes, extents) = writer.finish(&descriptor, &times);
        Some(Self::in_memory(descriptor, times, series.into(), extents, bytes, ended_bytes))
    }

    pub(super) fn in_memory(
        descriptor: Descriptor,
        times: Box<[i64]>,
        series: Arc<[Column]>,
        extents: Box<[ColumnExtent]>,
        bytes: Vec<u8>,
        ended_bytes: usize,
    ) -> Self {
        let len = bytes.len() as u64;
        let body = Body::Memory(bytes.into());
        Self { ended_bytes, ..Self::new(descriptor, times, series, extents, body, len) }
    }

    pub(super) fn in_file(
        descriptor: Descriptor,
        times: Box<[i64]>,
        series: Arc<[Column]>,
        extents: Box<[ColumnExtent]>,
        path: PathBuf,
        bytes: u64,
    ) -> Self {
        Self::new(descriptor, times, series, extents, Body::File(path), bytes)
    }

    fn new(
        descriptor: Descriptor,
        times: Box<[i64]>,
        series: Arc<[Column]>,
        extents: Box<[ColumnExtent]>,
        body: Body,
        bytes: u64,
    ) -> Self {
        let step_ms = i64::try_from(descriptor.step_ms).unwrap_or(i64::MAX);
        let mut covers = without_holes(times.iter().copied(), step_ms);
        if let Some(first) = covers.first_mut() {
            first.from_ms = first.from_ms.min(descriptor.covers.from_ms);
        }
        if let Some(last) = covers.last_mut() {
            last.to_ms = last.to_ms.max(descriptor.covers.to_ms);
        }
        Self {
            descriptor,
            times,
            covers: covers.into(),
            series,
            extents,
            body: Mutex::new(body),
            bytes,
            ended_bytes: 0,
            damaged: AtomicBool::new(false),
        }
    }

    /// Shares the list of series with `other` if both lists are equal, which is usually the case.
    pub(super) fn share_series(&mut self, other: &Self) {
        let same = self.series.len() == other.series.len()
            && self
                .series
                .iter()
                .zip(&*other.series)
                .all(|(own, other)| own.key() == other.key() && own.kind == other.kind);
        if same {
            self.series = Arc::clone(&other.series);
        }
    }

    /// The name of the block's file.
    pub(super) fn file_name(&self) -> String {
        let Descriptor { step_ms, sequence_first, sequence_last, .. } = self.descriptor;
        format!("{step_ms}-{sequence_first:012}-{sequence_last:012}.block")
    }

    /// The times of the first and last row.
    pub(super) fn span(&self) -> Span {
        Span::new(self.times[0], self.times[self.times.len() - 1])
    }

    /// Whether the time ranges that the two blocks cover overlap.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let is_common = |own: &Span| other.covers.iter().any(|span| own.overlaps(*span));
        self.covers.iter().any(is_common)
    }

    /// The sort key that decides between overlapping blocks: the block with the higher key takes
    /// precedence.
    pub(super) fn rank(&self) -> (u64, usize) {
        let Descriptor { sequence_first, sequence_last, .. } = self.descriptor;
        (sequence_last, (sequence_last - sequence_first) as usize)
    }

    /// Whether `other` was merged into this block.
    pub(super) fn contains(&self, other: &Self) -> bool {
        let own = self.descriptor;
        let other = other.descriptor;
        own.step_ms == other.step_ms
            && own.sequence_first <= other.sequence_first
            && own.sequence_last >= other.sequence_last
            && (own.sequence_first, own.sequence_last)
                != (other.sequence_first, other.sequence_last)
    }

    /// The bytes of the block, if they are still in memory rather than in a file.
    pub(super) fn memory(&self) -> Option<Arc<[u8]>> {
        match &*lock(&self.body) {
            Body::Memory(bytes) => Some(Arc::clone(bytes)),
            Body::File(_) => None,
        }
    }

    pub(super) fn file(&self) -> Option<PathBuf> {
        match &*lock(&self.body) {
            Body::Memory(_) => None,
            Body::File(path) => Some(path.clone()),
        }
    }

    /// The memory that the block's bytes and the labels of its ended series take. It is 0 once the
    /// block is in a file.
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory().map_or(0, |bytes| bytes.len() + self.ended_bytes)
    }

    /// Switches the block to reading from a file.
    pub(super) fn moved_to(&self, path: &Path) {
        *lock(&self.body) = Body::File(path.to_owned());
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    fn damage<T>(&self) -> Result<T, ReadError> {
        self.damaged.store(true, Ordering::Relaxed);
        Err(ReadError::Damaged)
    }

    /// Visits the values of some columns, given by ascending index.
    pub(super) fn read(
        &self,
        disk: &dyn Disk,
        columns: &[u32],
        mut visit: impl FnMut(u32, &Presence, &[f64]),
    ) -> Result<(), ReadError> {
        self.read_bytes(disk, columns, |column, extent, bytes| {
            let (presence, values) = extent.decode(bytes, self.times.len())?;
            visit(column, &presence, &values);
            Ok(())
        })
    }

    /// Visits the rows in which some columns have values.
    pub(super) fn read_presence(
        &self,
        disk: &dyn Disk,
        columns: &[u32],
        mut visit: impl FnMut(u32, &Presence),
    ) -> Result<(), ReadError> {
        self.read_bytes(disk, columns, |column, extent, bytes| {
            visit(column, &extent.presence(bytes, self.times.len())?);
            Ok(())
        })
    }

    fn read_bytes(
        &self,
        disk: &dyn Disk,
        columns: &[u32],
        mut visit: impl FnMut(u32, &ColumnExtent, &[u8]) -> Result<(), BlockError>,
    ) -> Result<(), ReadError> {
        let extent = |column: u32| &self.extents[column as usize];
        let near = |a: &u32, b: &u32| extent(*b).start <= extent(*a).range().end + READ_GAP;
        for group in columns.chunk_by(near) {
            let range = extent(group[0]).start..extent(group[group.len() - 1]).range().end;
            let bytes = self.bytes_at(disk, range.clone())?;
            for &column in group {
                let own = extent(column).range();
                let own = (own.start - range.start) as usize..(own.end - range.start) as usize;
                if visit(column, extent(column), &bytes[own]).is_err() {
                    return self.damage();
                }
            }
        }
        Ok(())
    }

    fn bytes_at(&self, disk: &dyn Disk, range: Range<u64>) -> Result<Vec<u8>, ReadError> {
        let body = lock(&self.body).clone();
        let path = match body {
            Body::Memory(bytes) => {
                return Ok(bytes[range.start as usize..range.end as usize].to_vec());
            }
            Body::File(path) => path,
        };
        match disk.read(&path, range.clone()) {
            Ok(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
            Ok(_) => self.damage(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => self.damage(),
            Err(error) => Err(ReadError::Io(path, error)),
        }
    }

    /// Reads the bytes of all columns, for access in any order.
    pub(super) fn load(&self, disk: &dyn Disk) -> Result<Loaded<'_>, ReadError> {
        let last = &self.extents[self.extents.len() - 1];
        let start = self.extents[0].start;
        Ok(Loaded { block: self, start, bytes: self.bytes_at(disk, start..last.range().end)? })
    }

    /// Converts the block back into rows. Only the rows after `after_ms` are returned.
    pub(super) fn rows(&self, disk: &dyn Disk, after_ms: i64) -> Result<Rows, ReadError> {
        let first = self.times.partition_point(|time| *time <= after_ms);
        let mut entries: Vec<Vec<(u32, f64)>> = vec![Vec::new(); self.times.len() - first];
        let all: Vec<u32> = (0..self.series.len() as u32).collect();
        self.read(disk, &all, |column, presence, values| {
            for (row, value) in presence.rows().zip(values) {
                if let Some(place) = row.checked_sub(first) {
                    entries[place].push((column, *value));
                }
            }
        })?;
        let width = self.series.len();
        let rows = self.times[first..]
            .iter()
            .zip(&entries)
            .map(|(time_ms, entries)| Arc::new(Row::new(*time_ms, width, entries)));
        let table = Arc::new(self.series.iter().cloned().map(Some).collect());
        Ok(Rows { table, rows: rows.collect() })
    }
}

/// A block and the bytes of its columns.
#[derive(Debug)]
pub(super) struct Loaded<'a> {
    block: &'a Block,
    start: u64,
    bytes: Vec<u8>,
}

impl Loaded<'_> {
    pub(super) fn column(&self, number: u32) -> Result<(Presence, Vec<f64>), ReadError> {
        let extent = &self.block.extents[number as usize];
        let range = extent.range();
        let own = (range.start - self.start) as usize..(range.end - self.start) as usize;
        let decoded = extent.decode(&self.bytes[own], self.block.times.len());
        decoded.or_else(|_| self.block.damage())
    }
}

/// Copies the values of a few adjacent slots, starting at `first`, from all rows into `tile`, which
/// has one column per slot. `places` holds each row's search position for [`Row::get_next`].
fn gather(
    rows: &[Arc<Row>],
    places: &mut [usize],
    first: usize,
    tile: &mut [(Presence, Vec<f64>)],
) {
    for (presence, values) in tile.iter_mut() {
        values.clear();
        presence.set_all(rows.len());
    }
    // A fast path for the usual case, in which every series has a value in every row.
    let slots = first..first + tile.len();
    let full = rows.iter().take_while(|row| {
        let Some(cells) = row.full(slots.clone()) else { return false };
        tile.iter_mut().zip(cells).for_each(|((_, values), cell)| values.push(*cell));
        true
    });
    if full.count() == rows.len() {
        return;
    }
    for (slot, (presence, values)) in slots.zip(tile) {
        presence.clear();
        values.clear();
        for (row, place) in rows.iter().zip(places.iter_mut()) {
            let value = row.get_next(slot as u32, place);
            presence.push(value.is_some());
            values.extend(value);
        }
    }
}
