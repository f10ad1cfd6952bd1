//! The quoting of CSV (RFC 4180). The splitter follows it to find the end of a record, and the
//! columns to find its fields.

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
pub(super) enum FieldPosition {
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
    pub(super) fn step(self, field: FieldPosition, byte: u8) -> FieldPosition {
        match (field, byte) {
            (FieldPosition::Quoted, b'"') => FieldPosition::Closed,
            (FieldPosition::Quoted, _) | (FieldPosition::Start | FieldPosition::Closed, b'"') => {
                FieldPosition::Quoted
            }
            _ if byte == self.separator => FieldPosition::Start,
            (FieldPosition::Start, b' ') if self.skips_blanks => FieldPosition::Start,
            _ => FieldPosition::Plain,
        }
    }

    /// The fields of a record, without their quotes.
    pub(super) fn fields(self, record: &[u8]) -> Vec<OsString> {
        let mut fields = Vec::new();
        let mut text = Vec::new();
        let mut field = FieldPosition::Start;
        for &byte in record {
            let next = self.step(field, byte);
            match (field, next) {
                (_, FieldPosition::Start) if byte == self.separator => {
                    fields.push(OsString::from_vec(std::mem::take(&mut text)));
                }
                (_, FieldPosition::Plain)
                | (FieldPosition::Quoted | FieldPosition::Closed, FieldPosition::Quoted) => {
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
