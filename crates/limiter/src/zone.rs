//! Time zones, for windows that follow a calendar.

use std::fmt;
use std::sync::OnceLock;

use jiff::civil::Date;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A time zone of the IANA Time Zone Database, which is bundled with the program, so that all machines of one release agree.
///
/// It is stored and sent as its name.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Zone(u16);

/// A zone's name and its lazily loaded rules.
struct Entry {
    name: String,
    rules: OnceLock<TimeZone>,
}

impl Zone {
    /// Looks up a zone by its case-insensitive name, such as `Europe/Berlin`.
    pub fn new(name: &str) -> Option<Self> {
        let index = zones().iter().position(|zone| zone.name.eq_ignore_ascii_case(name))?;
        u16::try_from(index).ok().map(Self)
    }

    /// Returns the zone's IANA name.
    pub fn name(self) -> &'static str {
        zones().get(usize::from(self.0)).map_or("UTC", |zone| &zone.name)
    }

    /// The rules of the zone.
    pub(crate) fn rules(self) -> TimeZone {
        let Some(zone) = zones().get(usize::from(self.0)) else { return TimeZone::UTC };
        zone.rules.get_or_init(|| TimeZoneDatabase::bundled().get(&zone.name).unwrap_or(TimeZone::UTC)).clone()
    }

    /// Returns the start of a day in this zone, in nanoseconds since the Unix epoch. If a clock change skips midnight,
    /// the day starts after the gap. Returns `None` outside the supported date range.
    pub(crate) fn start_of_day_ns(self, day: Date) -> Option<i64> {
        let start = day.to_zoned_datetime(self.rules()).ok()?;
        i64::try_from(start.timestamp().as_nanosecond()).ok()
    }
}

/// All zones, in the order of their names.
fn zones() -> &'static [Entry] {
    static ZONES: OnceLock<Vec<Entry>> = OnceLock::new();
    ZONES.get_or_init(|| {
        let mut names: Vec<String> = TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect();
        names.sort_unstable();
        names.into_iter().map(|name| Entry { name, rules: OnceLock::new() }).collect()
    })
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for Zone {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Zone {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::new(&name).ok_or_else(|| D::Error::custom(format!("unknown time zone {name:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_are_known_by_their_iana_names() {
        for (name, expected) in [
            ("Europe/Berlin", Some("Europe/Berlin")),
            ("europe/berlin", Some("Europe/Berlin")),
            ("America/Argentina/Buenos_Aires", Some("America/Argentina/Buenos_Aires")),
            ("UTC", Some("UTC")),
            ("CET+1", None),
            ("Europe/Atlantis", None),
            ("", None),
            ("../etc/passwd", None),
        ] {
            assert_eq!(Zone::new(name).map(Zone::name), expected, "{name:?}");
        }
    }
}
