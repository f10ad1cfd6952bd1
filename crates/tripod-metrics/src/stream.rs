//! The live stream: subscribers follow the series of a process, for a few bytes per tick.
//!
//! An [`Encoder`] holds the last encoded state. [`tick`](Encoder::tick) creates a *delta frame*
//! with the changes since then. [`key_frame`](Encoder::key_frame) creates a frame with everything,
//! for a subscriber that is new or has missed a frame. A [`Decoder`] applies frames and then has
//! exactly the same state. A [`Subscription`] decides which frames a slow subscriber gets.
//!
//! After applying a frame, the decoder's table equals the encoder's at that frame. A lost frame is
//! detected by its sequence number before any value changes. Arbitrary bytes neither cause a panic
//! nor take more memory than a small multiple of their length; over many frames, [`SERIES_MAX`] and
//! [`SYMBOL_BYTES_MAX`] limit memory.
//!
//! Frames have no checksum, because TCP and WebSocket already check and frame their bytes. Lengths,
//! counts and references are checked here, so invalid or truncated frames are refused. The code
//! uses no clock, threads or I/O, so the decoder compiles to WebAssembly.
//!
//! # Format, version 1
//! A frame begins with `TS`, the version (1 byte), its kind (1 byte: 0 key, 1 delta), the epoch and
//! the sequence number of the tick (varints), and its time (signed varint). A delta frame applies
//! only to the state of the same epoch after the tick before. Over HTTP, each frame is preceded by
//! its length (`u32`, little-endian). `docs/formats.md` defines varints; a *list* is a varint count
//! and its items, and a *symbol* is a list of bytes in UTF-8.
//!
//! A key frame continues with lists of symbols, of *families*, and of slots by series ID from 0:
//! each is a *series*, or a 0 byte for a hole. A delta frame continues with five lists: the *gaps*
//! of retired series; new symbols and new families, which are appended to the tables; new series,
//! each a gap and a *series*; and changed series, each a gap and a *change*. Further bytes are an
//! error.
//!
//! | part | form |
//! |---|---|
//! | *family* | indices of the symbols of name and help; index of the unit's symbol plus 1, or 0; a byte: 0 counter, 1 gauge, 2 histogram, 3 summary |
//! | *series* | index of the family plus 1; a list of labels, each the indices of name and value; the byte 0 and a varint, or 1 and an `f64` (little-endian) |
//! | *gap* | varint: the distance from the ID before, minus 1; the first counts from -1 |
//! | *change* of an integer | signed varint: the difference, modulo 2^64 |
//! | *change* between floats that are multiples of 1, 0.01, 0.001 or 0.000001 | varint: 8 × the difference in that unit, mapped as in a signed varint, + 2 × the unit's index (0 to 3) |
//! | any other *change* of a float | the byte 1 + 2 × trailing zero bytes + 16 × (length - 1), then the other `length` bytes of the XOR of both floats, little-endian |
//!
//! # Examples
//! ```
//! use tripod_metrics::stream::{Decoder, Encoder, FamilyInfo, Kind, Number};
//!
//! let mut encoder = Encoder::new(1);
//! let family = FamilyInfo { name: "jobs_total", help: "Jobs.", unit: None, kind: Kind::Counter };
//! let jobs = encoder.add(family, [("queue", "mail")], Number::Whole(7))?;
//! encoder.tick(1_000, &[]);
//!
//! let mut decoder = Decoder::new();
//! decoder.apply(&encoder.key_frame().bytes)?;
//! let delta = encoder.tick(2_000, &[(jobs, Number::Whole(9))]);
//! decoder.apply(&delta.bytes)?;
//!
//! let series = decoder.get(jobs).expect("the series was added");
//! assert_eq!(series.value, Number::Whole(9));
//! assert_eq!(series.labels().collect::<Vec<_>>(), [("queue", "mail")]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use tripod_frames::{
    AddError, DecodeError, Decoder, Encoder, FAMILIES_MAX, FamilyInfo, Frame, FrameKind, Kind,
    LABELS_MAX, Number, Offered, QUEUED_FRAMES_MAX, SERIES_MAX, SYMBOL_BYTES_MAX, SeriesView,
    Subscription, Take,
};
