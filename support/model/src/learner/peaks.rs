//! How much memory the tasks of a group need at most.

use super::codec::Codec;
use super::profile::TaskProfile;
use super::regression::Regression;
use crate::magnitude::Spread;

/// A safety margin. A forecast that is not based on the input size is the highest peak, plus a
/// tenth, plus these bytes.
const SPARE_BYTES: u64 = 50 << 20;
/// The share of the tasks for which a forecast by size must be sufficient.
const COVERED_QUANTILE: f64 = 0.98;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Peaks {
    count: u32,
    highest_bytes: u64,
    /// Peak memory in MiB by the size of the input in MiB.
    by_size: Regression,
    /// How much more tasks needed than the regression had predicted, in bytes.
    missing: Spread,
}

const MIB: f64 = (1 << 20) as f64;

impl Peaks {
    pub(super) fn by_size(&self) -> &Regression {
        &self.by_size
    }

    pub(super) fn highest_bytes(&self) -> Option<u64> {
        (self.count > 0).then_some(self.highest_bytes)
    }

    /// Returns how much to reserve for a task.
    pub(super) fn forecast_bytes(&self, profile: &TaskProfile) -> Option<u64> {
        if self.count == 0 {
            return None;
        }
        let for_any = self.highest_bytes + self.highest_bytes / 10 + SPARE_BYTES;
        let by_size = self.regression_bytes(profile).map(|bytes| {
            let missing_bytes = self.missing.quantile(COVERED_QUANTILE);
            bytes + bytes / 10 + missing_bytes
        });
        // The forecast by size is not capped at the highest peak, because a larger input may need
        // more memory than any earlier task.
        Some(by_size.unwrap_or(for_any))
    }

    fn regression_bytes(&self, profile: &TaskProfile) -> Option<u64> {
        let fit = self.by_size.fit()?;
        let size_mib = profile.size_mib()?;
        Some((fit.at(size_mib.min(self.by_size.reach())).max(0.0) * MIB) as u64)
    }

    pub(super) fn note(&mut self, profile: &TaskProfile, peak_bytes: u64) {
        if let Some(regression_bytes) = self.regression_bytes(profile) {
            self.missing.note(peak_bytes.saturating_sub(regression_bytes));
        }
        if let Some(size_mib) = profile.size_mib() {
            self.by_size.note(size_mib, peak_bytes as f64 / MIB);
        }
        self.count = self.count.saturating_add(1);
        self.highest_bytes = self.highest_bytes.max(peak_bytes);
    }

    pub(super) fn code(&mut self, codec: &mut impl Codec) {
        codec.u32(&mut self.count);
        codec.u64(&mut self.highest_bytes);
        self.by_size.code(codec);
        codec.bytes(self.missing.as_bytes_mut());
    }
}
