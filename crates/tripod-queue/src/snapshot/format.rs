//! The headers in a snapshot file, and in a backup.
//!
//! ```text
//! file header   "TRPDSNAP", version (u16), length of the header (u16),
//!               checksum of the header with this field as 0 (u32), index of the last entry (u64)
//! each block    length (u32), checksum (u32) of the bytes and the block's number (u64, from 0), bytes
//! end           u32::MAX, checksum (u32) of the number of blocks (u64)
//! ```

use std::io;

use crate::disk::DiskFile;

const MAGIC: &[u8; 8] = b"TRPDSNAP";

/// The format version that is written, and the newest that is supported.
pub(crate) const VERSION: u16 = 2;

/// The length of the file header.
pub(crate) const FILE_HEADER_BYTES: usize = 24;

/// The maximum length of a file header in any version.
const FILE_HEADER_BYTES_MAX: usize = 4096;

/// The length of a block header.
pub(crate) const BLOCK_HEADER_BYTES: usize = 8;

/// The value of the length field that marks the end of a snapshot.
const END: u32 = u32::MAX;

/// The header of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileHeader {
    /// The index of the last log entry that the state contains.
    pub(crate) index: u64,
}

/// Why a header could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoHeader {
    /// The header has this format version, which is newer than the supported one.
    Newer(u16),
    Damaged,
}

impl FileHeader {
    pub(crate) fn encode(self) -> [u8; FILE_HEADER_BYTES] {
        self.encode_as(MAGIC)
    }

    pub(crate) fn encode_as(self, magic: &[u8; 8]) -> [u8; FILE_HEADER_BYTES] {
        let mut bytes = [0; FILE_HEADER_BYTES];
        bytes[..8].copy_from_slice(magic);
        bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
        bytes[10..12].copy_from_slice(&(FILE_HEADER_BYTES as u16).to_le_bytes());
        bytes[16..24].copy_from_slice(&self.index.to_le_bytes());
        let checksum = checksum(&bytes);
        bytes[12..16].copy_from_slice(&checksum);
        bytes
    }

    /// Reads the header of a file, and returns the offset of the first block.
    pub(crate) fn read(file: &dyn DiskFile) -> io::Result<Result<(Self, u64), NoHeader>> {
        let mut bytes = [0; FILE_HEADER_BYTES_MAX];
        let read = file.read_at(&mut bytes, 0)?;
        Ok(Self::decode(MAGIC, &bytes[..read]))
    }

    pub(crate) fn decode(magic: &[u8; 8], bytes: &[u8]) -> Result<(Self, u64), NoHeader> {
        if bytes.len() < FILE_HEADER_BYTES || !bytes.starts_with(magic) {
            return Err(NoHeader::Damaged);
        }
        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        let length = usize::from(u16::from_le_bytes([bytes[10], bytes[11]]));
        let header = bytes.get(..length).filter(|header| header.len() >= FILE_HEADER_BYTES);
        let header = header.ok_or(NoHeader::Damaged)?;
        if !cfg!(fuzzing) && header[12..16] != checksum(header) {
            return Err(NoHeader::Damaged);
        }
        if version > VERSION {
            return Err(NoHeader::Newer(version));
        }
        let index = u64::from_le_bytes(std::array::from_fn(|place| header[16 + place]));
        Ok((Self { index }, length as u64))
    }
}

/// The checksum of a header, computed with the four bytes of the checksum field set to 0.
fn checksum(header: &[u8]) -> [u8; 4] {
    let before = crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &[0; 4]);
    crc32c::crc32c_append(before, &header[16..]).to_le_bytes()
}

/// The header before each block, and at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BlockHeader {
    pub(crate) length: u32,
    /// Covers the block and its number, so that missing and swapped blocks are detected.
    crc: u32,
}

impl BlockHeader {
    /// Creates the header of a block; `number` counts from 0.
    ///
    /// # Panics
    /// If the block has 4 GiB or more.
    pub(crate) fn of(block: &[u8], number: u64) -> Self {
        let length = u32::try_from(block.len()).ok().filter(|length| *length != END);
        Self { length: length.expect("a block has less than 4 GiB"), crc: crc(block, number) }
    }

    /// Creates the end mark after `blocks` blocks.
    pub(crate) fn end(blocks: u64) -> Self {
        Self { length: END, crc: crc(&[], blocks) }
    }

    pub(crate) fn is_end(self, blocks: u64) -> bool {
        self.length == END && self.fits(&[], blocks)
    }

    pub(crate) fn fits(self, block: &[u8], number: u64) -> bool {
        cfg!(fuzzing) || self.crc == crc(block, number)
    }

    pub(crate) fn encode(self) -> [u8; BLOCK_HEADER_BYTES] {
        (u64::from(self.length) | u64::from(self.crc) << 32).to_le_bytes()
    }

    pub(crate) fn decode(bytes: [u8; BLOCK_HEADER_BYTES]) -> Self {
        let both = u64::from_le_bytes(bytes);
        Self { length: both as u32, crc: (both >> 32) as u32 }
    }
}

fn crc(block: &[u8], number: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(block), &number.to_le_bytes())
}
