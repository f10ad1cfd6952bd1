//! Compares the splitter with the reference, and checks its limits.

use std::io::{BufReader, Read, repeat};

use super::*;

fn csv() -> SplitFormat {
    SplitFormat::Delimited { delimiter: vec![b'\n'], csv: Some(Csv::new(b',')) }
}

/// The message of the first error in `input`.
fn error(format: SplitFormat, input: impl Read) -> String {
    let mut splitter = Splitter::new(format, RECORD_BYTES_MAX);
    let mut input = BufReader::new(input);
    let mut records = std::iter::from_fn(|| splitter.read(&mut input).transpose());
    records.find_map(Result::err).expect("an error").to_string()
}

#[test]
fn random_input_is_split_as_by_the_reference() {
    let seed = std::env::var("TRIPOD_SEED").map_or(fastrand::u64(..), |seed| seed.parse().unwrap());
    eprintln!("seed: {seed} (set TRIPOD_SEED to repeat)");
    let mut random = fastrand::Rng::with_seed(seed);
    let parts = [
        "a", "b", "ab", "\n", "\n", "\r\n", "\r", "\0", ",", ",\"", "\",", "\"", "'", "\\", " ",
        "\t", "\x0b", "\u{e9}",
    ];
    for _ in 0..20_000 {
        // Some parts are left out, because otherwise most inputs would end early at an unclosed
        // quote.
        let parts = Vec::from_iter(parts.into_iter().filter(|part| *part == "a" || random.bool()));
        let input: String =
            (0..random.usize(..30)).filter_map(|_| random.choice(&parts).copied()).collect();
        let bytes_max = if random.bool() { u8::MAX } else { random.u8(..12) };
        reference::check([random.u8(..), bytes_max, random.u8(..)], input.as_bytes());
    }
}

#[test]
fn input_without_an_end_is_refused_at_the_limit() {
    for (format, start, message) in [
        (SplitFormat::ending_in(b'\n'), "a\n", "line 2 is longer than 16 MiB;"),
        (SplitFormat::ending_in(0), "a\0b\0", "item 3 is longer than 16 MiB;"),
        (csv(), "a\nb,\"c\n", "a quoted field in line 2 does not end within 16 MiB;"),
        (
            SplitFormat::Words { splits_at_blanks: true },
            "a b\n'",
            "a word in line 2 is longer than 16 MiB;",
        ),
    ] {
        let error = error(format, start.as_bytes().chain(repeat(b'x')));
        assert!(error.starts_with(message), "{error}");
    }
}

/// This test would not end if each line made the splitter parse the row again.
#[test]
fn a_million_lines_after_an_unclosed_quote_are_read_once() {
    let input = b"a\n\"b".chain(repeat(b'\n').take(1_000_000));
    assert!(error(csv(), input).starts_with("a quoted field in line 2 does not end;"));
}

#[test]
fn a_stray_quote_does_not_swallow_the_rows_up_to_the_next_quoted_field() {
    let error = error(csv(), &b"1,\"a\n2,b\n3,\"c\"\n"[..]);
    assert!(error.starts_with("a quoted field in line 1 ends in the middle of a field in line 3;"));
}

#[test]
fn continued_lines_share_the_limit() {
    let mut splitter = Splitter::new(SplitFormat::ending_in(b'\n'), 4);
    let mut input = &b"a \nb \nc\n"[..];
    let mut line = Vec::new();
    let joined = [(); 3].map(|()| {
        let record = splitter.read(&mut input).unwrap().unwrap();
        splitter.join(&mut line, &record.text)
    });
    let error = SplitError::LongContinuation { place: InputPosition::Line(3), limit: Size(4) };
    assert_eq!(joined, [Ok(()), Ok(()), Err(error)]);
}
