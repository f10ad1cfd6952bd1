//! Iterates over a matrix step by step.

use super::super::series::Matrix;

/// The value of a series at the current step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Present {
    /// The index of the series in the matrix.
    pub(super) series: usize,
    pub(super) value: f64,
}

/// Iterates over a matrix in order of time.
#[derive(Debug)]
pub(super) struct MatrixCursor<'a> {
    matrix: &'a Matrix,
    /// The number of consumed points of each series.
    past: Vec<usize>,
    present: Vec<Present>,
}

impl<'a> MatrixCursor<'a> {
    pub(super) fn new(matrix: &'a Matrix) -> Self {
        Self { matrix, past: vec![0; matrix.len()], present: Vec::with_capacity(matrix.len()) }
    }

    /// The values at a time, in the order of the series. The caller must visit every time that has
    /// a point, in order.
    pub(super) fn at(&mut self, time_ms: i64) -> &[Present] {
        self.present.clear();
        for (place, (series, past)) in self.matrix.iter().zip(&mut self.past).enumerate() {
            if let Some(point) = series.points.get(*past).filter(|point| point.time_ms == time_ms) {
                *past += 1;
                self.present.push(Present { series: place, value: point.value });
            }
        }
        &self.present
    }
}
