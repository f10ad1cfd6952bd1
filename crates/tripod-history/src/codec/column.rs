//! Compresses the values of one series.
//!
//! Every value is restored exactly. A column is encoded in the first of these ways that fits: one
//! repeated value; integers below 2^53; floats. Values that fit neither of the last two well (not
//! finite, or -0.0) are stored separately as exceptions, so that a stale marker at the end of an
//! integer counter does not turn the column into floats.
//!
//! Columns of at least [`PCO_VALUES_MIN`] values are compressed by `pco`. For shorter columns, its
//! setup time of 2.5 µs per column and its metadata cost too much. Short columns are stored as
//! deltas or XORs in whole bytes, which takes a tenth of the time. Such short blocks are soon
//! merged. This module chooses how many times to take differences, because letting `pco` try each
//! choice would take most of the encoding time. The table shows the bytes per value:
//!
//! | values in a column | 60 | 240 | 900 |
//! |---|---|---|---|
//! | busy counter | 1.37 | 1.09 | 1.01 |
//! | gauge with two decimals | 2.60 | 2.03 | 1.81 |
//! | histogram sum in seconds | 6.75 | 6.17 | 5.77 |
//!
//! # Format
//! A column is a tag, the exceptions if bit 7 of the tag is set, and the values. The exceptions
//! begin with their number (a varint). Each exception then has its distance from the previous
//! exception's position (a varint), and an `f64` that replaces the value at its position.
//!
//! | tag | values |
//! |---|---|
//! | 0, 1 | one signed varint, or one `f64`, for all rows |
//! | 2 | signed varints: each integer minus the one before |
//! | 3 | each float's bits XOR the previous float's bits: a byte with the number of leading zero bytes (upper half) and of stored bytes (lower half), then the stored bytes, most significant first |
//! | 4, 5 | `i64` or `f64` as a wrapped `pco` chunk: header, chunk metadata and one page |

use pco::wrapped::{FileCompressor, FileDecompressor};
use pco::{ChunkConfig, DeltaSpec};

use super::CodecError;
use super::varint::{self, ByteReader};

/// A column with fewer values than this is stored in a simpler encoding, rather than compressed by
/// the `pco` crate.
const PCO_VALUES_MIN: usize = 128;

/// Below this, every integer is exact as a float.
const WHOLE_LIMIT: f64 = (1_u64 << 53) as f64;

const CONSTANT_WHOLE: u8 = 0;
const CONSTANT_BITS: u8 = 1;
const DELTAS: u8 = 2;
const XORS: u8 = 3;
const PCO_WHOLE: u8 = 4;
const PCO_FLOATS: u8 = 5;
/// Set in the tag if exceptions precede the values.
const EXCEPTIONS: u8 = 0x80;

/// Compresses the values of one series.
///
/// The result does not include the number of values, which [`decode_column`] needs; a block stores
/// it anyway. Takes about 25 ns per value for 240 values of a busy counter, and 1 ns if all are
/// equal. Compression is best with at least 128 values.
///
/// # Examples
/// ```
/// # use tripod_history::codec::{decode_column, encode_column};
/// let counter: Vec<f64> = (0..240).map(|tick| f64::from(tick * 7 + tick % 3)).collect();
/// let bytes = encode_column(&counter);
/// assert!(bytes.len() < 240);
/// assert_eq!(decode_column(&bytes, 240)?, counter);
/// # Ok::<(), tripod_history::codec::CodecError>(())
/// ```
#[must_use]
pub fn encode_column(values: &[f64]) -> Vec<u8> {
    let mut out = Vec::new();
    ColumnEncoder::default().encode(values, &mut out);
    out
}

/// Decodes the `len` values encoded by [`encode_column`].
///
/// Allocates memory for `len` values, so `len` must come from a trusted source. Any bytes are safe
/// to pass, but only a checksum can tell whether they are the original ones.
///
/// # Errors
/// [`CodecError`] if the bytes are not a column of `len` values.
pub fn decode_column(bytes: &[u8], len: usize) -> Result<Vec<f64>, CodecError> {
    let mut reader = ByteReader::new(bytes);
    if len == 0 {
        reader.end()?;
        return Ok(Vec::new());
    }
    let tag = reader.byte()?;
    let exceptions = if tag & EXCEPTIONS != 0 { exceptions(&mut reader, len)? } else { Vec::new() };
    let mut values = match tag & !EXCEPTIONS {
        CONSTANT_WHOLE => vec![reader.signed()? as f64; len],
        CONSTANT_BITS => vec![f64::from_le_bytes(reader.array()?); len],
        DELTAS => deltas(&mut reader, len)?,
        XORS => xors(&mut reader, len)?,
        PCO_WHOLE => {
            from_pco::<i64>(&mut reader, len)?.into_iter().map(|whole| whole as f64).collect()
        }
        PCO_FLOATS => from_pco::<f64>(&mut reader, len)?,
        _ => return Err(CodecError::Malformed("an unknown type of column")),
    };
    reader.end()?;
    for (place, value) in exceptions {
        values[place] = value;
    }
    Ok(values)
}

/// Whether a value is NaN, infinite or negative zero. Such values are stored separately, as
/// exceptions, so that the other values compress well.
fn is_exception(value: f64) -> bool {
    !value.is_finite() || (value == 0.0 && value.is_sign_negative())
}

fn is_whole(value: f64) -> bool {
    value.abs() < WHOLE_LIMIT && value == value.trunc()
}

/// Encodes columns and reuses its buffers.
#[derive(Debug, Default)]
pub(crate) struct ColumnEncoder {
    whole: Vec<i64>,
    plain: Vec<f64>,
}

impl ColumnEncoder {
    /// Appends the column to `out`.
    pub(crate) fn encode(&mut self, values: &[f64], out: &mut Vec<u8>) {
        let Some(first) = values.first() else { return };
        if values.iter().all(|value| value.to_bits() == first.to_bits()) {
            return constant(*first, out);
        }
        let exceptions = values.iter().filter(|value| is_exception(**value)).count();
        // With many exceptions, it is cheaper not to separate them.
        if exceptions == 0 || exceptions > values.len() / 4 {
            return self.encode_plain(values, None, out);
        }
        let mut plain = std::mem::take(&mut self.plain);
        fill_exceptions(values, &mut plain);
        self.encode_plain(&plain, Some(values), out);
        self.plain = plain;
    }

    /// Encodes `values`. If `odd` is given, it holds the original values, and the exceptions among
    /// them are written first.
    fn encode_plain(&mut self, values: &[f64], odd: Option<&[f64]>, out: &mut Vec<u8>) {
        let start = out.len();
        if self.fill_whole(values) {
            if values.len() < PCO_VALUES_MIN {
                open(DELTAS, odd, out);
                return put_deltas(&self.whole, out);
            }
            open(PCO_WHOLE, odd, out);
            if put_pco(&self.whole, values, out) {
                return;
            }
        } else if values.len() >= PCO_VALUES_MIN {
            open(PCO_FLOATS, odd, out);
            if put_pco(values, values, out) {
                return;
            }
        }
        out.truncate(start);
        open(XORS, odd, out);
        put_xors(values, out);
    }

    /// Converts the values to integers in `self.whole`. Returns false if any value is not an
    /// integer.
    fn fill_whole(&mut self, values: &[f64]) -> bool {
        self.whole.clear();
        let fits = |value: &f64| is_whole(*value) && !is_exception(*value);
        self.whole.extend(values.iter().map_while(|value| fits(value).then_some(*value as i64)));
        self.whole.len() == values.len()
    }
}

/// Starts a column: writes its tag, and the exceptions among the values in `odd`, if given.
fn open(kind: u8, odd: Option<&[f64]>, out: &mut Vec<u8>) {
    out.push(if odd.is_some() { kind | EXCEPTIONS } else { kind });
    if let Some(values) = odd {
        put_exceptions(values, out);
    }
}

fn constant(value: f64, out: &mut Vec<u8>) {
    if is_whole(value) && !is_exception(value) {
        out.push(CONSTANT_WHOLE);
        varint::put_signed(out, value as i64);
    } else {
        out.push(CONSTANT_BITS);
        out.extend_from_slice(&value.to_le_bytes());
    }
}

/// Copies `values` to `plain`, and replaces each exception by a value that compresses well. That is
/// the previous value, or an extrapolated value if the series is a growing counter.
fn fill_exceptions(values: &[f64], plain: &mut Vec<f64>) {
    let usual = || values.iter().copied().filter(|value| !is_exception(*value));
    let is_counter = usual().all(is_whole) && usual().is_sorted();
    let mut before = usual().next().unwrap_or_default();
    let mut growth = 0.0;
    plain.clear();
    plain.extend(values.iter().map(|value| {
        let next = if is_exception(*value) { before + growth } else { *value };
        if is_counter && is_whole(next) {
            growth = next - before;
        }
        before = next;
        next
    }));
}

fn put_exceptions(values: &[f64], out: &mut Vec<u8>) {
    let odd = || values.iter().enumerate().filter(|(_, value)| is_exception(**value));
    varint::put(out, odd().count() as u64);
    let mut before = 0;
    for (place, value) in odd() {
        varint::put(out, (place - before) as u64);
        out.extend_from_slice(&value.to_le_bytes());
        before = place;
    }
}

fn exceptions(reader: &mut ByteReader<'_>, len: usize) -> Result<Vec<(usize, f64)>, CodecError> {
    let count = reader.count(9)?;
    let mut exceptions = Vec::with_capacity(count);
    let mut place = 0_usize;
    for _ in 0..count {
        let step = usize::try_from(reader.varint()?).map_err(|_| CodecError::Short)?;
        place = place.saturating_add(step);
        if place >= len {
            return Err(CodecError::Malformed("an exception beyond the end of its column"));
        }
        exceptions.push((place, f64::from_le_bytes(reader.array()?)));
    }
    Ok(exceptions)
}

fn put_deltas(whole: &[i64], out: &mut Vec<u8>) {
    let mut before = 0;
    for &number in whole {
        varint::put_signed(out, number - before);
        before = number;
    }
}

fn deltas(reader: &mut ByteReader<'_>, len: usize) -> Result<Vec<f64>, CodecError> {
    let mut number = 0_i64;
    let mut values = Vec::with_capacity(len.min(reader.left()));
    for _ in 0..len {
        number = number.wrapping_add(reader.signed()?);
        values.push(number as f64);
    }
    Ok(values)
}

/// Writes each value as the XOR with the previous value, without the zero bytes at both ends. One
/// byte gives the number of leading zero bytes and the number of stored bytes. The stored bytes
/// follow.
fn put_xors(values: &[f64], out: &mut Vec<u8>) {
    let mut before = 0;
    for value in values {
        let changed = value.to_bits() ^ before;
        before = value.to_bits();
        let front = changed.leading_zeros() as usize / 8;
        let back = if changed == 0 { 0 } else { changed.trailing_zeros() as usize / 8 };
        let kept = 8 - front - back;
        out.push((front << 4 | kept) as u8);
        out.extend_from_slice(&changed.to_be_bytes()[front..front + kept]);
    }
}

fn xors(reader: &mut ByteReader<'_>, len: usize) -> Result<Vec<f64>, CodecError> {
    let mut bits = 0;
    let mut values = Vec::with_capacity(len.min(reader.left()));
    for _ in 0..len {
        let shape = reader.byte()?;
        let front = (shape >> 4) as usize;
        let kept = (shape & 0x0f) as usize;
        if front + kept > 8 {
            return Err(CodecError::Malformed("a value of more than eight bytes"));
        }
        let mut changed = [0; 8];
        changed[front..front + kept].copy_from_slice(reader.bytes(kept)?);
        bits ^= u64::from_be_bytes(changed);
        values.push(f64::from_bits(bits));
    }
    Ok(values)
}

/// Appends numbers as one `pco` chunk with one page; returns false if `pco` refuses them. `values`
/// are the same numbers as floats.
fn put_pco<T: pco::data_types::Number>(numbers: &[T], values: &[f64], out: &mut Vec<u8>) -> bool {
    // Level 8 takes twice as long and saves only 1 %.
    let config =
        ChunkConfig::default().with_compression_level(4).with_delta_spec(deltas_for(values));
    let pack = |out: &mut Vec<u8>| -> pco::errors::PcoResult<()> {
        let file = FileCompressor::default();
        let mut chunk = file.chunk_compressor(numbers, &config)?;
        file.write_header(&mut *out)?;
        chunk.write_meta(&mut *out)?;
        chunk.write_page(0, &mut *out)?;
        Ok(())
    };
    pack(out).is_ok()
}

/// Chooses the number of delta passes that leaves the smallest mean deviation.
///
/// `pco` could choose the number itself, by trying each one. That takes four times as long as all
/// other steps, and saves nothing on typical series.
fn deltas_for(values: &[f64]) -> DeltaSpec {
    let plain = deviation(values.iter().copied());
    let once = deviation(values.windows(2).map(|pair| pair[1] - pair[0]));
    let twice = deviation(values.windows(3).map(|three| three[2] - 2.0 * three[1] + three[0]));
    // A comparison with NaN is false, so the values are stored without deltas.
    if twice < once * 0.7 && twice < plain {
        DeltaSpec::TryConsecutive(2)
    } else if once < plain {
        DeltaSpec::TryConsecutive(1)
    } else {
        DeltaSpec::NoOp
    }
}

/// The mean absolute deviation.
fn deviation(values: impl Iterator<Item = f64> + Clone) -> f64 {
    let mut total = 0.0;
    let mut count = 0.0;
    for value in values.clone() {
        total += value;
        count += 1.0;
    }
    let mean = total / count;
    values.map(|value| (value - mean).abs()).sum::<f64>() / count
}

fn from_pco<T: pco::data_types::Number + Default>(
    reader: &mut ByteReader<'_>,
    len: usize,
) -> Result<Vec<T>, CodecError> {
    let unpack = |bytes| -> pco::errors::PcoResult<(Vec<T>, usize, usize)> {
        let (file, rest) = FileDecompressor::new(bytes)?;
        let (mut chunk, rest) = file.chunk_decompressor::<T, &[u8]>(rest)?;
        let mut page = chunk.page_decompressor(rest, len)?;
        let mut numbers = vec![T::default(); len];
        let progress = page.read(&mut numbers)?;
        Ok((numbers, progress.n_processed, page.into_src().len()))
    };
    let bytes = reader.rest();
    let (numbers, read, left) =
        unpack(bytes).map_err(|_| CodecError::Malformed("an invalid pco chunk"))?;
    if read != len {
        return Err(CodecError::Short);
    }
    reader.bytes(bytes.len() - left)?;
    Ok(numbers)
}

#[cfg(test)]
mod tests;
