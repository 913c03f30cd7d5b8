//! Validation helpers shared by several sections. Errors name the key and never include its value.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use tollgate_api::{FieldError, Secret, validate_url};

/// Checks that `value` is in `range`.
pub(super) fn in_range<T: PartialOrd + Debug>(
    field: &str,
    value: &T,
    range: &RangeInclusive<T>,
) -> Result<(), FieldError> {
    if range.contains(value) {
        Ok(())
    } else {
        Err(FieldError::new(field, format!("must be from {:?} to {:?}", range.start(), range.end())))
    }
}

/// Checks that `secret` is a URL with one of `schemes`.
pub(super) fn secret_url(field: &str, secret: &Secret, schemes: &[&str]) -> Result<(), FieldError> {
    validate_url(field, secret.expose(), schemes)
}
