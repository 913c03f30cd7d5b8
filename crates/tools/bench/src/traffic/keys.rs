//! Reproducible sequences of user numbers.

use super::visitors::Visitors;

/// How requests are distributed over users.
#[derive(Clone, Copy)]
pub(crate) enum Users {
    /// Each of this many users once, to create their buckets, and then uniformly at random.
    Warm(u32),
    /// Uniformly at random among this many.
    Uniform(u32),
    /// Zipf's law with exponent 1 among this many: user `n` has weight `1 / (n + 1)`.
    Zipf(u32),
    /// A new user for each request.
    Distinct,
    /// The visitors of a web site, in their order.
    Visitors {
        /// `None` stands for the generated ones.
        log: Option<&'static Visitors>,
        /// Copies of the log that take turns. With many, a visitor's requests lie apart, as on a busy site.
        copies: u64,
    },
}

/// The users of successive requests. The seed is fixed, so every contender gets the same sequence.
pub(crate) struct Keys {
    users: Users,
    drawn: u64,
    random: fastrand::Rng,
    /// Running sums of the Zipf weights; empty for other distributions.
    cumulative_weights: Vec<f64>,
}

impl Keys {
    pub(crate) fn new(users: Users) -> Self {
        let ranks = if let Users::Zipf(count) = users { count } else { 0 };
        let sums = (1..=ranks).scan(0.0, |sum, rank| {
            *sum += 1.0 / f64::from(rank);
            Some(*sum)
        });
        Self { users, drawn: 0, random: fastrand::Rng::with_seed(1), cumulative_weights: sums.collect() }
    }

    pub(crate) fn draw(&mut self) -> u64 {
        let index = self.drawn;
        self.drawn += 1;
        match self.users {
            Users::Distinct => index,
            Users::Visitors { log, copies } => log.unwrap_or_else(Visitors::generated).interleaved_user(index, copies),
            Users::Warm(count) if index < count.into() => index,
            Users::Warm(count) | Users::Uniform(count) => self.random.u32(..count).into(),
            Users::Zipf(count) => {
                let point = self.random.f64() * self.cumulative_weights[count as usize - 1];
                self.cumulative_weights.partition_point(|sum| *sum < point) as u64
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(users: Users, count: usize) -> Vec<u64> {
        let mut keys = Keys::new(users);
        (0..count).map(|_| keys.draw()).collect()
    }

    #[test]
    fn every_contender_gets_the_same_sequence() {
        assert_eq!(draw(Users::Uniform(1_000), 50), draw(Users::Uniform(1_000), 50));
    }

    #[test]
    fn warm_users_are_each_visited_first() {
        let users = draw(Users::Warm(3), 50);
        assert_eq!((&users[..3], users.iter().max()), (&[0, 1, 2][..], Some(&2)));
    }

    #[test]
    fn zipf_frequency_is_inverse_to_rank() {
        let users = draw(Users::Zipf(3), 11_000);
        for (user, expected) in [(0, 6_000), (1, 3_000), (2, 2_000)] {
            let count = users.iter().filter(|drawn| **drawn == user).count();
            assert!(count.abs_diff(expected) < 200, "user {user}: {count}");
        }
    }
}
