//! Resolves the `since` and `until` of a report to days.

use std::ops::RangeInclusive;

use jiff::civil::{Date, Time, date};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp};
use tollgate_api::{FieldError, Period};

const EPOCH: Date = date(1970, 1, 1);

const EXPECTED: &str = "must be a date (2026-03-01), a month (2026-03), a midnight with an offset (2026-03-01T00:00:00Z), \
    a duration (7d), `today`, `yesterday`, `week` or `month`";

/// Like [`range`], for a report that has only the totals of whole days. It rejects a range that ends within a day.
pub(crate) fn whole_days(
    since: Option<&str>,
    until: Option<&str>,
    now: Timestamp,
    zone: &TimeZone,
) -> Result<RangeInclusive<i32>, FieldError> {
    let days = range(since, until, now, zone)?;
    let is_midnight = |time| zone.to_datetime(time).time() == Time::midnight();
    for (field, text) in [("since", since), ("until", until)] {
        let text = text.unwrap_or("today").trim();
        let is_whole = match text.parse::<Timestamp>() {
            // A day's last second stands for its end, and no usage follows the present.
            Ok(time) if field == "until" => {
                time >= now || is_midnight(time) || Timestamp::from_second(time.as_second() + 1).is_ok_and(is_midnight)
            }
            Ok(time) => is_midnight(time),
            Err(_) => text.parse::<Period>().is_err() || ["d", "w", "mo"].iter().any(|unit| text.ends_with(unit)),
        };
        if !is_whole {
            let zone = name(zone);
            let problem =
                format!("this report has whole days ({zone}), not hours; use a date, `today` or a number of days");
            return Err(FieldError::new(field, problem));
        }
    }
    Ok(days)
}

/// Returns the days, counted from 1970, that overlap the requested range.
pub(crate) fn range(
    since: Option<&str>,
    until: Option<&str>,
    now: Timestamp,
    zone: &TimeZone,
) -> Result<RangeInclusive<i32>, FieldError> {
    let read = |field, text: &str| bounds(text.trim(), now, zone).ok_or_else(|| FieldError::new(field, EXPECTED));
    let (_, last) = read("until", until.unwrap_or("today"))?;
    let first = match since {
        Some(text) => read("since", text)?.0,
        None => last.first_of_month(),
    };
    if first > last {
        return Err(FieldError::new(
            "since",
            format!("{first} is after the report's last day, {last} ({})", name(zone)),
        ));
    }
    Ok((first - EPOCH).get_days()..=(last - EPOCH).get_days())
}

/// Formats a day, counted from 1970, as a date.
pub(crate) fn text(day: i32) -> String {
    date_of(day).to_string()
}

pub(crate) fn date_of(day: i32) -> Date {
    EPOCH.saturating_add(SignedDuration::from_hours(i64::from(day) * 24))
}

pub(crate) fn name(zone: &TimeZone) -> &str {
    zone.iana_name().unwrap_or("UTC")
}

/// The day that `text` means as the start of a range, and the day that it means as the end.
fn bounds(text: &str, now: Timestamp, zone: &TimeZone) -> Option<(Date, Date)> {
    let day_of = |time| zone.to_datetime(time).date();
    let today = day_of(now);
    if let Ok(time) = text.parse::<Timestamp>() {
        // A range that ends at midnight excludes the day that starts then.
        return Some((day_of(time), day_of(time.checked_sub(SignedDuration::from_nanos(1)).ok()?)));
    }
    let day = match (text, text.parse::<Period>()) {
        ("today" | "now", _) => today,
        ("yesterday", _) => today.yesterday().ok()?,
        ("week", _) => return Some((today - Span::new().days(today.weekday().to_monday_zero_offset()), today)),
        ("month", _) => return Some((today.first_of_month(), today)),
        (_, Ok(period)) => match text.strip_suffix("mo") {
            Some(months) => today.checked_sub(Span::new().try_months(months.parse::<i64>().ok()?).ok()?).ok()?,
            None => day_of(now.checked_sub(SignedDuration::from_nanos(period.nanos()?)).ok()?),
        },
        _ if text.len() == "2026-03".len() => {
            let first: Date = format!("{text}-01").parse().ok()?;
            return Some((first, first.last_of_month()));
        }
        _ => text.parse().ok().filter(|day: &Date| day.to_string() == text)?,
    };
    Some((day, day))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(since: Option<&str>, until: Option<&str>) -> String {
        let days = whole_days(since, until, "2024-03-06T00:30:00Z".parse().expect("a time"), &TimeZone::UTC);
        days.map_or_else(|error| error.field, |days| format!("{} {}", text(*days.start()), text(*days.end())))
    }

    #[test]
    fn a_range_covers_whole_utc_days() {
        for (since, until, expected) in [
            (None, None, "2024-03-01 2024-03-06"),
            (Some("today"), None, "2024-03-06 2024-03-06"),
            (Some("1h"), None, "since"),
            (Some("24h"), None, "since"),
            (Some("2024-03-02T00:30:00+01:00"), None, "since"),
            (None, Some("2024-03-02T12:00:00Z"), "until"),
            (None, Some("2024-03-02T23:59:59Z"), "2024-03-01 2024-03-02"),
            (Some("7d"), Some("yesterday"), "2024-02-28 2024-03-05"),
            (Some("week"), None, "2024-03-04 2024-03-06"),
            (Some("1mo"), None, "2024-02-06 2024-03-06"),
            (None, Some("2024-02"), "2024-02-01 2024-02-29"),
            (Some("0001-01-01"), Some("9999-12-31"), "0001-01-01 9999-12-31"),
            (Some("2024-03-02T01:00:00+01:00"), Some("2024-03-04T00:00:00Z"), "2024-03-02 2024-03-03"),
        ] {
            assert_eq!(resolve(since, until), expected);
        }
    }

    #[test]
    fn ambiguous_and_reversed_ranges_are_rejected() {
        for since in
            ["", "7", "01/02/2024", "2023-02-29", "2024-03-07", "2024-03-01T10:00", "1709251200", "9999999999d"]
        {
            assert_eq!(resolve(Some(since), None), "since", "{since}");
        }
    }
}
