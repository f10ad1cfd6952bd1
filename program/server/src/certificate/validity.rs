//! When a certificate is valid, and when it should have been renewed.

use tripod_api::Time;
use x509_parser::time::ASN1Time;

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
    pub(super) fn of(der: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let time = |it: ASN1Time| Time::from_ms(u64::try_from(it.timestamp()).unwrap_or(0) * 1_000);
        let dates = certificate.validity();
        Some(Self { from: time(dates.not_before), until: time(dates.not_after) })
    }

    pub(crate) fn is_nearly_over(self, now: Time) -> bool {
        let lifetime_ms = self.until.as_ms().saturating_sub(self.from.as_ms());
        now.as_ms() + (lifetime_ms / WARNING_PARTS).min(WARNING_MS_MAX) >= self.until.as_ms()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Time {
        text.parse().unwrap()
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
