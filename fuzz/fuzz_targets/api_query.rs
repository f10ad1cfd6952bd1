//! Any text as the query of a request to `tripod serve`. A query that can be read is the same after
//! it was written and read again, and a time is the one that `jiff` reads.
//!
//! Run by `cargo +nightly fuzz run api_query`; the inputs to begin with are in `fuzz/seeds`.
#![no_main]

use std::fmt::Debug;

use jiff::Timestamp;
use libfuzzer_sys::fuzz_target;
use tripod_api::{EventFilter, Filter, OutputRange, QueryError, Time};

// The first byte is a digit that says whose query the others are.
fuzz_target!(|bytes: &[u8]| {
    let Some((which, query)) = bytes.split_first() else { return };
    let Ok(query) = std::str::from_utf8(query) else { return };
    match which.wrapping_sub(b'0') % 4 {
        0 => read(query, Filter::from_query, Filter::to_query),
        1 => read(query, EventFilter::from_query, EventFilter::to_query),
        2 => read(query, OutputRange::from_query, OutputRange::to_query),
        _ => time(query),
    }
});

fn read<T: Debug + PartialEq>(
    query: &str,
    read: fn(&str) -> Result<T, QueryError>,
    write: fn(&T) -> String,
) {
    match read(query) {
        Ok(value) => assert_eq!(read(&write(&value)).as_ref(), Ok(&value), "{query:?}"),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

fn time(text: &str) {
    let Ok(time) = text.parse::<Time>() else { return };
    assert_eq!(time.to_string().parse(), Ok(time), "{text:?}");
    // A leap second is the last of its minute there, and the first of the next here.
    let is_leap = text.get(17..19) == Some("60");
    let Some(expected) = text.parse::<Timestamp>().ok().filter(|_| !is_leap) else { return };
    let expected_ms = expected.as_nanosecond().div_euclid(1_000_000).max(0);
    assert_eq!(i128::from(time.as_ms()), expected_ms, "{text:?}");
}
