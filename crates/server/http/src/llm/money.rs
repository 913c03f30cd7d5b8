//! Parses dollar amounts without rounding.

const MICROS_PER_DOLLAR: u64 = 1_000_000;

/// The largest budget. In millionths, it stays below the maximum quota of a limit.
const MAX_DOLLARS: u64 = 1_000_000_000;

const EXPECTED: &str = "expected US dollars with at most six decimals, such as '$500/month' or '$0.25/day'";
const EXPANDED: &str = "the amount is incomplete; a shell expands `$5`, so use single quotes: '$500/month'";

/// Parses an amount such as `$1,500.25` or `20 USD` into millionths of a dollar.
pub(super) fn parse_micros(text: &str) -> Result<u64, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let marked = text.strip_prefix('$').or_else(|| text.strip_prefix("usd")).or_else(|| text.strip_suffix("usd"));
    let number = marked.unwrap_or(&text).trim();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));

    // A shell turns `$500` into `00`, `$10.50` into `0.50`, and `$1,000` into `,000`.
    if marked.is_none() && (whole.is_empty() || whole.starts_with(['0', ','])) {
        return Err(EXPANDED);
    }
    let is_grouped = whole.split_once(',').is_none_or(|(first, rest)| {
        (1..=3).contains(&first.len()) && !first.starts_with('0') && rest.split(',').all(|group| group.len() == 3)
    });
    let whole = whole.replace(',', "");
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_grouped || !is_digits(&whole) || !is_digits(fraction) || fraction.len() > 6 {
        return Err(EXPECTED);
    }
    let micros = format!("{whole}{fraction:0<6}").parse().ok();
    micros.filter(|micros| *micros <= MAX_DOLLARS * MICROS_PER_DOLLAR).ok_or("must be at most $1,000,000,000")
}

#[cfg(test)]
mod tests {
    use tollgate_text::decimal_dollars;

    use super::*;

    #[test]
    fn amounts_are_exact() {
        for (text, expected) in [
            ("$500", "500.000000"),
            ("500", "500.000000"),
            ("$0", "0.000000"),
            ("$0.000001", "0.000001"),
            (" 1.005 USD", "1.005000"),
            ("$999,999,999.999999", "999999999.999999"),
        ] {
            assert_eq!(parse_micros(text).map(decimal_dollars).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn ambiguous_and_shell_expanded_amounts_are_rejected() {
        for text in ["", "0", "00", ".50", "0.50", ",000"] {
            assert_eq!(parse_micros(text), Err(EXPANDED), "{text}");
        }
        for text in ["$", "$-1", "$+1", "$1,50", "$0,500", "$1.000,50", "€5", "$1e3", "$5.", "$0.0000001", "bash.5"] {
            assert_eq!(parse_micros(text), Err(EXPECTED), "{text}");
        }
        assert!(parse_micros("$1000000000.01").is_err() && parse_micros("$99999999999999999999").is_err());
    }
}
