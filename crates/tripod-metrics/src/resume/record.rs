//! The records of the series file.
//!
//! A record is a length (`u32`), a checksum (CRC-32C, Castagnoli 1993) of the length and the body,
//! and the body. All numbers are little-endian. The body begins with a tag, and its last field
//! takes the rest; [`ResumeRecord::write_body`] lists the fields. Records about a missing series or
//! family are ignored.

/// The bytes before the body: its length and the checksum.
const FRAME: usize = 8;

/// A change of the recorded state.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ResumeRecord {
    /// The constant labels of the collector, in exposition format. Always the first record.
    Constant(String),
    /// A family. It replaces any earlier family of the same name, and all series of that family.
    Family { id: u32, name: String, layout: Vec<u8> },
    /// A series. It exists until a [`Gone`](Self::Gone) record names its ID.
    Series {
        id: u64,
        family: u32,
        created_ms: u64,
        /// The labels in exposition format.
        text: String,
    },
    /// The position of a block of a series. It replaces an earlier record for the same key.
    Block { series: u64, key: u32, place: ValuesAt },
    /// Assigns a page of the cells file to a group.
    Page { page: u32, group: u32 },
    /// A removed series.
    Gone { series: u64 },
    /// No process has used a series since this time, until a [`Used`](Self::Used) record follows.
    Unused { series: u64, since_ms: u64 },
    /// A series is in use again.
    Used { series: u64 },
}

/// Where the values of a block are.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ValuesAt {
    /// In the cells starting at this slot.
    Slot(u32),
    /// In the record itself: the recovered values of a series that has not been registered yet.
    Here(Vec<u64>),
}

/// Invalid or incomplete record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Torn;

impl ResumeRecord {
    /// Appends the record.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; FRAME]);
        self.write_body(out);
        let length = (out.len() - start - FRAME) as u32;
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
        let checksum = checksum(length, &out[start + FRAME..]);
        out[start + 4..start + FRAME].copy_from_slice(&checksum.to_le_bytes());
    }

    fn write_body(&self, out: &mut Vec<u8>) {
        match self {
            Self::Constant(text) => {
                out.push(1);
                out.extend(text.as_bytes());
            }
            Self::Family { id, name, layout } => {
                out.push(2);
                out.extend(id.to_le_bytes());
                out.extend((name.len() as u32).to_le_bytes());
                out.extend(name.as_bytes());
                out.extend(layout);
            }
            Self::Series { id, family, created_ms, text } => {
                out.push(3);
                out.extend(id.to_le_bytes());
                out.extend(family.to_le_bytes());
                out.push(0); // Reserved.
                out.extend(created_ms.to_le_bytes());
                out.extend(text.as_bytes());
            }
            Self::Block { series, key, place } => {
                out.push(if matches!(place, ValuesAt::Slot(_)) { 4 } else { 5 });
                out.extend(series.to_le_bytes());
                out.extend(key.to_le_bytes());
                match place {
                    ValuesAt::Slot(slot) => out.extend(slot.to_le_bytes()),
                    ValuesAt::Here(cells) => {
                        cells.iter().for_each(|bits| out.extend(bits.to_le_bytes()))
                    }
                }
            }
            Self::Page { page, group } => {
                out.push(6);
                out.extend(page.to_le_bytes());
                out.extend(group.to_le_bytes());
            }
            Self::Gone { series } => {
                out.push(7);
                out.extend(series.to_le_bytes());
            }
            Self::Unused { series, since_ms } => {
                out.push(8);
                out.extend(series.to_le_bytes());
                out.extend(since_ms.to_le_bytes());
            }
            Self::Used { series } => {
                out.push(9);
                out.extend(series.to_le_bytes());
            }
        }
    }

    /// Reads the next record from `bytes`; `None` at their end.
    pub(super) fn read(bytes: &mut &[u8]) -> Result<Option<Self>, Torn> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let (frame, rest) = bytes.split_at_checked(FRAME).ok_or(Torn)?;
        let mut frame = Fields(frame);
        let length = frame.u32()?;
        let expected = frame.u32()?;
        let (body, rest) = rest.split_at_checked(length as usize).ok_or(Torn)?;
        if checksum(length, body) != expected {
            return Err(Torn);
        }
        *bytes = rest;
        Self::read_body(Fields(body)).map(Some)
    }

    fn read_body(mut body: Fields<'_>) -> Result<Self, Torn> {
        let record = match body.u8()? {
            1 => Self::Constant(body.rest_as_text()?),
            2 => {
                let id = body.u32()?;
                let length = body.u32()?;
                let name = Fields(body.take(length as usize)?).rest_as_text()?;
                Self::Family { id, name, layout: body.rest().to_vec() }
            }
            3 => {
                let (id, family, _reserved) = (body.u64()?, body.u32()?, body.u8()?);
                Self::Series { id, family, created_ms: body.u64()?, text: body.rest_as_text()? }
            }
            4 => {
                let series = body.u64()?;
                let key = body.u32()?;
                let slot = body.u32()?;
                Self::Block { series, key, place: ValuesAt::Slot(slot) }
            }
            5 => {
                let series = body.u64()?;
                let key = body.u32()?;
                let (cells, rest) = body.rest().as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(Torn);
                }
                let cells = cells.iter().map(|bits| u64::from_le_bytes(*bits)).collect();
                Self::Block { series, key, place: ValuesAt::Here(cells) }
            }
            6 => Self::Page { page: body.u32()?, group: body.u32()? },
            7 => Self::Gone { series: body.u64()? },
            8 => Self::Unused { series: body.u64()?, since_ms: body.u64()? },
            9 => Self::Used { series: body.u64()? },
            _ => return Err(Torn),
        };
        if body.0.is_empty() { Ok(record) } else { Err(Torn) }
    }
}

fn checksum(length: u32, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&length.to_le_bytes()), body)
}

/// The fields of a record body, in order.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Torn> {
        let (field, rest) = self.0.split_at_checked(length).ok_or(Torn)?;
        self.0 = rest;
        Ok(field)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Torn> {
        let (field, rest) = self.0.split_first_chunk().ok_or(Torn)?;
        self.0 = rest;
        Ok(*field)
    }

    fn u8(&mut self) -> Result<u8, Torn> {
        self.array().map(u8::from_le_bytes)
    }

    fn u32(&mut self) -> Result<u32, Torn> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, Torn> {
        self.array().map(u64::from_le_bytes)
    }

    fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    fn rest_as_text(&mut self) -> Result<String, Torn> {
        String::from_utf8(self.rest().to_vec()).map_err(|_| Torn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_of_each() -> Vec<ResumeRecord> {
        vec![
            ResumeRecord::Constant("zone=\"é\"".to_owned()),
            ResumeRecord::Family { id: 7, name: "a_total".to_owned(), layout: vec![1, 2, 3] },
            ResumeRecord::Series {
                id: 1 << 40,
                family: 7,
                created_ms: 99,
                text: "x=\"\\n\"".to_owned(),
            },
            ResumeRecord::Block { series: 1 << 40, key: 5, place: ValuesAt::Slot(513) },
            ResumeRecord::Block { series: 2, key: 0, place: ValuesAt::Here(vec![0, u64::MAX, 3]) },
            ResumeRecord::Page { page: 3, group: 4 },
            ResumeRecord::Gone { series: 1 << 40 },
            ResumeRecord::Unused { series: 2, since_ms: 1 << 41 },
            ResumeRecord::Used { series: 2 },
        ]
    }

    fn read_all(mut bytes: &[u8]) -> Result<Vec<ResumeRecord>, Torn> {
        std::iter::from_fn(|| ResumeRecord::read(&mut bytes).transpose()).collect()
    }

    #[test]
    fn records_come_back_as_they_were() {
        let mut bytes = Vec::new();
        one_of_each().iter().for_each(|record| record.write(&mut bytes));
        assert_eq!(read_all(&bytes), Ok(one_of_each()));
    }

    #[test]
    #[cfg_attr(miri, ignore = "takes minutes there")]
    fn a_bit_that_was_flipped_or_a_byte_that_is_missing_is_noticed() {
        let mut bytes = Vec::new();
        one_of_each().iter().for_each(|record| record.write(&mut bytes));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read_all(&flipped), Err(Torn), "bit {bit}");
        }
        let whole: Vec<usize> = (0..one_of_each().len())
            .map(|many| {
                let mut start = Vec::new();
                one_of_each()[..many].iter().for_each(|record| record.write(&mut start));
                start.len()
            })
            .collect();
        for length in (0..bytes.len()).filter(|length| !whole.contains(length)) {
            assert_eq!(read_all(&bytes[..length]), Err(Torn), "{length} bytes");
        }
    }
}
