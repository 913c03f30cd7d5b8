//! The arithmetic of `INCRBYFLOAT` and `HINCRBYFLOAT`.
//!
//! Redis adds in C's `long double`, which has 80 bits on x86-64. This emulates that type, so that the digits are the same
//! as there, on every machine.

use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float as _, Round, Status};
use serde::{Deserialize, Serialize};
use tollgate_limiter::{MAX_DECIMAL_BYTES, Number};

use crate::Reply;

/// Redis's error for an argument that must be a float.
pub(crate) const NOT_A_FLOAT: &str = "ERR value is not a valid float";

/// Maximum length of an increment. It bounds the time of the conversion.
const MAX_TEXT_BYTES: usize = 128;

/// The decimal places of a sum.
const PLACES: usize = 17;

/// The bits of a significand.
const PRECISION: i32 = 64;

/// A float of 80 bits that is a number or infinite.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Float([u8; 16]);

impl Float {
    /// Parses a decimal number or an infinity. As in Redis, a number outside the type's range is invalid.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= MAX_TEXT_BYTES)?;

        // Rust's grammar is closer to C's than that of the emulation.
        let double = text.parse::<f64>().ok().filter(|double| !double.is_nan())?;
        if double.is_infinite() && !text.contains(|symbol: char| symbol.is_ascii_digit()) {
            return Some(Self::new(X87DoubleExtended::INFINITY));
        }
        let parsed = X87DoubleExtended::from_str_r(text, Round::NearestTiesToEven).ok()?;
        let is_lost = parsed.value.is_zero() && parsed.status.contains(Status::UNDERFLOW);
        (parsed.value.is_finite() && !is_lost).then(|| Self::new(parsed.value))
    }

    pub(crate) fn is_finite(self) -> bool {
        self.get().is_finite()
    }

    /// Adds this to a stored number. `command` and `not_a_float` select the errors.
    pub(crate) fn add_to(self, number: Number, command: &str, not_a_float: &str) -> Result<Number, Reply> {
        let current = Self::parse(number.to_string().as_bytes()).ok_or_else(|| Reply::error(not_a_float))?;
        let sum = (current.get() + self.get()).value;
        if !sum.is_finite() {
            return Err(Reply::error("ERR increment would produce NaN or Infinity"));
        }
        text(sum).and_then(|text| Number::parse(text.as_bytes())).ok_or_else(|| {
            Reply::unsupported(command, &format!("the sum has more than {MAX_DECIMAL_BYTES} characters"))
        })
    }

    fn new(float: X87DoubleExtended) -> Self {
        Self(float.to_bits().to_le_bytes())
    }

    fn get(self) -> X87DoubleExtended {
        X87DoubleExtended::from_bits(u128::from_le_bytes(self.0))
    }
}

/// Prints a finite float as `%.17Lf` does, without trailing zeros. The places beyond [`MAX_DECIMAL_BYTES`] are cut off,
/// because the remaining digits identify the float. Returns `None` if its integer part exceeds 128 bits.
fn text(float: X87DoubleExtended) -> Option<String> {
    const SCALE: u128 = 10_u128.pow(PLACES as u32);

    let whole = float.abs().round_to_integral(Round::TowardZero).value;
    let integer = whole.to_u128(128);
    if integer.status.contains(Status::INVALID_OP) {
        return None;
    }

    // The fraction is its significand divided by a power of two. Ties round to even.
    let mut exponent = 0;
    let significand = (float.abs() - whole).value.frexp(&mut exponent).scalbn(PRECISION).to_u128(128).value;
    let (scaled, shift) = (significand * SCALE, (PRECISION - exponent).clamp(1, 127));
    let places = (scaled + (1 << (shift - 1)) - 1 + (scaled >> shift & 1)) >> shift;

    let (integer, places) = (integer.value + places / SCALE, places % SCALE);
    let sign = if float.is_negative() && (integer, places) != (0, 0) { "-" } else { "" };
    let (integer, mut fraction) = (format!("{sign}{integer}"), format!(".{places:0PLACES$}"));
    fraction.truncate(MAX_DECIMAL_BYTES.saturating_sub(integer.len()));
    Some(integer + fraction.trim_end_matches(['0', '.']))
}
