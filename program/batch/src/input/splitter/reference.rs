//! A plain implementation of the splitter, which sees the whole input at once and ignores speed.
//! The seeded test and the fuzz target compare the two.

use std::io::{self, BufReader, Cursor, Read};

use tripod_text::units::Size;

use super::{InputPosition, ReadError, Record, RecordEnd, SplitError, SplitFormat, Splitter};
use crate::input::Csv;

/// Input that arrives in pieces of a fixed length.
pub struct Pieces {
    bytes: Cursor<Vec<u8>>,
    len: usize,
    is_over: bool,
}

impl Pieces {
    pub fn new(bytes: &[u8], len: usize) -> Self {
        Self { bytes: Cursor::new(bytes.to_vec()), len, is_over: false }
    }
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        assert!(!self.is_over, "a terminal would wait for a second end");
        let len = self.bytes.by_ref().take(self.len as u64).read(buffer)?;
        self.is_over = len == 0;
        Ok(len)
    }
}

/// Checks that the splitter finds the same records, fields and error in `input` as the reference.
/// The `choices` select the format, the limit, and the length of the pieces.
pub fn check(choices: [u8; 3], input: &[u8]) {
    let format = format(choices[0]);
    let bytes_max = usize::from(choices[1]);
    let mut expected = Vec::new();
    let expected_end = match &format {
        SplitFormat::Delimited { delimiter, csv } => {
            rows(input, delimiter, *csv, bytes_max, &mut expected)
        }
        SplitFormat::Words { splits_at_blanks } => {
            words(input, *splits_at_blanks, bytes_max, &mut expected)
        }
    };
    for piece_len in [usize::MAX, 1 + usize::from(choices[2] % 8)] {
        let mut splitter = Splitter::new(format.clone(), bytes_max);
        let mut pieces = BufReader::new(Pieces::new(input, piece_len));
        let mut records = Vec::new();
        let end = loop {
            match splitter.read(&mut pieces) {
                Ok(Some(record)) => records.push(record),
                Ok(None) => break Ok(()),
                Err(ReadError::Split(error)) => break Err(error),
                Err(ReadError::Io(error)) => panic!("{error}"),
            }
        };
        let input = input.escape_ascii();
        assert_eq!(
            (&records, &end),
            (&expected, &expected_end),
            "{format:?} {bytes_max} \"{input}\""
        );
    }
}

fn format(choice: u8) -> SplitFormat {
    let csv = Csv::new(b',');
    let quoting = [None, Some(csv), Some(Csv { skips_blanks: true, ..csv })];
    let delimiters = [&b"\n"[..], b"\0", b"\r\n", b"\n\n", b"aba"];
    match usize::from(choice) % 20 {
        index @ ..15 => SplitFormat::Delimited {
            delimiter: delimiters[index / 3].to_vec(),
            csv: quoting[index % 3],
        },
        index => SplitFormat::Words { splits_at_blanks: index > 15 },
    }
}

/// Adds line after line to a row, and parses the whole row again each time.
fn rows(
    input: &[u8],
    delimiter: &[u8],
    csv: Option<Csv>,
    bytes_max: usize,
    records: &mut Vec<Record>,
) -> Result<(), SplitError> {
    let ends = Vec::from_iter(memchr::memmem::find_iter(input, delimiter));
    let place = |at: usize| {
        let number = 1 + ends.iter().filter(|end| **end < at).count() as u64;
        if matches!(delimiter, b"\n" | b"\r\n") {
            InputPosition::Line(number)
        } else {
            InputPosition::Item(number)
        }
    };
    let limit = Size(bytes_max as u64);
    let mut start = 0;
    let mut open = None;
    for &end in ends.iter().chain([&input.len()]) {
        let text = &input[start..end];
        if text.len() > bytes_max {
            let in_field = open.map(|place| SplitError::LongField { place, limit });
            return Err(in_field.unwrap_or(SplitError::LongRecord { place: place(start), limit }));
        }
        open = csv.map_or(Ok(None), |csv| open_field(text, csv, |at| place(start + at)))?;
        if open.is_none() && start < input.len() {
            let kind = if end < input.len() { RecordEnd::Delimiter } else { RecordEnd::Input };
            records.push(Record { text: text.to_vec(), end: kind });
            start = end + delimiter.len();
        }
    }
    open.map_or(Ok(()), |place| Err(SplitError::UnclosedField { place }))
}

/// The start of the quoted field in which `row` ends. If the row is complete, checks its fields
/// instead.
fn open_field(
    row: &[u8],
    csv: Csv,
    place: impl Fn(usize) -> InputPosition,
) -> Result<Option<InputPosition>, SplitError> {
    let place_of = |rest: &[u8]| place(row.len() - rest.len());
    let mut fields = Vec::new();
    let mut rest = row;
    loop {
        let mut field = Vec::new();
        while let ([b' ', after @ ..], true) = (rest, csv.skips_blanks) {
            rest = after;
        }
        if let [b'"', inside @ ..] = rest {
            let place = place_of(rest);
            let Some(after) = unquote(inside, &mut field) else { return Ok(Some(place)) };
            rest = after;
            let is_text = |byte: &u8| *byte != csv.separator && !byte.is_ascii_whitespace();
            if rest.first().is_some_and(is_text) && place_of(rest) != place {
                return Err(SplitError::StrayQuote { place, end: place_of(rest) });
            }
        }
        let len = rest.iter().take_while(|byte| **byte != csv.separator).count();
        fields.push([&field, &rest[..len]].concat());
        let Some(after) = rest.get(len + 1..) else { break };
        rest = after;
    }
    assert!(csv.fields(row).iter().map(|field| field.as_encoded_bytes()).eq(&fields));
    Ok(None)
}

/// Adds the text up to the closing quotation mark to `field`, and returns the bytes after that
/// mark.
fn unquote<'a>(mut rest: &'a [u8], field: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        match rest {
            [] => return None,
            [b'"', byte @ b'"', after @ ..] | [byte @ (..b'"' | b'#'..), after @ ..] => {
                field.push(*byte);
                rest = after;
            }
            [b'"', after @ ..] => return Some(after),
        }
    }
}

fn words(
    input: &[u8],
    splits_at_blanks: bool,
    bytes_max: usize,
    records: &mut Vec<Record>,
) -> Result<(), SplitError> {
    let line_of = |rest: &[u8]| {
        InputPosition::Line(
            input[..input.len() - rest.len()].split(|byte| *byte == b'\n').count() as u64
        )
    };
    let mut rest = input;
    while let Some(start) = rest.iter().position(|byte| !b" \t\n\x0b\x0c\r".contains(byte)) {
        let mut text = Vec::new();
        let (end, after) = word(&rest[start..], splits_at_blanks, &mut text);
        if text.len() > bytes_max {
            let limit = Size(bytes_max as u64);
            return Err(SplitError::LongWord { place: line_of(&rest[start..]), limit });
        }
        match end {
            Ok(end) => records.push(Record { text, end }),
            Err(_) if text.is_empty() && after.is_empty() => {}
            Err(quote) => return Err(SplitError::UnclosedQuote { place: line_of(after), quote }),
        }
        rest = after;
    }
    Ok(())
}

/// Adds the first word of `input` to `text`. Returns its end, or the quote that is not closed, and
/// the bytes after it.
fn word<'a>(
    input: &'a [u8],
    splits_at_blanks: bool,
    text: &mut Vec<u8>,
) -> (Result<RecordEnd, u8>, &'a [u8]) {
    let mut rest = input;
    loop {
        let is_after_blank = matches!(input[..input.len() - rest.len()], [.., b' ' | b'\t']);
        match rest {
            [] | [b'\\'] => return (Ok(RecordEnd::Input), &[]),
            [b'\n', after @ ..] if is_after_blank => return (Ok(RecordEnd::ContinuedLine), after),
            [b'\n', after @ ..] => return (Ok(RecordEnd::Delimiter), after),
            [b' ' | b'\t', after @ ..] if splits_at_blanks => return (Ok(RecordEnd::Blank), after),
            [quote @ (b'\'' | b'"'), inside @ ..] => {
                let len = inside.iter().take_while(|byte| ![*quote, b'\n'].contains(byte)).count();
                text.extend(&inside[..len]);
                let Some(after) = inside[len..].strip_prefix(&[*quote]) else {
                    return (Err(*quote), &inside[len..]);
                };
                rest = after;
            }
            [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                text.push(*byte);
                rest = after;
            }
        }
    }
}
