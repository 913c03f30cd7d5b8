//! Converts Lua's numbers as Redis does.

/// Returns the integer reply for a number: its whole part, or the smallest integer if that does not fit, as on x86-64.
pub(crate) fn truncated(number: f64) -> i64 {
    if number.abs() < i64::MAX as f64 { number as i64 } else { i64::MIN }
}

/// Returns the text that a command receives for a number: the fewest digits that identify it.
pub(crate) fn text(number: f64) -> String {
    if number.fract() == 0.0 && number.abs() <= (1_u64 << 62) as f64 {
        return (number as i64).to_string();
    }
    let sign = if number.is_sign_negative() { "-" } else { "" };
    let scientific = format!("{:e}", number.abs());
    let Some((mantissa, Ok(exponent))) = scientific.split_once('e').map(|(left, right)| (left, right.parse::<i32>()))
    else {
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    };

    // The power of ten of the last digit.
    let last = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    let is_plain = if last >= 0 { last < 8 } else { last > -7 || exponent.abs() < 4 };
    if is_plain { number.to_string() } else { format!("{sign}{mantissa}e{exponent:+}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_has_the_fewest_digits_and_an_exponent_only_where_redis_has_one() {
        let cases = [
            (-0.0, "0"),
            (9_007_199_254_740_991.0, "9007199254740991"),
            (1e18, "1000000000000000000"),
            (1e19, "1e+19"),
            (-0.5, "-0.5"),
            (0.1 + 0.2, "0.30000000000000004"),
            (1e-6, "0.000001"),
            (1e-7, "1e-7"),
            (1_700_000_000.123_456, "1700000000.123456"),
            (12_345.123_456_7, "1.23451234567e+4"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ];
        for (number, expected) in cases {
            assert_eq!(text(number), expected);
        }
    }
}
