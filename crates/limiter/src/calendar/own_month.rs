//! Months that start on any day. A day that a month lacks stands for its last one.

use jiff::civil::Date;
use jiff::tz::Offset;
use jiff::{Span, Timestamp};

use super::Calendar;
use crate::ShardTime;
use crate::window::Slice;

impl Calendar {
    /// Converts a time of the shard's clock to Unix time.
    pub(crate) fn wall_time(self, at: ShardTime) -> ShardTime {
        at.plus(self.correction.offset_ns)
    }

    /// The inverse of [`Calendar::wall_time`].
    pub(crate) fn shard_time(self, wall: ShardTime) -> ShardTime {
        wall.plus(self.correction.offset_ns.saturating_neg())
    }

    /// Returns the month that contains `at` and starts on `day`, or `None` outside the supported date range.
    ///
    /// `last_end` is the Unix time at which the previous month has ended. A month that would overlap it starts then
    /// instead, and is joined with the next one.
    pub(crate) fn own_month(self, at: ShardTime, day: u8, last_end: Option<ShardTime>) -> Option<Slice> {
        let wall = self.wall_time(at);
        let month =
            Offset::UTC.to_datetime(Timestamp::from_nanosecond(wall.nanos().into()).ok()?).date().first_of_month();

        // Any zone's date is within a day of that in UTC, so the second month before has begun.
        let mut starts = (-2..=3).map(|months| self.start_in(month.checked_add(Span::new().months(months)).ok()?, day));
        let (mut start, mut end) = (starts.next()??, starts.next()??);
        while end <= wall {
            (start, end) = (end, starts.next()??);
        }
        if let Some(last_end) = last_end.filter(|last_end| start < *last_end) {
            (start, end) = (last_end, starts.next()??);
        }
        Some(Slice { start: self.shard_time(start), end: self.shard_time(end) })
    }

    /// Returns the Unix time at which `day` of a month begins.
    fn start_in(self, month: Date, day: u8) -> Option<ShardTime> {
        let date = month.with().day(day.cast_signed().min(month.days_in_month())).build().ok()?;
        let start_ns = match self.zone {
            Some(zone) => zone.start_of_day_ns(date)?,
            None => Offset::UTC.to_timestamp(date.into()).ok()?.as_nanosecond().try_into().ok()?,
        };
        Some(ShardTime::from_nanos(start_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Zone;

    fn time(text: &str) -> ShardTime {
        let text = if text.contains('T') { format!("{text}:00Z") } else { format!("{text}T00:00:00Z") };
        ShardTime::from_nanos(text.parse::<Timestamp>().expect("a time").as_nanosecond() as i64)
    }

    #[track_caller]
    fn check(zone: Option<&str>, (at, day, last_end): (&str, u8, Option<&str>), (start, end): (&str, &str)) {
        let calendar = Calendar::anchored(zone.and_then(Zone::new));
        assert_eq!(
            calendar.own_month(time(at), day, last_end.map(time)),
            Some(Slice { start: time(start), end: time(end) })
        );
    }

    #[test]
    fn a_month_runs_from_its_day_to_the_same_day_or_the_last_one() {
        check(None, ("2027-01-14T23:59", 15, None), ("2026-12-15", "2027-01-15"));
        check(None, ("2027-01-15", 15, None), ("2027-01-15", "2027-02-15"));
        check(None, ("2027-02-27", 31, None), ("2027-01-31", "2027-02-28"));
        check(None, ("2027-02-28", 31, Some("2027-02-28")), ("2027-02-28", "2027-03-31"));
        check(None, ("2028-02-28", 30, None), ("2028-01-30", "2028-02-29"));
    }

    #[test]
    fn a_month_starts_at_midnight_in_its_zone() {
        check(Some("Asia/Tokyo"), ("2027-01-31T16:00", 1, None), ("2027-01-31T15:00", "2027-02-28T15:00"));
        check(Some("America/New_York"), ("2027-03-01T01:00", 31, None), ("2027-02-28T05:00", "2027-03-31T04:00"));
        check(
            Some("Asia/Tokyo"),
            ("2027-01-31T16:00", 2, Some("2027-01-31T15:00")),
            ("2027-01-31T15:00", "2027-03-01T15:00"),
        );
    }

    #[test]
    fn a_changed_day_lengthens_the_month_that_would_overlap() {
        check(None, ("2027-02-02", 5, Some("2027-02-01")), ("2027-02-01", "2027-03-05"));
        check(None, ("2027-02-06", 5, Some("2027-02-01")), ("2027-02-05", "2027-03-05"));
        check(None, ("2027-01-31", 1, Some("2027-01-31")), ("2027-01-31", "2027-03-01"));
    }
}
