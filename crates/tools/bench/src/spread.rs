//! The median and range of repeated measurements.

use std::fmt;

/// Displays as `median (min–max)`, or as one value if there was one measurement.
#[derive(Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    range: Option<(f64, f64)>,
}

impl Spread {
    /// `None` if there are no values.
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let (range, count) = ((*values.first()?, *values.last()?), values.len());
        let median = f64::midpoint(values[(count - 1) / 2], values[count / 2]);
        Some(Self { median, range: (count > 1).then_some(range) })
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = usize::from(self.median < 100.0) + usize::from(self.median < 10.0);
        write!(formatter, "{:.decimals$}", self.median)?;
        self.range.map_or(Ok(()), |(min, max)| write!(formatter, " ({min:.decimals$}–{max:.decimals$})"))
    }
}
