//! The first page of the series file: it says which boot and process wrote the file, and where the
//! valid records end.
//!
//! The first part is written once, with a checksum. Two words after it change while the file is in
//! use, each with a single store: [`COMMITTED`] is the end of the records, and [`VOID`] marks the
//! file as incomplete, so that no data is read from it.
//!
//! ```text
//!  0  "TRPDCTRS"
//!  8  u32   version
//! 12  u32   bytes of a page: 4096
//! 16        the ID of the boot as 16 bytes, first digit first
//! 32  u64   generation: 1 for the first process in the directory, then one more for each
//! 40  u64   inode of this file
//! 48  u64   inode of the cells file
//! 56  u32   where the values are: see `Values`
//! 60  u32   checksum of the bytes 0 to 59
//! 64  u64   COMMITTED: the end of the records (upper 40 bits), and 24 bits of its checksum
//! 72  u64   VOID
//! ```

use crate::cells::PAGE_BYTES;

/// The index of the header word that holds the position at which the valid records end.
pub(super) const COMMITTED: usize = 8;

/// The index of the header word that marks the file as void, so that the next process starts from
/// zero. It is 0 while the file is complete.
pub(super) const VOID: usize = 9;

const MAGIC: [u8; 8] = *b"TRPDCTRS";
const VERSION: u32 = 2;
/// The oldest version that is read. It has the same layout, with fewer kinds of records.
const VERSION_MIN: u32 = 1;
const CHECKSUMMED_BYTES: usize = 60;
const CHECKSUM_BITS: u32 = 24;

/// Identifies a boot of the operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Boot(pub(crate) [u8; 16]);

impl Boot {
    /// Parses an ID of 32 hexadecimal digits, with or without hyphens.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let digits: String = text.trim().chars().filter(|character| *character != '-').collect();
        if digits.len() != 32 {
            return None;
        }
        u128::from_str_radix(&digits, 16).ok().map(|number| Self(number.to_be_bytes()))
    }
}

/// Where the values of the series are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Values {
    /// In a cells file, which is valid only for one boot.
    Mapped = 0,
    /// In the records, as of a flush. The boot and the inodes are 0.
    Flushed = 1,
    /// As `Flushed`, and the collector has ended, so nothing was counted afterwards.
    Final = 2,
}

/// The first part of the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResumeHeader {
    pub(super) boot: Boot,
    pub(super) generation: u64,
    /// The inode of the series file itself, to detect copies.
    pub(super) own_inode: u64,
    /// The inode of the cells file.
    pub(super) cells_inode: u64,
    pub(super) values: Values,
}

/// Why a page is not a valid header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoHeader {
    Damaged,
    /// The page has this unknown format version.
    Version(u32),
}

/// A header and the two words after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HeaderPage {
    pub(super) header: ResumeHeader,
    /// The end of the records, in bytes from the start of the file.
    pub(super) end: u64,
    pub(super) is_void: bool,
}

impl HeaderPage {
    pub(super) fn write(&self) -> [u8; PAGE_BYTES] {
        let ResumeHeader { boot, generation, own_inode, cells_inode, values } = self.header;
        let mut page = [0; PAGE_BYTES];
        page[..8].copy_from_slice(&MAGIC);
        page[8..12].copy_from_slice(&VERSION.to_le_bytes());
        page[12..16].copy_from_slice(&(PAGE_BYTES as u32).to_le_bytes());
        page[16..32].copy_from_slice(&boot.0);
        page[32..40].copy_from_slice(&generation.to_le_bytes());
        page[40..48].copy_from_slice(&own_inode.to_le_bytes());
        page[48..56].copy_from_slice(&cells_inode.to_le_bytes());
        page[56..60].copy_from_slice(&(values as u32).to_le_bytes());
        let checksum = crc32c::crc32c(&page[..CHECKSUMMED_BYTES]);
        page[CHECKSUMMED_BYTES..64].copy_from_slice(&checksum.to_le_bytes());
        page[COMMITTED * 8..][..8].copy_from_slice(&committed(self.end).to_ne_bytes());
        page[VOID * 8..][..8].copy_from_slice(&void(self.is_void).to_ne_bytes());
        page
    }

    pub(super) fn read(page: &[u8]) -> Result<Self, NoHeader> {
        let page: &[u8; PAGE_BYTES] = page.first_chunk().ok_or(NoHeader::Damaged)?;
        let word = |at: usize| std::array::from_fn::<u8, 8, _>(|byte| page[at + byte]);
        let half = |at: usize| u32::from_le_bytes(std::array::from_fn(|byte| page[at + byte]));
        if page[..8] != MAGIC
            || crc32c::crc32c(&page[..CHECKSUMMED_BYTES]) != half(CHECKSUMMED_BYTES)
        {
            return Err(NoHeader::Damaged);
        }
        let version = half(8);
        if !(VERSION_MIN..=VERSION).contains(&version) || half(12) != PAGE_BYTES as u32 {
            return Err(NoHeader::Version(version));
        }
        let header = ResumeHeader {
            boot: Boot(std::array::from_fn(|byte| page[16 + byte])),
            generation: u64::from_le_bytes(word(32)),
            own_inode: u64::from_le_bytes(word(40)),
            cells_inode: u64::from_le_bytes(word(48)),
            values: match half(56) {
                0 => Values::Mapped,
                1 => Values::Flushed,
                2 => Values::Final,
                _ => return Err(NoHeader::Damaged),
            },
        };
        let end = end_of(u64::from_ne_bytes(word(COMMITTED * 8))).ok_or(NoHeader::Damaged)?;
        Ok(Self { header, end, is_void: word(VOID * 8) != [0; 8] })
    }
}

/// Encodes `end`, the end of the records, as one word: 40 bits hold `end`, and 24 bits hold its
/// checksum.
pub(super) fn committed(end: u64) -> u64 {
    let checksum = crc32c::crc32c(&end.to_le_bytes());
    end << CHECKSUM_BITS | u64::from(checksum) & ((1 << CHECKSUM_BITS) - 1)
}

/// The inverse of [`committed`].
fn end_of(word: u64) -> Option<u64> {
    let end = word >> CHECKSUM_BITS;
    (committed(end) == word).then_some(end)
}

/// The word that marks the file as void or complete.
pub(super) fn void(is_void: bool) -> u64 {
    if is_void { u64::MAX } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: HeaderPage = HeaderPage {
        header: ResumeHeader {
            boot: Boot([7; 16]),
            generation: 3,
            own_inode: 1 << 40,
            cells_inode: 9,
            values: Values::Final,
        },
        end: 5000,
        is_void: false,
    };

    #[test]
    fn a_page_comes_back_as_it_was() {
        for page in [PAGE, HeaderPage { is_void: true, end: (1 << 40) - 1, ..PAGE }] {
            assert_eq!(HeaderPage::read(&page.write()), Ok(page));
        }
    }

    #[test]
    fn no_byte_can_change_what_a_page_says_but_to_make_it_void() {
        let page = PAGE.write();
        for place in 0..PAGE_BYTES {
            for flip in 1..=u8::MAX {
                let mut flipped = page;
                flipped[place] ^= flip;
                match HeaderPage::read(&flipped) {
                    Ok(HeaderPage { is_void: true, .. }) => assert_eq!(place / 8, VOID),
                    Ok(read) => {
                        assert_eq!(read, PAGE, "{flip} at {place}");
                        assert!(place >= 80, "changes are only ignored after the words: {place}");
                    }
                    Err(error) => assert_eq!(error, NoHeader::Damaged),
                }
                // Beyond the header, one change is enough, since no change is detected there.
                if place >= 80 {
                    break;
                }
            }
        }
    }

    #[test]
    fn another_version_is_known_as_one() {
        let mut page = PAGE.write();
        page[8] = 3;
        let checksum = crc32c::crc32c(&page[..CHECKSUMMED_BYTES]);
        page[CHECKSUMMED_BYTES..64].copy_from_slice(&checksum.to_le_bytes());
        assert_eq!(HeaderPage::read(&page), Err(NoHeader::Version(3)));
    }

    #[test]
    fn a_boot_is_read_from_its_text() {
        let boot = Boot::parse("00010203-0405-0607-0809-0a0b0c0d0e0f\n");
        assert_eq!(boot, Some(Boot(std::array::from_fn(|byte| byte as u8))));
        for text in
            ["", "00010203-0405-0607-0809-0a0b0c0d0e", "zz010203-0405-0607-0809-0a0b0c0d0e0f"]
        {
            assert_eq!(Boot::parse(text), None, "{text}");
        }
    }
}
