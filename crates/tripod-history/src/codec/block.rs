//! A block: points of many series over the same rows, as one checksummed sequence of bytes.
//!
//! Every byte is covered by a checksum or a comparison, so [`Parsed::new`], which reads everything,
//! detects any flipped byte and any truncation. A column that is read separately later has its own
//! checksum.
//!
//! A block is a header, an index, the [times](rows), the data of the columns, and a footer:
//!
//! ```text
//!  0  "TRPDHIST"
//!  8  u16      version
//! 10  u16      length of the header: 96
//! 12  u32      checksum of the header, with this field as 0
//! 16  u64      step of the tier in milliseconds
//! 24  2 × u64  first and last sequence number
//! 40  2 × i64  start and inclusive end of the time that it covers
//! 56  2 × u32  numbers of rows and of columns, each at least 1
//! 64  3 × u64  lengths of the index, the times and the data
//! 88  2 × u32  checksums of the index and the times
//!
//! footer: length of the file (u64), checksum of the header again (u32), "TSIH"
//! ```
//!
//! The index begins with the number of symbols, followed by each symbol as its length and its UTF-8
//! bytes. Then comes an entry for each column, with its kind (a byte: 0 cumulative, 1 gauge), the
//! number of its labels, the symbols of each name and value, the length of its data, and the
//! checksum of the data (`u32`). Other numbers of the index are varints. The data of a column are
//! its [`Presence`] and its [values](super::column). A series that ended and began again within the
//! block has two columns.

use std::collections::HashMap;
use std::ops::Range;

use super::rows::{self, Presence};
use super::varint::{self, ByteReader};
use super::{CodecError, decode_column};
use crate::labels::Labels;
use crate::store::{ColumnKind, Span};

const MAGIC: [u8; 8] = *b"TRPDHIST";
const FOOTER_MAGIC: [u8; 4] = *b"TSIH";
/// The version that is written, and the newest that is supported.
pub(crate) const VERSION: u16 = 1;
const HEADER_BYTES: usize = 96;
const FOOTER_BYTES: usize = 16;
/// The length of the prefix that all format versions share: magic bytes, version, and the length
/// and checksum of the header.
const PREFIX_BYTES: usize = 16;

/// Why a block cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BlockError {
    /// The block has a newer format version.
    #[error("it has format version {version}, but only versions up to {VERSION} are supported")]
    Newer {
        /// The format version of the block.
        version: u16,
    },
    /// The file does not begin with the magic bytes of a block.
    #[error("it is not a block file")]
    NoBlock,
    /// A part has the wrong checksum.
    #[error("the checksum of its {0} is wrong")]
    Checksum(&'static str),
    /// The block cannot be decoded, although no checksum is wrong.
    #[error("it cannot be decoded: {0}")]
    Malformed(#[from] CodecError),
}

const fn malformed(what: &'static str) -> BlockError {
    BlockError::Malformed(CodecError::Malformed(what))
}

/// The metadata of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Descriptor {
    /// The nominal time between two rows.
    pub(crate) step_ms: u64,
    /// The number of the block within its tier; a merged block has the numbers of its first and
    /// last part.
    pub(crate) sequence_first: u64,
    pub(crate) sequence_last: u64,
    /// The time range that the block covers, which may exceed its rows.
    pub(crate) covers: Span,
}

/// The position of a column in the file, and its checksum.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ColumnExtent {
    pub(crate) start: u64,
    pub(crate) len: u32,
    crc: u32,
}

impl ColumnExtent {
    pub(crate) fn range(&self) -> Range<u64> {
        self.start..self.start + u64::from(self.len)
    }

    /// Decodes a column into its values and their rows.
    pub(crate) fn decode(
        &self,
        bytes: &[u8],
        rows: usize,
    ) -> Result<(Presence, Vec<f64>), BlockError> {
        let mut reader = self.checked(bytes)?;
        let presence = Presence::read(&mut reader, rows)?;
        let values = decode_column(reader.rest(), presence.count())?;
        Ok((presence, values))
    }

    /// Decodes only which rows of a column have a value.
    pub(crate) fn presence(&self, bytes: &[u8], rows: usize) -> Result<Presence, BlockError> {
        Ok(Presence::read(&mut self.checked(bytes)?, rows)?)
    }

    fn checked<'a>(&self, bytes: &'a [u8]) -> Result<ByteReader<'a>, BlockError> {
        if bytes.len() != self.len as usize {
            return Err(CodecError::Short.into());
        }
        verify(bytes, self.crc, "column")?;
        Ok(ByteReader::new(bytes))
    }
}

/// Checks `bytes` against their checksum. A fuzzer cannot guess checksums, so every checksum is
/// accepted while fuzzing.
fn verify(bytes: &[u8], crc: u32, part: &'static str) -> Result<(), BlockError> {
    if cfg!(fuzzing) || crc32c::crc32c(bytes) == crc {
        Ok(())
    } else {
        Err(BlockError::Checksum(part))
    }
}

/// Writes a block, column by column.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    symbols: HashMap<Box<str>, u64>,
    symbol_bytes: Vec<u8>,
    entries: Vec<u8>,
    data: Vec<u8>,
    lengths: Vec<(u32, u32)>,
}

impl BlockWriter {
    pub(crate) fn new() -> Self {
        Self {
            symbols: HashMap::new(),
            symbol_bytes: Vec::new(),
            entries: Vec::new(),
            data: Vec::new(),
            lengths: Vec::new(),
        }
    }

    /// Adds a series; `fill` appends its bytes.
    pub(crate) fn push(
        &mut self,
        labels: &Labels,
        kind: ColumnKind,
        presence: &Presence,
        fill: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.data.len();
        presence.put(&mut self.data);
        fill(&mut self.data);
        let bytes = &self.data[start..];
        let len = bytes.len() as u32;
        let crc = crc32c::crc32c(bytes);
        self.lengths.push((len, crc));
        self.entries.push(kind.code());
        varint::put(&mut self.entries, labels.iter().len() as u64);
        for text in labels.iter().flat_map(|(name, value)| [name, value]) {
            let symbol = self.symbol(text);
            varint::put(&mut self.entries, symbol);
        }
        varint::put(&mut self.entries, u64::from(len));
        self.entries.extend_from_slice(&crc.to_le_bytes());
    }

    fn symbol(&mut self, text: &str) -> u64 {
        if let Some(&symbol) = self.symbols.get(text) {
            return symbol;
        }
        let symbol = self.symbols.len() as u64;
        self.symbols.insert(text.into(), symbol);
        varint::put(&mut self.symbol_bytes, text.len() as u64);
        self.symbol_bytes.extend_from_slice(text.as_bytes());
        symbol
    }

    /// Returns the bytes of the block, and the positions of its columns.
    pub(crate) fn finish(
        self,
        descriptor: &Descriptor,
        times: &[i64],
    ) -> (Vec<u8>, Box<[ColumnExtent]>) {
        let mut index = Vec::with_capacity(self.symbol_bytes.len() + self.entries.len() + 8);
        varint::put(&mut index, self.symbols.len() as u64);
        index.extend_from_slice(&self.symbol_bytes);
        index.extend_from_slice(&self.entries);
        let mut time_bytes = Vec::new();
        rows::put_times(times, &mut time_bytes);

        let header = Header {
            descriptor: *descriptor,
            rows: times.len() as u32,
            columns: self.lengths.len() as u32,
            lengths: [index.len() as u64, time_bytes.len() as u64, self.data.len() as u64],
            checksums: [crc32c::crc32c(&index), crc32c::crc32c(&time_bytes)],
        };
        let mut bytes = Vec::with_capacity(header.file_bytes().unwrap_or_default() as usize);
        let header_crc = header.put(&mut bytes);
        bytes.extend_from_slice(&index);
        bytes.extend_from_slice(&time_bytes);
        let mut start = bytes.len() as u64;
        bytes.extend_from_slice(&self.data);
        bytes.extend_from_slice(&((bytes.len() + FOOTER_BYTES) as u64).to_le_bytes());
        bytes.extend_from_slice(&header_crc.to_le_bytes());
        bytes.extend_from_slice(&FOOTER_MAGIC);
        let extents = self.lengths.iter().map(|&(len, crc)| {
            let extent = ColumnExtent { start, len, crc };
            start += u64::from(len);
            extent
        });
        let extents = extents.collect();
        (bytes, extents)
    }
}

/// The header of a block, which has a fixed length.
struct Header {
    descriptor: Descriptor,
    rows: u32,
    columns: u32,
    /// The lengths in bytes of the index, the times and the column data.
    lengths: [u64; 3],
    /// The checksums of the index and of the times.
    checksums: [u32; 2],
}

impl Header {
    /// Appends the header and returns its checksum.
    fn put(&self, out: &mut Vec<u8>) -> u32 {
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&(HEADER_BYTES as u16).to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        let descriptor = &self.descriptor;
        out.extend_from_slice(&descriptor.step_ms.to_le_bytes());
        out.extend_from_slice(&descriptor.sequence_first.to_le_bytes());
        out.extend_from_slice(&descriptor.sequence_last.to_le_bytes());
        out.extend_from_slice(&descriptor.covers.from_ms.to_le_bytes());
        out.extend_from_slice(&descriptor.covers.to_ms.to_le_bytes());
        out.extend_from_slice(&self.rows.to_le_bytes());
        out.extend_from_slice(&self.columns.to_le_bytes());
        self.lengths.iter().for_each(|length| out.extend_from_slice(&length.to_le_bytes()));
        self.checksums.iter().for_each(|crc| out.extend_from_slice(&crc.to_le_bytes()));
        let crc = crc32c::crc32c(out);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        crc
    }

    /// Reads and checks the header of a whole block, and returns it with its checksum.
    fn read(bytes: &[u8]) -> Result<(Self, u32), BlockError> {
        if bytes.len() < PREFIX_BYTES || bytes[..8] != MAGIC {
            return Err(BlockError::NoBlock);
        }
        let mut reader = ByteReader::new(&bytes[8..]);
        let version = u16::from_le_bytes(reader.array()?);
        let header_bytes = usize::from(u16::from_le_bytes(reader.array()?));
        let crc = u32::from_le_bytes(reader.array()?);
        let header = bytes.get(..header_bytes).ok_or(CodecError::Short)?;
        let body = header.get(PREFIX_BYTES..).ok_or(CodecError::Short)?;
        let zeroed = crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &[0; 4]);
        if !cfg!(fuzzing) && crc32c::crc32c_append(zeroed, body) != crc {
            return Err(BlockError::Checksum("header"));
        }
        if version > VERSION {
            return Err(BlockError::Newer { version });
        }
        if version != VERSION || header_bytes != HEADER_BYTES {
            return Err(malformed("a header of an unknown shape"));
        }
        Ok((Self::read_body(ByteReader::new(body))?, crc))
    }

    fn read_body(mut reader: ByteReader<'_>) -> Result<Self, BlockError> {
        let mut word = || -> Result<u64, CodecError> { Ok(u64::from_le_bytes(reader.array()?)) };
        let descriptor = Descriptor {
            step_ms: word()?,
            sequence_first: word()?,
            sequence_last: word()?,
            covers: Span { from_ms: word()? as i64, to_ms: word()? as i64 },
        };
        let shape = word()?;
        let lengths = [word()?, word()?, word()?];
        let checksums = word()?;
        Ok(Self {
            descriptor,
            rows: shape as u32,
            columns: (shape >> 32) as u32,
            lengths,
            checksums: [checksums as u32, (checksums >> 32) as u32],
        })
    }

    /// The expected length of the whole block.
    fn file_bytes(&self) -> Option<u64> {
        let sections = self.lengths.iter().try_fold(0_u64, |sum, len| sum.checked_add(*len))?;
        sections.checked_add((HEADER_BYTES + FOOTER_BYTES) as u64)
    }
}

/// A block whose bytes have all been verified.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub(crate) descriptor: Descriptor,
    pub(crate) times: Box<[i64]>,
    pub(crate) series: Vec<(Labels, ColumnKind)>,
    pub(crate) extents: Box<[ColumnExtent]>,
}

impl Parsed {
    /// Verifies every byte of a block, and decodes everything except the values.
    pub(crate) fn new(bytes: &[u8]) -> Result<Self, BlockError> {
        let (header, header_crc) = Header::read(bytes)?;
        if header.file_bytes() != Some(bytes.len() as u64) {
            return Err(CodecError::Short.into());
        }
        let [index_len, times_len, data_len] = header.lengths.map(|length| length as usize);
        let mut reader = ByteReader::new(&bytes[HEADER_BYTES..]);
        let index = reader.bytes(index_len)?;
        let time_bytes = reader.bytes(times_len)?;
        let data = reader.bytes(data_len)?;
        check_footer(reader, bytes.len(), header_crc)?;
        verify(index, header.checksums[0], "index")?;
        verify(time_bytes, header.checksums[1], "times")?;
        let times = rows::times(time_bytes, header.rows as usize)?;
        check_span(&header.descriptor, &times)?;
        let data_start = (HEADER_BYTES + index_len + times_len) as u64;
        let (series, extents) = read_index(index, header.columns as usize, data_start)?;
        let mut data = ByteReader::new(data);
        for extent in &extents {
            verify(data.bytes(extent.len as usize)?, extent.crc, "column")?;
        }
        data.end()?;
        Ok(Self { descriptor: header.descriptor, times, series, extents: extents.into() })
    }
}

fn check_footer(mut reader: ByteReader<'_>, len: usize, header_crc: u32) -> Result<(), BlockError> {
    let whole = u64::from_le_bytes(reader.array()?) == len as u64
        && u32::from_le_bytes(reader.array()?) == header_crc
        && reader.array()? == FOOTER_MAGIC;
    reader.end()?;
    if whole || cfg!(fuzzing) { Ok(()) } else { Err(BlockError::Checksum("footer")) }
}

fn check_span(descriptor: &Descriptor, times: &[i64]) -> Result<(), BlockError> {
    let (Some(first), Some(last)) = (times.first(), times.last()) else {
        return Err(malformed("no rows"));
    };
    let covers = descriptor.covers;
    let ordered = descriptor.sequence_first <= descriptor.sequence_last;
    if ordered && covers.from_ms <= *first && covers.to_ms >= *last {
        Ok(())
    } else {
        Err(malformed("rows outside of the time it covers"))
    }
}

type Index = (Vec<(Labels, ColumnKind)>, Vec<ColumnExtent>);

fn read_index(index: &[u8], columns: usize, data_start: u64) -> Result<Index, BlockError> {
    let mut reader = ByteReader::new(index);
    let mut symbols = Vec::with_capacity(reader.clone().count(1)?);
    for _ in 0..reader.count(1)? {
        let len = reader.count(1)?;
        let text = std::str::from_utf8(reader.bytes(len)?);
        symbols.push(text.map_err(|_| CodecError::Malformed("text that is not UTF-8"))?);
    }
    // Each column's entry takes at least 7 bytes: a kind, a number of labels, a data length and a
    // checksum.
    if columns == 0 || columns > reader.left() / 7 {
        return Err(CodecError::Short.into());
    }
    let mut series = Vec::with_capacity(columns);
    let mut extents = Vec::with_capacity(columns);
    let mut start = data_start;
    for _ in 0..columns {
        let kind = ColumnKind::from_code(reader.byte()?).ok_or(malformed("an unknown kind"))?;
        series.push((read_labels(&mut reader, &symbols)?, kind));
        let len = reader.varint()?;
        let len =
            u32::try_from(len).map_err(|_| CodecError::Malformed("a column that is too long"))?;
        extents.push(ColumnExtent { start, len, crc: u32::from_le_bytes(reader.array()?) });
        start = start.saturating_add(u64::from(len));
    }
    reader.end()?;
    Ok((series, extents))
}

fn read_labels(reader: &mut ByteReader<'_>, symbols: &[&str]) -> Result<Labels, CodecError> {
    let count = reader.count(2)?;
    let mut pairs = Vec::with_capacity(count);
    for _ in 0..count {
        let mut text = || -> Result<&str, CodecError> {
            let symbol = usize::try_from(reader.varint()?).unwrap_or(usize::MAX);
            symbols.get(symbol).copied().ok_or(CodecError::Malformed("an invalid text reference"))
        };
        pairs.push((text()?, text()?));
    }
    let labels = Labels::new(pairs);
    if labels.iter().len() == count {
        Ok(labels)
    } else {
        Err(CodecError::Malformed("a duplicate label or an empty value"))
    }
}

/// Verifies a block file, decodes all its values and returns their number.
///
/// # Errors
/// [`BlockError`] if the file is invalid.
///
/// # Examples
/// ```
/// # use tripod_history::codec::{BlockError, check_block};
/// assert_eq!(check_block(b"something else"), Err(BlockError::NoBlock));
/// ```
pub fn check_block(bytes: &[u8]) -> Result<u64, BlockError> {
    let parsed = Parsed::new(bytes)?;
    let mut points = 0;
    for extent in &parsed.extents {
        let range = extent.range();
        let column = &bytes[range.start as usize..range.end as usize];
        points += extent.decode(column, parsed.times.len())?.1.len() as u64;
    }
    debug_assert!(points <= parsed.extents.len() as u64 * parsed.times.len() as u64);
    Ok(points)
}

#[cfg(test)]
mod tests;
