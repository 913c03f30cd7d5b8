//! Validation helpers shared by several sections. Errors name the key and never include its value.

use std::ops::RangeInclusive;
use std::time::Duration;

use tollgate_api::{FieldError, Secret, validate_url};

/// A bound of a range, which an error shows as the user would write it.
pub(super) trait Bound: PartialOrd {
    fn to_yaml(&self) -> String;
}

macro_rules! numeric_bounds {
    ($($number:ty),+) => {$(
        impl Bound for $number {
            fn to_yaml(&self) -> String {
                self.to_string()
            }
        }
    )+};
}

numeric_bounds!(u32, u64, usize, f64);

impl Bound for Duration {
    fn to_yaml(&self) -> String {
        match self.as_secs() {
            _ if self.subsec_nanos() > 0 => format!("{}ms", self.as_millis()),
            seconds @ 1.. if seconds % 86_400 == 0 => format!("{}d", seconds / 86_400),
            seconds @ 1.. if seconds % 3_600 == 0 => format!("{}h", seconds / 3_600),
            seconds => format!("{seconds}s"),
        }
    }
}

/// Checks that `value` is in `range`.
pub(super) fn in_range<T: Bound>(field: &str, value: &T, range: &RangeInclusive<T>) -> Result<(), FieldError> {
    if range.contains(value) {
        Ok(())
    } else {
        Err(FieldError::new(field, format!("must be from {} to {}", range.start().to_yaml(), range.end().to_yaml())))
    }
}

/// Checks the number of entries in a list or map.
pub(super) fn at_most(field: &str, entries: usize, most: usize) -> Result<(), FieldError> {
    if entries <= most {
        Ok(())
    } else {
        Err(FieldError::new(field, format!("must have at most {most} entries, not {entries}")))
    }
}

/// Checks that `secret` is a URL with one of `schemes`.
pub(super) fn secret_url(field: &str, secret: &Secret, schemes: &[&str]) -> Result<(), FieldError> {
    validate_url(field, secret.expose(), schemes)
}
