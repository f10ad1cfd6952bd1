//! Applies frames to a state.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use tripod_encoding::varint;

use super::kind::Kind;
use super::read::{FrameReader, Ids, Malformed};
use super::table::{FamilyRow, FrameDictionary, Row, SeriesView};
use super::value::{self, Number};
use super::{FrameKind, LABELS_MAX, MAGIC, SERIES_MAX, VERSION};

/// Why a frame was not applied.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes do not belong to this stream format, or have a newer version.
    Foreign,
    /// A delta frame came before the first key frame, or after an invalid frame.
    KeyFrameMissing {
        /// The sequence number of the frame.
        sequence: u64,
    },
    /// Frames before this one are missing. The state is unchanged and outdated.
    Gap {
        /// The expected sequence number.
        expected: u64,
        /// The sequence number of the frame; frames of another encoder may have any.
        found: u64,
    },
    /// The frame violates the format or contradicts the state.
    Malformed {
        /// The position in the frame.
        offset: usize,
        /// What is wrong with the frame at `offset`.
        problem: &'static str,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Foreign => write!(f, "not a frame of metrics stream version {VERSION}"),
            Self::KeyFrameMissing { sequence } => {
                write!(f, "delta frame {sequence} needs a key frame first; request one")
            }
            Self::Gap { expected, found } => {
                write!(f, "expected frame {expected}, got {found}; request a key frame")
            }
            Self::Malformed { offset, problem } => {
                write!(f, "invalid frame at byte {offset}: {problem}")
            }
        }
    }
}

impl Error for DecodeError {}

impl From<Malformed> for DecodeError {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed { offset: malformed.offset, problem: malformed.problem }
    }
}

/// Holds the state that results from the frames applied so far.
///
/// See the [module](super) for an example.
#[derive(Debug, Default)]
pub struct Decoder {
    table: FrameDictionary,
    in_step: bool,
    changed: Vec<u32>,
}

impl Decoder {
    /// Creates a decoder that waits for its first key frame.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies one frame.
    ///
    /// A delta frame that the state already includes is skipped; that happens when a key frame was
    /// created after the delta frame was queued.
    ///
    /// # Errors
    /// After any error except [`DecodeError::Foreign`] for a delta frame, the decoder waits for a
    /// key frame ([`needs_key_frame`](Self::needs_key_frame)). The state does not change, except
    /// that a malformed delta frame clears it. A refused key frame changes nothing.
    pub fn apply(&mut self, frame: &[u8]) -> Result<(), DecodeError> {
        let mut reader = FrameReader::new(frame);
        let header = read_header(&mut reader)?;
        match header.kind {
            FrameKind::Key => {
                self.table = read_key_frame(&mut reader, &header)?;
                self.changed = self.table.views().map(|series| series.id).collect();
                self.in_step = true;
                Ok(())
            }
            FrameKind::Delta => self.apply_delta(&mut reader, &header),
        }
    }

    fn apply_delta(
        &mut self,
        reader: &mut FrameReader<'_>,
        header: &Header,
    ) -> Result<(), DecodeError> {
        let found = header.sequence;
        if !self.in_step {
            return Err(DecodeError::KeyFrameMissing { sequence: found });
        }
        let expected = self.table.sequence.wrapping_add(1);
        if header.epoch == self.table.epoch && found < expected {
            return Ok(());
        }
        if header.epoch != self.table.epoch || found != expected {
            self.in_step = false;
            return Err(DecodeError::Gap { expected, found });
        }
        self.changed.clear();
        if let Err(malformed) = read_delta(reader, &mut self.table, &mut self.changed) {
            *self = Self::default();
            return Err(malformed.into());
        }
        self.table.sequence = header.sequence;
        self.table.time_ms = header.time_ms;
        Ok(())
    }

    /// Whether the next frame must be a key frame.
    #[must_use]
    pub fn needs_key_frame(&self) -> bool {
        !self.in_step
    }

    /// The time of the last frame, in milliseconds since 1970; 0 before the first.
    #[must_use]
    pub fn time_ms(&self) -> i64 {
        self.table.time_ms
    }

    /// The sequence number of the last frame; 0 before the first.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.table.sequence
    }

    /// The series with this ID.
    #[must_use]
    pub fn get(&self, id: u32) -> Option<SeriesView<'_>> {
        self.table.view(id)
    }

    /// All series, by ascending ID.
    pub fn series(&self) -> impl Iterator<Item = SeriesView<'_>> {
        self.table.views()
    }

    /// The IDs that the last frame removed, added or changed; after a key frame, all IDs.
    ///
    /// An ID may be included more than once. If [`get`](Self::get) returns nothing for it, the
    /// series has ended.
    #[must_use]
    pub fn changed(&self) -> &[u32] {
        &self.changed
    }

    #[cfg(test)]
    pub(super) fn table(&self) -> &FrameDictionary {
        &self.table
    }
}

struct Header {
    kind: FrameKind,
    epoch: u64,
    sequence: u64,
    time_ms: i64,
}

fn read_header(reader: &mut FrameReader<'_>) -> Result<Header, DecodeError> {
    let start = reader.bytes(MAGIC.len() + 1).map_err(|_| DecodeError::Foreign)?;
    if start[..MAGIC.len()] != MAGIC[..] || start[MAGIC.len()] != VERSION {
        return Err(DecodeError::Foreign);
    }
    let kind = match reader.byte()? {
        0 => FrameKind::Key,
        1 => FrameKind::Delta,
        _ => return Err(reader.malformed("unknown kind of frame").into()),
    };
    let epoch = reader.varint()?;
    let sequence = reader.varint()?;
    Ok(Header { kind, epoch, sequence, time_ms: varint::unzigzag(reader.varint()?) })
}

fn read_key_frame(
    reader: &mut FrameReader<'_>,
    header: &Header,
) -> Result<FrameDictionary, Malformed> {
    let mut table = FrameDictionary::new(header.epoch, header.sequence, header.time_ms);
    read_symbols(reader, &mut table)?;
    read_families(reader, &mut table)?;
    let slots = reader.count()?;
    if slots > SERIES_MAX {
        return Err(reader.malformed("too many series for a stream"));
    }
    for id in 0..slots {
        if reader.peek()? == 0 {
            reader.byte()?;
            table.push_hole();
        } else {
            let row = read_row(reader, &table)?;
            table.put_row(id, row);
        }
    }
    reader.end()?;
    Ok(table)
}

fn read_delta(
    reader: &mut FrameReader<'_>,
    table: &mut FrameDictionary,
    changed: &mut Vec<u32>,
) -> Result<(), Malformed> {
    let mut ids = Ids::default();
    for _ in 0..reader.count()? {
        let id = ids.read(reader, table.rows().len())?;
        if table.take_row(id).is_none() {
            return Err(reader.malformed("an unknown series ends"));
        }
        changed.push(id as u32);
    }
    read_symbols(reader, table)?;
    read_families(reader, table)?;
    let mut ids = Ids::default();
    for _ in 0..reader.count()? {
        let id = ids.read(reader, table.rows().len() + 1)?;
        let row = read_row(reader, table)?;
        if !table.put_row(id, row) {
            return Err(reader.malformed("the ID of a new series is in use or too high"));
        }
        changed.push(id as u32);
    }
    let mut ids = Ids::default();
    for _ in 0..reader.count()? {
        let id = ids.read(reader, table.rows().len())?;
        let Some(row) = table.row_mut(id) else {
            return Err(reader.malformed("an unknown series changes"));
        };
        row.value = value::read_change(reader, row.value)?;
        changed.push(id as u32);
    }
    reader.end()
}

fn read_symbols(
    reader: &mut FrameReader<'_>,
    table: &mut FrameDictionary,
) -> Result<(), Malformed> {
    for _ in 0..reader.count()? {
        let text = Arc::from(reader.text()?);
        if table.push_symbol(text).is_err() {
            return Err(reader.malformed("too many bytes of text for a stream"));
        }
    }
    Ok(())
}

fn read_families(
    reader: &mut FrameReader<'_>,
    table: &mut FrameDictionary,
) -> Result<(), Malformed> {
    for _ in 0..reader.count()? {
        let name = read_symbol(reader, table)?;
        let help = read_symbol(reader, table)?;
        let unit = reader.index(table.symbols().len() + 1, "an unknown symbol")?;
        let kind = match reader.byte()? {
            0 => Kind::Counter,
            1 => Kind::Gauge,
            2 => Kind::Histogram,
            3 => Kind::Summary,
            _ => return Err(reader.malformed("unknown kind of family")),
        };
        let unit = unit.checked_sub(1).map(|unit| unit as u32);
        if table.push_family(FamilyRow { name, help, unit, kind }).is_err() {
            return Err(reader.malformed("too many families for a stream"));
        }
    }
    Ok(())
}

fn read_row(reader: &mut FrameReader<'_>, table: &FrameDictionary) -> Result<Row, Malformed> {
    let family = reader.index(table.families().len() + 1, "an unknown family")?;
    let Some(family) = family.checked_sub(1) else {
        return Err(reader.malformed("a series without a family"));
    };
    let count = reader.count()?;
    if count > LABELS_MAX {
        return Err(reader.malformed("too many labels for a series"));
    }
    let mut labels = Vec::with_capacity(count);
    for _ in 0..count {
        labels.push((read_symbol(reader, table)?, read_symbol(reader, table)?));
    }
    let value: Number = value::read_value(reader)?;
    Ok(Row { family: family as u32, labels: labels.into_boxed_slice(), value })
}

fn read_symbol(reader: &mut FrameReader<'_>, table: &FrameDictionary) -> Result<u32, Malformed> {
    reader.index(table.symbols().len(), "an unknown symbol").map(|index| index as u32)
}
