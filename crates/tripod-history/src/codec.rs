//! Encodes points as bytes: columns of values, and blocks of columns.
//!
//! Decoding returns exactly the encoded values. Other input is refused. Damage that only a checksum
//! could reveal decodes to wrong values within the given sizes. No input causes a panic or a larger
//! allocation. The functions are public for benchmarks and fuzzing.

pub(crate) mod block;
mod column;
mod rows;
mod varint;

pub use block::{BlockError, check_block};
pub(crate) use column::ColumnEncoder;
pub use column::{decode_column, encode_column};
pub(crate) use rows::Presence;

/// Why bytes could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The input is too short.
    #[error("the bytes end too early")]
    Short,
    /// The input is invalid.
    #[error("the bytes contain {0}")]
    Malformed(&'static str),
}
