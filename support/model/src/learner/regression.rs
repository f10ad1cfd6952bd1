//! Linear regression by least squares, from running sums.

use super::codec::Codec;

/// The most points that the sums represent. Beyond this number, older points lose weight.
const POINTS_MAX: f64 = 1000.0;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Regression {
    n: f64,
    x: f64,
    y: f64,
    xx: f64,
    xy: f64,
    yy: f64,
}

/// `y = at_zero + slope * x`
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fit {
    pub(super) at_zero: f64,
    pub(super) slope: f64,
}

impl Fit {
    pub(super) fn at(&self, x: f64) -> f64 {
        self.at_zero + self.slope * x
    }
}

impl Regression {
    pub(super) fn note(&mut self, x: f64, y: f64) {
        if self.n >= POINTS_MAX {
            self.fade(1.0 - 1.0 / POINTS_MAX);
        }
        self.n += 1.0;
        self.x += x;
        self.y += y;
        self.xx += x * x;
        self.xy += x * y;
        self.yy += y * y;
    }

    pub(super) fn fade(&mut self, rest: f64) {
        for sum in [&mut self.n, &mut self.x, &mut self.y, &mut self.xx, &mut self.xy, &mut self.yy]
        {
            *sum *= rest;
        }
    }

    /// Returns the largest `x` to which the line may be extrapolated. This limit is at least twice
    /// the largest `x` that was seen, and usually far beyond it.
    pub(super) fn reach(&self) -> f64 {
        // No single value exceeds the root of the sum of squares.
        2.0 * self.xx.sqrt()
    }

    /// Returns the line, if there are enough points and it explains at least half of their
    /// variance.
    pub(super) fn fit(&self) -> Option<Fit> {
        const POINTS_MIN: f64 = 4.0;
        let Self { n, x, y, xx, xy, yy } = *self;
        let var_x = n * xx - x * x;
        let var_y = n * yy - y * y;
        let cov = n * xy - x * y;
        let is_good = n >= POINTS_MIN && var_x > 1e-9 * n * xx && cov * cov >= 0.5 * var_x * var_y;
        let slope = cov / var_x;
        (is_good && slope > 0.0).then(|| Fit { at_zero: (y - slope * x) / n, slope })
    }

    pub(super) fn code(&mut self, codec: &mut impl Codec) {
        let Self { n, x, y, xx, xy, yy } = self;
        [n, x, y, xx, xy, yy].into_iter().for_each(|sum| codec.f64(sum));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_found_where_there_is_one() {
        let mut regression = Regression::default();
        let mut cloud = Regression::default();
        for step in 0..100 {
            let x = f64::from(step % 10);
            regression.note(x, 48.0 + 11.0 * x + f64::from(step % 3 - 1));
            cloud.note(x, f64::from(step * 7919 % 100));
        }
        let fit = regression.fit().unwrap();
        assert!((fit.at_zero - 48.0).abs() < 1.0 && (fit.slope - 11.0).abs() < 0.2, "{fit:?}");
        assert_eq!(cloud.fit(), None);
        let mut point = Regression::default();
        (0..100).for_each(|_| point.note(3.0, 5.0));
        assert_eq!(point.fit(), None, "a single size is not enough for a regression");
        assert!((2.0 * 3.0..=2.0 * 30.1).contains(&point.reach()), "{}", point.reach());
    }
}
