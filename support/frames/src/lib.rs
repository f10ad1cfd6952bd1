//! The frames in which Tripod streams live metrics: how they are written and read.
//!
//! A server writes frames with an [`Encoder`], and a client applies them to a [`Decoder`]. A
//! [`Subscription`] decides which frames a slow client gets.
//!
//! Programs use these types through the module `stream` of `tripod-metrics`, which describes the
//! format and has an example. They are a crate of their own so that the dashboard can decode frames
//! in the browser. The crate therefore has no dependencies, and uses no clock, thread or file.

mod decoder;
mod encoder;
mod kind;
mod read;
mod subscription;
mod table;
#[cfg(test)]
mod tests;
mod value;

pub use decoder::{DecodeError, Decoder};
pub use encoder::{AddError, Encoder};
pub use kind::Kind;
pub use subscription::{Offered, QUEUED_FRAMES_MAX, Subscription, Take};
pub use table::{FamilyInfo, SeriesView};
pub use value::Number;

/// The maximum number of series in a stream at one time.
pub const SERIES_MAX: usize = 1 << 20;

/// The maximum size of the texts in a stream, with 32 bytes of overhead for each.
pub const SYMBOL_BYTES_MAX: usize = 64 << 20;

/// The maximum number of labels per series.
pub const LABELS_MAX: usize = 255;

/// The maximum number of families in a stream; a histogram takes three.
pub const FAMILIES_MAX: usize = 1 << 16;

const MAGIC: &[u8; 2] = b"TS";
const VERSION: u8 = 1;

/// The type of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FrameKind {
    /// Contains the whole state, and can be applied at any time.
    Key,
    /// Contains the changes since the previous frame, and can only be applied after that one.
    Delta,
}

/// One message of the stream.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Frame {
    /// Whether this is a key frame or a delta frame.
    pub kind: FrameKind,
    /// The number of the tick. After applying the frame, a decoder has the state of that tick.
    pub sequence: u64,
    /// The bytes to send, as one message.
    pub bytes: Vec<u8>,
}
