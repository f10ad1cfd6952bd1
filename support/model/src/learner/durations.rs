//! How long the tasks of a group run.
//!
//! The default forecast is the mean. Several other estimators are better for some tasks, and their
//! errors decide which one is used. When the durations [drift](super::drift), the weight of older
//! tasks is halved.

use super::codec::Codec;
use super::drift::Drift;
use super::profile::TaskProfile;
use super::regression::Regression;
use crate::magnitude::Spread;

/// Ways to forecast a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Estimator {
    Mean,
    /// The mean with more weight for recent tasks.
    Recent,
    LastTwo,
    /// The submitter's estimate, corrected by the errors of earlier estimates.
    Estimate,
    /// A linear regression of the duration on the size of the input.
    Size,
}

const ESTIMATORS: [Estimator; 5] =
    [Estimator::Mean, Estimator::Recent, Estimator::LastTwo, Estimator::Estimate, Estimator::Size];

/// A group needs this many tasks before an estimator other than the mean can be used. The
/// correction of the submitter's estimates is also averaged over about this many tasks.
const TASKS_BEFORE_CHOICE: u32 = 20;
/// An estimator replaces the mean only if its error is less than this share of the mean's error.
/// With 0.9 instead of 0.5, tasks were ordered worse on half of the traces: an estimator that is
/// often a little closer is no better at telling long tasks from short ones.
const ERROR_RATIO_MAX: f32 = 0.5;
/// The weight of the latest task in the recent mean. `ERROR` is the latest task's weight in the
/// error of an estimator.
const RECENT: f64 = 0.3;
const ERROR: f32 = 0.05;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Durations {
    count: u32,
    mean_s: f64,
    recent_s: f64,
    last_s: [f32; 2],
    /// The mean logarithmic error of the durations that submitters have estimated. `estimates`
    /// counts those estimates.
    bias: f32,
    estimates: u32,
    by_size: Regression,
    /// The recent error of each estimator.
    errors: [f32; ESTIMATORS.len()],
    drift: Drift,
    spread: Spread,
}

impl Durations {
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    pub(super) fn by_size(&self) -> &Regression {
        &self.by_size
    }

    /// Returns the forecast of an estimator, if it has enough data.
    fn ask(&self, estimator: Estimator, profile: &TaskProfile) -> Option<f64> {
        let said = match estimator {
            Estimator::Mean => self.mean_s,
            Estimator::Recent => self.recent_s,
            Estimator::LastTwo => f64::from(self.last_s[0] + self.last_s[1]) / 2.0,
            Estimator::Estimate if self.estimates > 0 => {
                profile.estimate_s()? * f64::from(self.bias).exp()
            }
            Estimator::Estimate => return None,
            Estimator::Size => {
                let fit = self.by_size.fit()?;
                let size_mib = profile.size_mib()?;
                fit.at(size_mib).max(self.mean_s / 100.0)
            }
        };
        (self.count > 0).then_some(said)
    }

    pub(super) fn mean_s(&self) -> Option<f64> {
        (self.count > 0).then_some(self.mean_s)
    }

    /// Returns the best estimator and its forecast in seconds.
    pub(super) fn forecast(&self, profile: &TaskProfile) -> Option<(Estimator, f64)> {
        let mean = (Estimator::Mean, self.ask(Estimator::Mean, profile)?);
        if self.count < TASKS_BEFORE_CHOICE {
            return Some(mean);
        }
        let mut best = (self.errors[0] * ERROR_RATIO_MAX, mean);
        for (estimator, error) in ESTIMATORS.into_iter().zip(self.errors).skip(1) {
            if error < best.0
                && let Some(said) = self.ask(estimator, profile)
            {
                best = (error, (estimator, said));
            }
        }
        Some(best.1)
    }

    /// Returns the time that a share `q` of the tasks does not exceed, in nanoseconds.
    pub(super) fn quantile_ns(&self, q: f64) -> u64 {
        self.spread.quantile(q)
    }

    pub(super) fn note(&mut self, profile: &TaskProfile, ran_s: f64) {
        let ran_s = ran_s.max(1e-9);
        for (index, estimator) in ESTIMATORS.into_iter().enumerate() {
            if let Some(said) = self.ask(estimator, profile) {
                let error = (said.max(1e-9).ln() - ran_s.ln()).abs() as f32;
                self.errors[index] += ERROR * (error - self.errors[index]);
            }
        }
        if self.drift.note(ran_s.ln() as f32) {
            self.forget_half();
        }
        self.count = self.count.saturating_add(1);
        self.mean_s += (ran_s - self.mean_s) / f64::from(self.count);
        let recent = if self.count == 1 { 1.0 } else { RECENT };
        self.recent_s += recent * (ran_s - self.recent_s);
        let previous = if self.count == 1 { ran_s as f32 } else { self.last_s[0] };
        self.last_s = [ran_s as f32, previous];
        if let Some(estimate_s) = profile.estimate_s() {
            self.estimates = self.estimates.saturating_add(1);
            let off = (ran_s / estimate_s).ln() as f32 - self.bias;
            self.bias += off / self.estimates.min(TASKS_BEFORE_CHOICE) as f32;
        }
        if let Some(size_mib) = profile.size_mib() {
            self.by_size.note(size_mib, ran_s);
        }
        self.spread.note((ran_s * 1e9) as u64);
    }

    fn forget_half(&mut self) {
        self.count /= 2;
        self.by_size.fade(0.5);
        self.spread.fade();
    }

    pub(super) fn code(&mut self, codec: &mut impl Codec) {
        let Self { count, mean_s, recent_s, last_s, bias, estimates, by_size, errors, .. } = self;
        codec.u32(count);
        codec.f64(mean_s);
        codec.f64(recent_s);
        last_s.iter_mut().for_each(|last_s| codec.f32(last_s));
        codec.f32(bias);
        codec.u32(estimates);
        by_size.code(codec);
        errors.iter_mut().for_each(|error| codec.f32(error));
        self.drift.code(codec);
        codec.bytes(self.spread.as_bytes_mut());
    }
}
