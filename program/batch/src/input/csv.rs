//! The quoting of CSV (RFC 4180). The splitter follows it to find the end of a record, and the columns to find its fields.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// How a CSV file is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Csv {
    pub(super) separator: u8,
    /// Whether blanks after a separator belong to no field, as in `a, b`.
    pub(super) skips_blanks: bool,
}

/// A position within a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Start,
    /// In text without quotes, where a quotation mark is an ordinary character, as in `3.5" disk`.
    Plain,
    Quoted,
    /// After a quotation mark that ends the quotes, unless a second one follows.
    Closed,
}

impl Csv {
    pub const fn new(separator: u8) -> Self {
        Self { separator, skips_blanks: false }
    }

    /// The position after `byte`.
    pub(super) fn step(self, field: Field, byte: u8) -> Field {
        match (field, byte) {
            (Field::Quoted, b'"') => Field::Closed,
            (Field::Quoted, _) | (Field::Start | Field::Closed, b'"') => Field::Quoted,
            _ if byte == self.separator => Field::Start,
            (Field::Start, b' ') if self.skips_blanks => Field::Start,
            _ => Field::Plain,
        }
    }

    /// The fields of a record, without their quotes.
    pub(super) fn fields(self, record: &[u8]) -> Vec<OsString> {
        let mut fields = Vec::new();
        let mut text = Vec::new();
        let mut field = Field::Start;
        for &byte in record {
            let next = self.step(field, byte);
            match (field, next) {
                (_, Field::Start) if byte == self.separator => {
                    fields.push(OsString::from_vec(std::mem::take(&mut text)));
                }
                (_, Field::Plain) | (Field::Quoted | Field::Closed, Field::Quoted) => {
                    text.push(byte);
                }
                _ => {}
            }
            field = next;
        }
        fields.push(OsString::from_vec(text));
        fields
    }
}
