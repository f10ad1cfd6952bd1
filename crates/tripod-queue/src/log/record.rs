//! The format of a record: a header of 32 bytes and the entry.
//!
//! The header has its own checksum, so its length field can be trusted even if the entry is
//! damaged. Both checksums are CRC-32C. The checksum of an entry is computed when the entry is
//! pushed, while it is still in the CPU cache.
//!
//! ```text
//!  0  u32  checksum of the bytes 4 to 31, followed by the salt of the segment
//!  4  u32  checksum of the entry
//!  8  u32  length of the entry; u32::MAX in an end mark, which has no entry
//! 12  u32  pending: how many entries right before this one were not yet durable
//! 16  u64  index; in an end mark, that of the next entry
//! 24  u64  epoch of the segment
//! ```

use super::INDEX_MAX;

/// The length of a header.
pub(super) const HEADER_BYTES: usize = 32;

/// The offset of the epoch, the last field.
pub(super) const EPOCH_OFFSET: usize = 24;

/// The value of the length field in an end mark.
const MARK: u32 = u32::MAX;

/// Identifies the records of one segment, so that old records in a reused file are not mistaken for
/// new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentKey {
    /// Increases with each opening and each truncation, so that old records never match.
    pub(super) epoch: u64,
    /// A random number that is part of each header's checksum, so that bytes inside an entry cannot
    /// pass for a record.
    pub(super) salt: u64,
}

/// The header of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordHeader {
    body_crc: u32,
    length: u32,
    /// The number of entries directly before this one that were not yet durable.
    pending: u32,
    pub(super) index: u64,
}

impl RecordHeader {
    /// Creates an end mark. It says that the log ends before `index`, and that all but the last
    /// `pending` entries are durable.
    pub(super) fn mark(index: u64, pending: u32) -> Self {
        Self { body_crc: 0, length: MARK, pending, index }
    }

    pub(super) fn is_mark(&self) -> bool {
        self.length == MARK
    }

    /// The length of the entry.
    pub(super) fn body_bytes(&self) -> usize {
        if self.is_mark() { 0 } else { self.length as usize }
    }

    /// All entries before this index were durable when the record was written.
    pub(super) fn durable(&self) -> u64 {
        self.index.saturating_sub(u64::from(self.pending))
    }

    /// Whether `body` matches the checksum.
    pub(super) fn fits(&self, body: &[u8]) -> bool {
        cfg!(fuzzing) || self.body_crc == crc32c::crc32c(body)
    }

    pub(super) fn write(&self, key: SegmentKey, bytes: &mut [u8; HEADER_BYTES]) {
        bytes[4..8].copy_from_slice(&self.body_crc.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.length.to_le_bytes());
        seal(bytes, key, self.index, self.pending);
    }

    /// Reads a header that belongs to `key`; `None` if the bytes are not such a header.
    pub(super) fn read(bytes: &[u8; HEADER_BYTES], key: SegmentKey) -> Option<Self> {
        if u64_at(bytes, EPOCH_OFFSET) != key.epoch {
            return None;
        }
        let is_whole = cfg!(fuzzing) || u32_at(bytes, 0) == checksum(bytes, key);
        let is_whole = is_whole && u64_at(bytes, 16) <= INDEX_MAX;
        is_whole.then(|| Self {
            body_crc: u32_at(bytes, 4),
            length: u32_at(bytes, 8),
            pending: u32_at(bytes, 12),
            index: u64_at(bytes, 16),
        })
    }
}

/// Writes the header fields that do not depend on the position: length and checksum.
///
/// # Panics
/// If the body has 4 GiB or more.
pub(super) fn describe(record: &mut [u8]) {
    let (header, body) = record.split_at_mut(HEADER_BYTES);
    let length = u32::try_from(body.len()).ok().filter(|length| *length != MARK);
    let length = length.expect("an entry has less than 4 GiB");
    header[4..8].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    header[8..12].copy_from_slice(&length.to_le_bytes());
}

/// The length of the entry in a record whose header `describe` has filled in.
pub(super) fn described_bytes(record: &[u8]) -> usize {
    u32_at(record, 8) as usize
}

/// Writes the rest of the header: the position of the record.
pub(super) fn seal(header: &mut [u8; HEADER_BYTES], key: SegmentKey, index: u64, pending: u32) {
    header[12..16].copy_from_slice(&pending.to_le_bytes());
    header[16..24].copy_from_slice(&index.to_le_bytes());
    header[EPOCH_OFFSET..].copy_from_slice(&key.epoch.to_le_bytes());
    let checksum = checksum(header, key);
    header[..4].copy_from_slice(&checksum.to_le_bytes());
}

fn checksum(header: &[u8; HEADER_BYTES], key: SegmentKey) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[4..]), &key.salt.to_le_bytes())
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|place| bytes[offset + place]))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|place| bytes[offset + place]))
}
