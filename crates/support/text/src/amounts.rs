//! Formats money and durations.
//!
//! Most of [`duration`] chooses the precision and rounds up. jiff would only print the result.

use std::time::Duration;

/// Formats millionths of a dollar with six decimals and no sign, for fields, headers and aligned columns: `1.500000`.
pub fn decimal_dollars(micros: u64) -> String {
    format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
}

/// Formats millionths of a dollar for a sentence. It is exact, but drops the zeros after the cents: `$1.50`, `$0.0015`.
pub fn dollars(micros: u64) -> String {
    let decimal = decimal_dollars(micros);
    let (cents, rest) = decimal.split_at(decimal.len() - 4);
    format!("${cents}{}", rest.trim_end_matches('0'))
}

/// Formats a duration in at most two units: `0.4ms`, `1.5s`, `3d 11h`. Rounds up, so that a retry delay is never too short.
pub fn duration(length: Duration) -> String {
    let count = |unit_ns: u128| length.as_nanos().div_ceil(unit_ns);
    let (milliseconds, seconds) = (count(1_000_000), count(1_000_000_000));
    match (milliseconds, seconds) {
        (0, _) => "0s".to_owned(),
        (..=10, _) => tenths(count(100_000), "ms"),
        (..1_000, _) => format!("{milliseconds}ms"),
        (_, ..60) => tenths(count(100_000_000), "s"),
        (_, ..3_600) => two_units(seconds, 60, ["m", "s"]),
        (_, ..=86_340) => two_units(seconds.div_ceil(60), 60, ["h", "m"]),
        _ => two_units(seconds.div_ceil(3_600), 24, ["d", "h"]),
    }
}

/// Like [`duration`], but rounds down to whole seconds, minutes or hours, for an age or for the time that is left.
pub fn duration_rounded_down(seconds: u64) -> String {
    let unit = match seconds {
        ..3_600 => 1,
        3_600..86_400 => 60,
        _ => 3_600,
    };
    duration(Duration::from_secs(seconds - seconds % unit))
}

fn tenths(tenths: u128, unit: &str) -> String {
    match tenths % 10 {
        0 => format!("{}{unit}", tenths / 10),
        fraction => format!("{}.{fraction}{unit}", tenths / 10),
    }
}

/// Formats a count of the small unit, of which the large one has `ratio`.
fn two_units(count: u128, ratio: u128, [large, small]: [&str; 2]) -> String {
    match count % ratio {
        0 => format!("{}{large}", count / ratio),
        rest => format!("{}{large} {rest}{small}", count / ratio),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dollars_are_exact_and_show_the_cents() {
        let shown = [0, 1, 1_500, 1_500_000, 20_000_000].map(dollars);
        assert_eq!(shown, ["$0.00", "$0.000001", "$0.0015", "$1.50", "$20.00"]);
        assert_eq!(decimal_dollars(1_500_000), "1.500000");
    }

    #[test]
    fn durations_are_short_and_never_too_short() {
        assert_eq!(duration(Duration::from_micros(310)), "0.4ms");
        assert_eq!([59, 3_659, 86_460].map(duration_rounded_down), ["59s", "1h", "1d"]);
        for (duration_ms, expected) in [
            (0, "0s"),
            (1, "1ms"),
            (999, "999ms"),
            (1000, "1s"),
            (1001, "1.1s"),
            (58_901, "59s"),
            (59_999, "1m"),
            (60_001, "1m 1s"),
            (120_000, "2m"),
            (3_599_001, "1h"),
            (3_600_001, "1h 1m"),
            (86_399_000, "1d"),
            (86_400_000, "1d"),
            (90_000_001, "1d 2h"),
            (u64::MAX, "213503982334d 15h"),
        ] {
            assert_eq!(duration(Duration::from_millis(duration_ms)), expected, "{duration_ms}");
        }
    }
}
