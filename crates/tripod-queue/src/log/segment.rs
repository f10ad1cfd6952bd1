//! A segment: a file with consecutive entries, all written with one key.
//!
//! A segment's header is written and synced before the file gets its segment name, and never
//! changes. All earlier entries were durable at that time.
//!
//! The file is `log-FIRST.tql`, with the index of its first entry in 20 digits. [Records](record)
//! begin at byte 4096, and the header is:
//!
//! ```text
//!  0  "TRPDQLOG"
//!  8  u16  version
//! 10  u16  length of the header
//! 12  u32  checksum of the header, with this field as 0
//! 16  u64  index of the first entry, at least 1
//! 24  u64  epoch
//! 32  u64  salt
//! 40  u64  1 if the log begins here, else 0
//! ```

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use memchr::memmem;

use super::record::{self, HEADER_BYTES, SegmentKey, u32_at, u64_at};
use super::{INDEX_MAX, LogError};
use crate::disk::{Disk, DiskFile};

const MAGIC: &[u8; 8] = b"TRPDQLOG";

/// The format version that is written, and the newest that is supported.
const VERSION: u16 = 1;

/// The length of a segment header.
const SEGMENT_HEADER_BYTES: usize = 48;

/// The offset of the first record. The header has its own page, which is never rewritten.
pub(super) const RECORDS_START: u64 = 4096;

/// The number of bytes to read at once, unless an entry is larger.
const READ_BYTES: usize = 256 << 10;

/// The header of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    /// The index of the first entry.
    pub(super) first: u64,
    /// Whether the log begins here, regardless of earlier segments.
    pub(super) is_start: bool,
    pub(super) key: SegmentKey,
}

/// Why a header could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoHeader {
    /// The header has this format version, which is newer than the supported one.
    Newer(u16),
    Damaged,
}

impl SegmentHeader {
    /// Describes a segment that begins with entry `first`.
    pub(super) fn new(first: u64, epoch: u64) -> Self {
        let salt = RandomState::new().hash_one(epoch);
        Self { first, is_start: false, key: SegmentKey { epoch, salt } }
    }

    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
        bytes[10..12].copy_from_slice(&(SEGMENT_HEADER_BYTES as u16).to_le_bytes());
        bytes[16..24].copy_from_slice(&self.first.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.key.epoch.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.key.salt.to_le_bytes());
        bytes[40..48].copy_from_slice(&u64::from(self.is_start).to_le_bytes());
        let checksum = checksum(&bytes);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes the header from the first bytes of a file.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, NoHeader> {
        if bytes.len() < SEGMENT_HEADER_BYTES || !bytes.starts_with(MAGIC) {
            return Err(NoHeader::Damaged);
        }
        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        let length = usize::from(u16::from_le_bytes([bytes[10], bytes[11]]));
        let header = bytes.get(..length).filter(|header| header.len() >= SEGMENT_HEADER_BYTES);
        let header = header.ok_or(NoHeader::Damaged)?;
        if !cfg!(fuzzing) && u32_at(header, 12) != checksum(header) {
            return Err(NoHeader::Damaged);
        }
        if version > VERSION {
            return Err(NoHeader::Newer(version));
        }
        let key = SegmentKey { epoch: u64_at(header, 24), salt: u64_at(header, 32) };
        if key.epoch > INDEX_MAX {
            return Err(NoHeader::Damaged);
        }
        Ok(Self { first: u64_at(header, 16), is_start: u64_at(header, 40) == 1, key })
    }

    /// Reads the header of a file.
    pub(super) fn read(file: &dyn DiskFile) -> io::Result<Result<Self, NoHeader>> {
        let mut bytes = [0; RECORDS_START as usize];
        let read = file.read_at(&mut bytes, 0)?;
        Ok(Self::decode(&bytes[..read]))
    }
}

/// The path and contents of the mark in the directory of a member of a cluster: a segment that is
/// only a header, of version 2. A single queue refuses that version, so it cannot write to the
/// directory behind the cluster's back.
#[cfg(feature = "cluster")]
pub(crate) fn member_mark(directory: &Path) -> (PathBuf, [u8; SEGMENT_HEADER_BYTES]) {
    let mut bytes =
        SegmentHeader { first: 1, is_start: true, key: SegmentKey { epoch: 0, salt: 0 } }.encode();
    bytes[8..10].copy_from_slice(&2_u16.to_le_bytes());
    let checksum = checksum(&bytes);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    (path(directory, 1), bytes)
}

/// The checksum of a header, computed with the four bytes of the checksum field set to 0.
fn checksum(header: &[u8]) -> u32 {
    let before = crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &[0; 4]);
    crc32c::crc32c_append(before, &header[16..])
}

/// The path of the segment that begins with `first`.
pub(super) fn path(directory: &Path, first: u64) -> PathBuf {
    directory.join(format!("log-{first:020}.tql"))
}

/// The index in the name of a segment; `None` for other files.
pub(super) fn first_of(name: &str) -> Option<u64> {
    let digits = name.strip_circumfix("log-", ".tql")?;
    let is_plain = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let first = digits.parse().ok()?;
    (is_plain && (1..=INDEX_MAX).contains(&first)).then_some(first)
}

/// Reads the records of a segment in order.
#[derive(Debug)]
pub(super) struct Records {
    file: Box<dyn DiskFile>,
    pub(super) file_bytes: u64,
    key: SegmentKey,
    /// The offset and the required index of the next record.
    pub(super) offset: u64,
    pub(super) index: u64,
    /// A part of the file; everything before `start` was consumed.
    buffer: Vec<u8>,
    start: usize,
}

/// An entry that was read.
pub(super) struct Entry<'a> {
    pub(super) index: u64,
    /// All entries before this index were durable when it was written.
    pub(super) durable: u64,
    pub(super) body: &'a [u8],
}

impl Records {
    /// Reads the records of `file` from `offset` on, where entry `index` should begin.
    pub(super) fn new(
        file: Box<dyn DiskFile>,
        key: SegmentKey,
        offset: u64,
        index: u64,
    ) -> io::Result<Self> {
        let file_bytes = file.len()?;
        Ok(Self { file, file_bytes, key, offset, index, buffer: Vec::new(), start: 0 })
    }

    /// Opens the segment that begins with `header`.
    pub(super) fn open(disk: &dyn Disk, path: &Path, header: SegmentHeader) -> io::Result<Self> {
        Self::new(disk.open_to_read(path)?, header.key, RECORDS_START, header.first)
    }

    /// Reads the next entry; `None` if there is no complete record with the next index.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry<'_>>> {
        let Some(header) = self.header()? else { return Ok(None) };
        let bytes = HEADER_BYTES + header.body_bytes();
        if header.is_mark() || header.index != self.index || !self.fill(bytes)? {
            return Ok(None);
        }
        let body = &self.buffer[self.start + HEADER_BYTES..self.start + bytes];
        if !header.fits(body) {
            return Ok(None);
        }
        self.start += bytes;
        self.offset += bytes as u64;
        self.index += 1;
        Ok(Some(Entry { index: header.index, durable: header.durable(), body }))
    }

    /// Reads a matching record header at the current position.
    pub(super) fn header(&mut self) -> io::Result<Option<record::RecordHeader>> {
        if !self.fill(HEADER_BYTES)? {
            return Ok(None);
        }
        let bytes = self.buffer[self.start..].first_chunk();
        Ok(bytes.and_then(|bytes| record::RecordHeader::read(bytes, self.key)))
    }

    /// Advances to the next position with a valid header of this segment, and continues with its
    /// index. Returns `None` if there is none.
    pub(super) fn find(&mut self) -> io::Result<Option<record::RecordHeader>> {
        let epoch = memmem::Finder::new(&self.key.epoch.to_le_bytes()).into_owned();
        while self.fill(HEADER_BYTES)? {
            // Search for the bytes of the epoch first, which rules out nearly all positions.
            let rest = &self.buffer[self.start..];
            let Some(place) = epoch.find(&rest[record::EPOCH_OFFSET..]) else {
                self.skip(rest.len() - HEADER_BYTES + 1);
                continue;
            };
            self.skip(place);
            if let Some(header) = self.header()? {
                self.index = header.index;
                return Ok(Some(header));
            }
            self.skip(1);
        }
        Ok(None)
    }

    /// Skips `bytes`, whatever they contain.
    pub(super) fn skip(&mut self, bytes: usize) {
        self.start += bytes;
        self.offset += bytes as u64;
    }

    /// Fills the buffer with at least `bytes` from the current position; returns false if the file
    /// ends earlier.
    fn fill(&mut self, bytes: usize) -> io::Result<bool> {
        if self.buffer.len().saturating_sub(self.start) >= bytes {
            return Ok(true);
        }
        let left = self.file_bytes.saturating_sub(self.offset);
        if (bytes as u64) > left {
            return Ok(false);
        }
        self.buffer.drain(..self.start.min(self.buffer.len()));
        self.start = 0;
        let have = self.buffer.len();
        self.buffer.resize(left.min(bytes.max(READ_BYTES) as u64) as usize, 0);
        let read = self.file.read_at(&mut self.buffer[have..], self.offset + have as u64)?;
        self.buffer.truncate(have + read);
        Ok(self.buffer.len() >= bytes)
    }
}

/// Returns an error if the header has a newer version; damage is not an error here.
pub(super) fn refuse_newer(
    path: &Path,
    header: &Result<SegmentHeader, NoHeader>,
) -> Result<(), LogError> {
    match header {
        Err(NoHeader::Newer(version)) => {
            let file = path.to_path_buf();
            Err(LogError::Newer { file, version: *version, supported: VERSION })
        }
        _ => Ok(()),
    }
}

/// Gives the header of a segment a newer version.
#[cfg(test)]
pub(super) fn raise_version(bytes: &mut [u8]) {
    bytes[8] = VERSION as u8 + 1;
    let checksum = checksum(&bytes[..SEGMENT_HEADER_BYTES]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
}
