//! Calendar windows: days, ISO weeks and months of the proleptic Gregorian calendar, in UTC or in a time zone.

mod own_month;

use jiff::civil::{Date, Weekday};
use jiff::{Span, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Expiry, Planted, ShardTime, Zone};

/// Nanoseconds in a day; UTC days have no leap seconds on this time scale (POSIX time).
pub(crate) const DAY_NS: i64 = 86_400_000_000_000;

/// Maximum drift between a calendar and the wall clock that needs no correction, in nanoseconds.
const TOLERANCE_NS: u64 = 5_000_000_000;

/// If the calendar lags the wall clock by less than this many nanoseconds, an overdue window ends without a correction.
const MAX_UNCORRECTED_LAG_NS: i64 = DAY_NS / 24;

/// Aligns windows to the calendar of a time zone instead of to multiples of their length.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct Calendar {
    /// Length of the windows.
    pub unit: CalendarUnit,
    /// Time zone in which windows begin at midnight; `None` for UTC.
    pub zone: Option<Zone>,
    correction: ClockCorrection,
    /// Set only by [`Calendar::of_counter`].
    pub(crate) expiry: Option<Expiry>,
    /// Set only by [`Calendar::anchored`].
    is_anchored: bool,
}

/// Offset between the wall clock and a shard's clock, which is never adjusted.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
struct ClockCorrection {
    /// Nanoseconds by which the wall clock is ahead.
    offset_ns: i64,
    /// Wall-clock start of a window that began before the clock was set back. That window must not begin twice.
    begun: ShardTime,
}

impl ClockCorrection {
    const NONE: Self = Self { offset_ns: 0, begun: ShardTime::MIN };
}

/// The stored form of a calendar.
#[derive(Deserialize, Serialize)]
enum Encoded {
    Day(Option<Zone>),
    Week(Option<Zone>),
    Month(Option<Zone>),
    Corrected(CalendarUnit, Option<Zone>, ClockCorrection),
    Counter(Expiry),
    Anchored(Option<Zone>, Option<ClockCorrection>),
}

impl From<Calendar> for Encoded {
    fn from(Calendar { unit, zone, correction, expiry, is_anchored }: Calendar) -> Self {
        if let Some(expiry) = expiry {
            return Self::Counter(expiry);
        }
        match unit {
            _ if is_anchored => Self::Anchored(zone, Some(correction).filter(|it| *it != ClockCorrection::NONE)),
            _ if correction != ClockCorrection::NONE => Self::Corrected(unit, zone, correction),
            CalendarUnit::Day => Self::Day(zone),
            CalendarUnit::Week => Self::Week(zone),
            CalendarUnit::Month => Self::Month(zone),
        }
    }
}

impl From<Encoded> for Calendar {
    fn from(encoded: Encoded) -> Self {
        match encoded {
            Encoded::Day(zone) => Self::new(CalendarUnit::Day, zone),
            Encoded::Week(zone) => Self::new(CalendarUnit::Week, zone),
            Encoded::Month(zone) => Self::new(CalendarUnit::Month, zone),
            Encoded::Corrected(unit, zone, correction) => Self { correction, ..Self::new(unit, zone) },
            Encoded::Counter(expiry) => Self::of_counter(expiry),
            Encoded::Anchored(zone, correction) => {
                Self { correction: correction.unwrap_or(ClockCorrection::NONE), ..Self::anchored(zone) }
            }
        }
    }
}

/// The length of a calendar window.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum CalendarUnit {
    /// From midnight to midnight: 24 hours, or 23 or 25 where clocks are set forward or back.
    Day,
    /// From Monday to Monday (ISO 8601).
    Week,
    /// From the first of a month to the first of the next.
    Month,
}

impl Calendar {
    /// Creates a calendar in UTC.
    pub const fn utc(unit: CalendarUnit) -> Self {
        Self::new(unit, None)
    }

    /// Creates a calendar in `zone`, or in UTC if it is `None`.
    pub const fn new(unit: CalendarUnit, zone: Option<Zone>) -> Self {
        Self { unit, zone, correction: ClockCorrection::NONE, expiry: None, is_anchored: false }
    }

    /// Creates a calendar of months in which each bucket starts on its own day.
    pub const fn anchored(zone: Option<Zone>) -> Self {
        Self { is_anchored: true, ..Self::new(CalendarUnit::Month, zone) }
    }

    pub(crate) const fn is_anchored(self) -> bool {
        self.is_anchored
    }

    pub(crate) const fn uncorrected(self) -> Self {
        Self { correction: ClockCorrection::NONE, ..self }
    }

    /// Aligns windows to each bucket's hits instead of to dates. `Algorithm` is public and exhaustive, so it cannot gain
    /// a variant for that.
    pub(crate) const fn of_counter(expiry: Expiry) -> Self {
        Self { expiry: Some(expiry), ..Self::utc(CalendarUnit::Day) }
    }

    /// Aligns this calendar with `wall_ns`, the Unix time that the nodes agree on at shard time `now`.
    ///
    /// `before` is the calendar that the shard currently uses. Without `wall_ns`, the existing correction is kept.
    #[must_use]
    pub fn corrected(self, before: Option<Self>, now: ShardTime, wall_ns: Option<i64>) -> Self {
        if self.expiry.is_some() {
            return self;
        }
        let unchanged = Self { correction: before.unwrap_or(self).correction, ..self };
        let Some(wall) = wall_ns.map(ShardTime::from_nanos) else { return unchanged };
        let offset_ns = wall.since(now);
        if offset_ns.abs_diff(unchanged.correction.offset_ns) <= TOLERANCE_NS {
            return unchanged;
        }

        // Usage carries over into the corrected window. A slightly late shard must not carry a month's usage into the
        // next.
        let (start, end) = unchanged.wall_window(now.plus(unchanged.correction.offset_ns));
        if before.is_some()
            && wall >= end
            && offset_ns.saturating_sub(unchanged.correction.offset_ns) < MAX_UNCORRECTED_LAG_NS
        {
            return unchanged;
        }

        // If the clock is set back across midnight, the second midnight must not refill the day.
        let begun = if end == unchanged.correction.begun { end } else { start };
        let is_repeated = before.is_some() && self.wall_window(wall).1 == begun && !Planted::DayBeginsTwice.is_made();
        let begun = if is_repeated { begun } else { ShardTime::MIN };
        Self { correction: ClockCorrection { offset_ns, begun }, ..self }
    }

    /// Returns the corrected Unix time at shard time `now`, in nanoseconds, or `None` if the calendar has no
    /// correction.
    pub fn corrected_wall_ns(self, now: ShardTime) -> Option<i64> {
        (self.correction != ClockCorrection::NONE).then(|| now.plus(self.correction.offset_ns).nanos())
    }

    /// Returns the start and the exclusive end of the window that contains `at`.
    pub(crate) fn window(self, at: ShardTime) -> (ShardTime, ShardTime) {
        let ClockCorrection { offset_ns, begun } = self.correction;
        let wall = at.plus(offset_ns);
        let (start, end) = self.wall_window(wall);
        let start = if start == begun { self.wall_window(start.plus(-1)).0 } else { start };
        let end = if end == begun { self.wall_window(end).1 } else { end };
        (at.plus(start.since(wall)), at.plus(end.since(wall)))
    }

    /// Returns the start and the exclusive end of the window that contains `at`, all in Unix time.
    pub fn wall_window(self, at: ShardTime) -> (ShardTime, ShardTime) {
        let zoned = self.zone.and_then(|zone| self.unit.zoned_window(zone, at));
        let (start, end) = zoned.unwrap_or_else(|| self.unit.utc_window(at));
        debug_assert!(start <= at && at <= end, "{at} is not between {start} and {end}");
        (start, end)
    }
}

impl CalendarUnit {
    /// Returns the maximum window length in nanoseconds, ignoring the extra hour when clocks are set back.
    pub const fn longest_ns(self) -> i64 {
        match self {
            Self::Day => DAY_NS,
            Self::Week => 7 * DAY_NS,
            Self::Month => 31 * DAY_NS,
        }
    }

    fn utc_window(self, at: ShardTime) -> (ShardTime, ShardTime) {
        let day = at.nanos().div_euclid(DAY_NS);
        let (first, next) = match self {
            Self::Day => (day, day + 1),
            Self::Week => {
                // Day 0, 1970-01-01, was a Thursday: three days after a Monday.
                let monday = day - (day + 3).rem_euclid(7);
                (monday, monday + 7)
            }
            Self::Month => {
                let (year, month) = month_of(day);
                (first_day(year, month), first_day(year, month + 1))
            }
        };

        (midnight(first), midnight(next))
    }

    /// Returns the window that contains `at` in `zone`, or `None` outside the supported date range.
    fn zoned_window(self, zone: Zone, at: ShardTime) -> Option<(ShardTime, ShardTime)> {
        let now = Timestamp::from_nanosecond(i128::from(at.nanos())).ok()?;
        let mut first = self.first_day_of(now.to_zoned_datetime(zone.rules()).date())?;
        let mut start_ns = zone.start_of_day_ns(first)?;
        loop {
            first = self.next(first)?;
            let end_ns = zone.start_of_day_ns(first)?;

            // If clocks are set back across midnight, two days overlap. The overlap belongs to the later day.
            if at.nanos() < end_ns {
                return Some((ShardTime::from_nanos(start_ns), ShardTime::from_nanos(end_ns)));
            }

            start_ns = end_ns;
        }
    }

    fn first_day_of(self, day: Date) -> Option<Date> {
        match self {
            Self::Day => Some(day),
            Self::Week => {
                let since_monday = day.weekday().since(Weekday::Monday);
                day.checked_sub(Span::new().days(since_monday)).ok()
            }
            Self::Month => Some(day.first_of_month()),
        }
    }

    fn next(self, first: Date) -> Option<Date> {
        let length = match self {
            Self::Day => Span::new().days(1),
            Self::Week => Span::new().days(7),
            Self::Month => Span::new().months(1),
        };
        first.checked_add(length).ok()
    }
}

fn midnight(day: i64) -> ShardTime {
    ShardTime::from_nanos(day.saturating_mul(DAY_NS))
}

/// Year and month (1–12) of a day counted from 1970-01-01.
///
/// Source: Howard Hinnant, "chrono-Compatible Low-Level Date Algorithms": years are counted from March, so that the leap
/// day comes last, in eras of 400 years, which all have the same length.
fn month_of(day: i64) -> (i64, i64) {
    let shifted = day + 719_468;
    let era = shifted.div_euclid(146_097);
    let day_of_era = shifted.rem_euclid(146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month)
}

/// Returns the first day of a month, counted from 1970-01-01. Month 13 is January of the next year. The source is the
/// same as for `month_of`.
fn first_day(year: i64, month: i64) -> i64 {
    let (year, month) = if month > 12 { (year + 1, month - 12) } else { (year, month) };
    let march_year = year - i64::from(month <= 2);
    let era = march_year.div_euclid(400);
    let year_of_era = march_year.rem_euclid(400);
    let month_from_march = (month + 9) % 12;
    let day_of_year = (153 * month_from_march + 2) / 5;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-02-29, 2023-03-01 and so on, as days since 1970-01-01, from `date -u -d … +%s`.
    const FEB_29_2024: i64 = 19_782;
    const MAR_01_2023: i64 = 19_417;
    const FEB_28_2100: i64 = 47_540;
    const JAN_01_1970: i64 = 0;

    fn check(unit: CalendarUnit, at_ns: i64, expected_days: (i64, i64)) {
        let (start, end) = Calendar::utc(unit).window(ShardTime::from_nanos(at_ns));
        assert_eq!((start, end), (midnight(expected_days.0), midnight(expected_days.1)), "{unit:?} at {at_ns}");
    }

    #[test]
    fn a_calendar_follows_the_wall_clock_and_begins_no_window_twice() {
        const HOUR_NS: i64 = DAY_NS / 24;
        let (day, now) = (Calendar::utc(CalendarUnit::Day), midnight(20_000).plus(2 * HOUR_NS));

        // Leads of the wall clock in hours, one after the other, and the hours that are left of the window then.
        let cases: [(&[i64], i64); 9] = [
            (&[0], 22),
            (&[6], 16),
            (&[-1], 23),
            (&[30], 16),
            (&[-3], 25),
            (&[-3, -5], 27),
            (&[-3, 0], 22),
            (&[24, 0], 46),
            (&[-24 * 365], 22),
        ];
        for (leads, expected) in cases {
            let correct = |before, lead: &i64| day.corrected(Some(before), now, Some(now.nanos() + lead * HOUR_NS));
            let calendar = leads.iter().fold(day, correct);
            let (_, end) = calendar.window(now);
            assert_eq!(end.since(now), expected * HOUR_NS, "{leads:?}");
            assert_eq!(calendar.window(end.plus(-1)), calendar.window(now), "{leads:?}");
            assert_eq!(calendar.window(end), (end, end.plus(DAY_NS)), "{leads:?}");
            assert_eq!(day.corrected(Some(calendar), now, None), calendar, "without an agreement it stays");
            assert_eq!(Calendar::from(Encoded::from(calendar)), calendar);
        }
        assert_eq!(day.corrected(Some(day), now, Some(now.nanos() + 5_000_000_000)), day);
        let eve = midnight(20_000).plus(-HOUR_NS / 2);
        for (claim, late_minutes, left_minutes) in [
            ("within the day", 15, 15),
            ("a little late, so the old day ends by itself", 45, 30),
            ("an hour late", 60, 23 * 60 + 30),
            ("wrong by most of a day, which is not to be admitted twice", 20 * 60, 4 * 60 + 30),
        ] {
            let calendar = day.corrected(Some(day), eve, Some(eve.nanos() + late_minutes * HOUR_NS / 60));
            assert_eq!(calendar.window(eve).1.since(eve), left_minutes * HOUR_NS / 60, "{claim}");
        }
        let new = day.corrected(None, now, Some(now.nanos() - 3 * HOUR_NS));
        assert_eq!(new.window(now).1, now.plus(HOUR_NS), "no window of a new limit has begun");
    }

    #[test]
    fn units_last_a_day_a_week_and_the_longest_month() {
        let days = [CalendarUnit::Day, CalendarUnit::Week, CalendarUnit::Month].map(|unit| unit.longest_ns() / DAY_NS);
        assert_eq!(days, [1, 7, 31]);
    }

    #[test]
    fn a_calendar_without_a_correction_is_encoded_as_its_unit_and_zone() {
        let (zone, format) = (Zone::new("Europe/Berlin"), bincode::config::legacy());
        for unit in [CalendarUnit::Day, CalendarUnit::Week, CalendarUnit::Month] {
            let encoded = bincode::serde::encode_to_vec(Calendar::new(unit, zone), format).expect("it encodes");
            assert_eq!(encoded, bincode::serde::encode_to_vec((unit, zone), format).expect("it encodes"));
            assert_eq!(
                bincode::serde::decode_from_slice(&encoded, format).ok(),
                Some((Calendar::new(unit, zone), encoded.len()))
            );
        }
    }

    #[test]
    fn windows_begin_at_calendar_boundaries() {
        let cases = [
            (CalendarUnit::Month, FEB_29_2024, (FEB_29_2024 - 28, FEB_29_2024 + 1)),
            (CalendarUnit::Month, FEB_29_2024 + 1, (FEB_29_2024 + 1, FEB_29_2024 + 32)),
            (CalendarUnit::Month, MAR_01_2023 - 1, (MAR_01_2023 - 28, MAR_01_2023)),
            (CalendarUnit::Month, FEB_28_2100, (FEB_28_2100 - 27, FEB_28_2100 + 1)),
            (CalendarUnit::Month, JAN_01_1970 - 1, (-31, 0)),
            (CalendarUnit::Month, 364, (334, 365)),
            (CalendarUnit::Week, JAN_01_1970, (-3, 4)),
            (CalendarUnit::Week, 4, (4, 11)),
            (CalendarUnit::Week, -4, (-10, -3)),
            (CalendarUnit::Day, FEB_29_2024, (FEB_29_2024, FEB_29_2024 + 1)),
        ];
        for (calendar, day, expected) in cases {
            check(calendar, day * DAY_NS, expected);
            check(calendar, (day + 1) * DAY_NS - 1, expected);
        }
    }

    /// Days of the months of a year, by the rule that everybody knows.
    fn month_lengths(year: i64) -> [i64; 12] {
        let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
        [31, if leap { 29 } else { 28 }, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
    }

    #[test]
    fn every_month_in_the_range_of_the_clock_has_its_gregorian_length() {
        let mut first = -(1678..1970).flat_map(month_lengths).sum::<i64>();
        for length in (1678..2262).flat_map(month_lengths) {
            for day in first..first + length {
                check(CalendarUnit::Month, day * DAY_NS, (first, first + length));
            }
            first += length;
        }
    }

    #[test]
    fn weeks_begin_on_mondays() {
        // 2024-01-01 was a Monday.
        for day in 19_723..19_730 {
            check(CalendarUnit::Week, day * DAY_NS, (19_723, 19_730));
        }
    }

    #[test]
    fn the_ends_of_time_do_not_overflow() {
        for unit in UNITS {
            for (zone, at) in [None, Zone::new("Europe/Berlin")]
                .into_iter()
                .flat_map(|zone| [ShardTime::MIN, ShardTime::MAX].map(|at| (zone, at)))
            {
                let (start, end) = Calendar::new(unit, zone).window(at);
                assert!(start < end, "{unit:?} of {zone:?} at {at}");
            }
        }
    }

    const UNITS: [CalendarUnit; 3] = [CalendarUnit::Day, CalendarUnit::Week, CalendarUnit::Month];

    fn instant(text: &str) -> ShardTime {
        let timestamp: Timestamp = text.parse().expect("RFC 3339");
        ShardTime::from_nanos(timestamp.as_nanosecond() as i64)
    }

    #[test]
    fn windows_of_a_zone_begin_at_its_midnight_however_long_its_days_are() {
        use CalendarUnit::{Day, Month, Week};

        // (zone, unit, an instant within, first instant, first instant after)
        let cases = [
            ("Europe/Berlin", Day, "2024-01-15T12:00:00Z", "2024-01-14T23:00:00Z", "2024-01-15T23:00:00Z"),
            ("Europe/Berlin", Day, "2024-03-31T12:00:00Z", "2024-03-30T23:00:00Z", "2024-03-31T22:00:00Z"),
            ("Europe/Berlin", Day, "2024-10-27T00:30:00Z", "2024-10-26T22:00:00Z", "2024-10-27T23:00:00Z"),
            ("Europe/Berlin", Week, "2024-03-27T12:00:00Z", "2024-03-24T23:00:00Z", "2024-03-31T22:00:00Z"),
            ("Europe/Berlin", Month, "2024-10-01T00:00:00Z", "2024-09-30T22:00:00Z", "2024-10-31T23:00:00Z"),
            ("Asia/Kolkata", Day, "2024-06-01T18:29:59Z", "2024-05-31T18:30:00Z", "2024-06-01T18:30:00Z"),
            // Midnight is skipped.
            ("America/Sao_Paulo", Day, "2018-11-04T12:00:00Z", "2018-11-04T03:00:00Z", "2018-11-05T02:00:00Z"),
            // Midnight comes twice.
            ("America/Havana", Day, "2024-11-03T12:00:00Z", "2024-11-03T04:00:00Z", "2024-11-04T05:00:00Z"),
            // A whole day is skipped.
            ("Pacific/Apia", Day, "2011-12-30T09:00:00Z", "2011-12-29T10:00:00Z", "2011-12-30T10:00:00Z"),
            // Clocks are set back over midnight, a minute after it.
            ("America/Goose_Bay", Day, "2010-11-07T03:30:00Z", "2010-11-07T03:00:00Z", "2010-11-08T04:00:00Z"),
        ];
        for (name, unit, at, start, end) in cases {
            let calendar = Calendar::new(unit, Zone::new(name));
            assert!(calendar.zone.is_some(), "{name}");
            assert_eq!(calendar.window(instant(at)), (instant(start), instant(end)), "{unit:?} of {name} at {at}");
        }
    }

    #[test]
    fn windows_of_a_zone_follow_each_other_without_a_gap() {
        let zones = ["Europe/Berlin", "America/Goose_Bay", "Pacific/Apia", "America/Havana", "Africa/Casablanca"];
        for (name, unit) in zones.into_iter().flat_map(|name| UNITS.map(|unit| (name, unit))) {
            let calendar = Calendar::new(unit, Zone::new(name));
            let mut at = instant("2009-12-20T00:00:00Z");
            let end = instant("2012-02-01T00:00:00Z");
            while at < end {
                let (start, next) = calendar.window(at);
                assert!(start <= at && at < next, "{unit:?} of {name} at {at}");
                for within in [start, start.plus(1), next.plus(-1)] {
                    assert_eq!(calendar.window(within), (start, next), "{unit:?} of {name} at {within}");
                }

                at = next;
            }
        }
    }
}
