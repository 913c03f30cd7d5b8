//! Derives the keys of several buckets of one limit together.

use super::hash::{LANES, MAX_BYTES, hash_all};
use super::{Identity, Key};
use crate::Limit;

/// The value of one label in each of several requests.
pub type LabelColumn<'a> = [Option<&'a str>; LANES];

impl Limit {
    /// Returns [`Limit::key`] for each of several requests with one prefix.
    #[inline]
    pub(crate) fn keys<'a>(&self, prefix: &str, column: impl Fn(&str) -> LabelColumn<'a>) -> [Key; LANES] {
        let shared = Identity::new(self.key_prefix(prefix), &self.name);
        let (mut inputs, mut lengths) = ([shared.short; LANES], [shared.length; LANES]);
        for by in self.groupings() {
            for ((input, length), value) in inputs.iter_mut().zip(&mut lengths).zip(column(by.label)) {
                *length = Identity::write(input, *length, value.map(|value| by.normalised(value)).as_deref());
            }
        }

        let mut keys = hash_all(&inputs, &lengths).map(Key::from_bits);
        for lane in (0..LANES).filter(|lane| lengths[*lane] > MAX_BYTES) {
            keys[lane] = self.key(prefix, |name| column(name)[lane]);
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use std::array::from_fn;

    use super::*;
    use crate::{Algorithm, LimitName, Pace};

    #[test]
    fn keys_derived_together_equal_those_of_the_blake3_crate() {
        let mut random = fastrand::Rng::with_seed(1);
        let algorithm = Algorithm::TokenBucket(Pace::new(1, 1_000, 1).unwrap());
        for round in 0..5_000 {
            let (by, spans_prefixes) =
                (["user", "ip/24", "org"][..round % 4].iter().map(|by| (*by).into()), round % 7 == 0);
            let limit =
                Limit { by: by.collect(), spans_prefixes, ..Limit::new(LimitName::new("l").unwrap(), algorithm) };
            let prefix = "p".repeat(if round % 11 == 0 { random.usize(1..140) } else { 3 });
            let longest = random.usize(..140);
            let mut value = || match random.u8(..8) {
                0 => None,
                1 => Some(format!("::ffff:192.0.2.{}", random.u8(..))),
                _ => Some((0..random.usize(..=longest)).map(|_| random.alphanumeric()).collect()),
            };
            let table = ["user", "ip", "org"].map(|name| (name, from_fn::<_, LANES, _>(|_| value())));
            let column =
                |name: &str| table.iter().find(|(other, _)| *other == name).unwrap().1.each_ref().map(Option::as_deref);

            let expected = from_fn(|lane| limit.key(&prefix, |name| column(name)[lane]));
            assert_eq!(limit.keys(&prefix, column), expected, "{prefix} {table:?}");
        }
    }
}
