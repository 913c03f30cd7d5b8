//! Temporarily blocks users who are denied repeatedly.

use std::collections::BTreeMap;
use std::time::Duration;

/// When to block a user, and for how long.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PenaltyRule {
    /// Denials within a minute that trigger a penalty; at least 1.
    pub after: u32,
    /// Length of a penalty.
    pub lasts: Duration,
}

/// Time over which denials are counted.
const WINDOW: Duration = Duration::from_secs(60);

/// Maximum number of tracked users. Further users get no penalty.
const MAX_USERS: usize = 10_000;

/// Tracks the denials and penalties of one tenant's users.
#[derive(Debug)]
pub struct PenaltyBox {
    rule: PenaltyRule,
    users: BTreeMap<String, Record>,
    /// A full table is searched for expired records at most once per second.
    next_sweep: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Record {
    denials: u32,
    /// End of the counting window or, if the user is blocked, of the penalty.
    until: Duration,
}

impl PenaltyBox {
    /// Creates an empty penalty box.
    pub fn new(rule: PenaltyRule) -> Self {
        Self { rule, users: BTreeMap::new(), next_sweep: Duration::ZERO }
    }

    /// Returns the remaining time of a user's penalty, if any.
    pub fn left(&self, user: &str, now: Duration) -> Option<Duration> {
        let record = self.users.get(user).filter(|record| record.denials >= self.rule.after)?;
        record.until.checked_sub(now).filter(|left| !left.is_zero())
    }

    /// Records a denial, which may start a penalty.
    pub fn denied(&mut self, user: &str, now: Duration) {
        self.denied_times(user, 1, now);
    }

    /// Returns the number of tracked users.
    pub fn users(&self) -> usize {
        self.users.len()
    }

    /// Returns whether a user is tracked.
    pub fn tracks(&self, user: &str) -> bool {
        self.users.contains_key(user)
    }

    /// Drops expired records.
    pub fn sweep(&mut self, now: Duration) {
        if now >= self.next_sweep {
            self.next_sweep = now.saturating_add(Duration::from_secs(1));
            self.users.retain(|_, record| record.until > now);
        }
    }

    /// Records several denials, which may start a penalty.
    pub fn denied_times(&mut self, user: &str, count: u32, now: Duration) {
        if self.users.len() >= MAX_USERS && !self.tracks(user) {
            self.sweep(now);
            if self.users.len() >= MAX_USERS {
                return;
            }
        }

        let new = Record { denials: 0, until: now.saturating_add(WINDOW) };
        let record = self.users.entry(user.to_owned()).or_insert(new);
        if record.until <= now {
            *record = new;
        }
        let was_blocked = record.denials >= self.rule.after;
        record.denials = record.denials.saturating_add(count);
        if !was_blocked && record.denials >= self.rule.after {
            record.until = now.saturating_add(self.rule.lasts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn who_is_denied_often_within_a_minute_is_sent_away_for_a_while() {
        let rule = PenaltyRule { after: 3, lasts: at(90) };
        for (claim, denials, now, left) in [
            ("too few", &[0, 1][..], 2, None),
            ("too slowly", &[0, 1, 61], 62, None),
            ("often", &[0, 1, 2], 2, Some(at(90))),
            ("it is over", &[0, 1, 2], 92, None),
            ("it does not grow", &[0, 1, 2, 3, 4, 5], 5, Some(at(87))),
            ("anew after it", &[0, 1, 2, 100, 101], 101, None),
        ] {
            let mut penalties = PenaltyBox::new(rule);
            denials.iter().for_each(|second| penalties.denied("a", at(*second)));
            assert_eq!(penalties.left("a", at(now)), left, "{claim}");
            assert_eq!(penalties.left("b", at(now)), None, "{claim}");
        }
    }

    #[test]
    fn many_users_take_no_more_room() {
        let mut penalties = PenaltyBox::new(PenaltyRule { after: 1, lasts: at(1) });
        (0..MAX_USERS + 10).for_each(|user| penalties.denied(&user.to_string(), at(0)));
        assert_eq!(penalties.users.len(), MAX_USERS);
        penalties.denied("late", at(60));
        assert_eq!(penalties.users.len(), 1);
    }
}
