//! Reads the two dates of a certificate (RFC 5280, 4.1), which rustls does not expose.

use tripod_api::Time;

const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;

/// The server warns when less than one in this many parts of a certificate's lifetime is left.
/// Tools renew a certificate when a third is left, so by a sixth they have failed.
const WARNING_PARTS: u64 = 6;
const WARNING_MS_MAX: u64 = 30 * 24 * 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Validity {
    pub(crate) from: Time,
    pub(crate) until: Time,
}

impl Validity {
    pub(super) fn of(mut der: &[u8]) -> Option<Self> {
        let (_, mut certificate) = take(&mut der)?;
        let (_, mut fields) = take(&mut certificate)?;
        // The version is optional. The serial number, the algorithm and the issuer follow.
        let skipped = if fields.first() == Some(&VERSION) { 4 } else { 3 };
        (0..skipped).try_for_each(|_| take(&mut fields).map(drop))?;
        let (_, mut dates) = take(&mut fields)?;
        Some(Self { from: time(take(&mut dates)?)?, until: time(take(&mut dates)?)? })
    }

    pub(crate) fn is_nearly_over(self, now: Time) -> bool {
        let lifetime_ms = self.until.as_ms().saturating_sub(self.from.as_ms());
        now.as_ms() + (lifetime_ms / WARNING_PARTS).min(WARNING_MS_MAX) >= self.until.as_ms()
    }
}

/// Takes the next value of DER from `input`, and returns its tag and its contents.
fn take<'a>(input: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let &[tag, first] = input.split_off(..2)? else { return None };
    let len = match first.checked_sub(0x80) {
        None => usize::from(first),
        Some(digits @ 1..=3) => {
            let digits = input.split_off(..usize::from(digits))?;
            digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit))
        }
        Some(_) => return None,
    };
    Some((tag, input.split_off(..len)?))
}

/// Parses a time in the form `YYMMDDHHMMSSZ`, or with a year of four digits.
fn time((tag, text): (u8, &[u8])) -> Option<Time> {
    let century = match tag {
        UTC_TIME if *text.first()? < b'5' => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let text = format!("{century}{}", str::from_utf8(text).ok()?);
    let [year, month, day, hour, minute, second] =
        [0..4, 4..6, 6..8, 8..10, 10..12, 12..14].map(|digits| text.get(digits));
    format!("{}-{}-{}T{}:{}:{}Z", year?, month?, day?, hour?, minute?, second?).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(tag: u8, contents: &[u8]) -> Vec<u8> {
        let len = u16::try_from(contents.len()).unwrap();
        let len =
            if len < 128 { vec![len as u8] } else { [&[0x82], &len.to_be_bytes()[..]].concat() };
        [&[tag], &len[..], contents].concat()
    }

    fn at(text: &str) -> Time {
        text.parse().unwrap()
    }

    #[test]
    fn both_forms_of_dates_are_read_and_no_part_of_a_certificate_panics() {
        let dates = [value(UTC_TIME, b"990102030405Z"), value(0x18, b"20510607080910Z")].concat();
        let issuer = value(0x30, &[0; 300]);
        let fields =
            [value(VERSION, &[2]), value(2, &[7]), value(0x30, &[]), issuer, value(0x30, &dates)];
        let der = value(0x30, &value(0x30, &fields.concat()));
        let expected =
            Validity { from: at("1999-01-02T03:04:05Z"), until: at("2051-06-07T08:09:10Z") };
        assert_eq!(Validity::of(&der), Some(expected));
        assert!((0..der.len()).all(|len| Validity::of(&der[..len]).is_none()));
    }

    #[test]
    fn the_last_sixth_counts_as_nearly_over_and_at_most_thirty_days() {
        let from = at("2027-01-01T00:00:00Z");
        let is_over = |until, now| Validity { from, until: at(until) }.is_nearly_over(at(now));
        assert!(!is_over("2027-04-01T00:00:00Z", "2027-03-16T00:00:00Z"));
        assert!(is_over("2027-04-01T00:00:00Z", "2027-03-18T00:00:00Z"));
        assert!(!is_over("2037-01-01T00:00:00Z", "2036-11-30T00:00:00Z"));
    }
}
