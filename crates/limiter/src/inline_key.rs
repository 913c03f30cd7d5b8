//! The bucket key of an inline limit.
//!
//! A request's prefix, endpoint and labels give a base key. Everything else about a limit, except rate, burst and
//! `max_loss`, selects a variant of that key.
//!
//! Stored data can have usage under a base key. Keys are hashes, so no migration can move it. Variants therefore stay in
//! the shard of their base key, whose leader carries the usage over when a request names both.

use crate::{Algorithm, Calendar, Key, Limit, OnUnavailable, Planted, Zone};

impl Limit {
    /// The algorithm in the base key. A limit that names none has that of a token bucket, so that it keeps its bucket
    /// when a burst is added or removed.
    pub fn key_kind(&self) -> &'static str {
        if self.is_default_window { "token_bucket" } else { self.algorithm.kind() }
    }

    /// Maps a base key to the key of this inline limit's bucket, and that key back to the base key.
    ///
    /// Keys are stored, so the result must be the same in every version.
    pub fn toggle_variant(&self, key: Key) -> Key {
        if Planted::InlineLimitsShare.is_made() {
            return key;
        }

        let mut hasher = blake3::Hasher::new();
        // Scaling an adaptive limit can change its period, but must not change its bucket.
        let (period_ns, calendar) = self.adaptive.as_deref().unwrap_or(&self.algorithm).period();
        let slices = self.slices.map_or((0, 0), |slices| (slices.max_permille.into(), slices.ttl_ns.cast_unsigned()));
        let numbers = [
            period_ns.cast_unsigned(),
            self.reservation_ttl_ns.cast_unsigned(),
            self.max_debt.unwrap_or(u64::MAX),
            slices.0,
            slices.1,
            self.by.len() as u64,
        ];
        hasher.update(numbers.map(u64::to_le_bytes).as_flattened());

        // Stored keys of limits that set no policy have 0 here, whichever of the two was the default.
        let on_unavailable = match self.on_unavailable {
            OnUnavailable::Error | OnUnavailable::Local => 0,
            OnUnavailable::Deny => 1,
            OnUnavailable::Allow => 2,
        };
        hasher.update(&[self.consistency as u8, on_unavailable, self.shadow.into()]);

        // The base key covers the labels of `by`. Selectors hold the labels of the caller's token that `by` omits.
        let zone = calendar.map_or("", |calendar| calendar.zone.map_or("utc", Zone::name));
        let bound = self.selectors.iter().flat_map(|selector| {
            std::iter::once(selector.label.as_str()).chain(selector.any_of.iter().map(|value| value.as_str()))
        });
        for text in [self.name.as_str(), zone].into_iter().chain(bound) {
            hasher.update(&(text.len() as u32).to_le_bytes()).update(text.as_bytes());
        }

        // The upper half of a key selects the shard.
        let variant = u64::from_le_bytes(*hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes"));
        Key::from_bits(key.bits() ^ u128::from(variant))
    }
}

impl Algorithm {
    /// The time that the rate refers to, or the lifetime of a permit, in nanoseconds; and the calendar of a window.
    pub(crate) fn period(&self) -> (i64, Option<Calendar>) {
        match *self {
            Self::TokenBucket(pace) | Self::LeakyBucket(pace) => (pace.per_ns(), None),
            Self::SlidingWindow(quota) => (quota.window_ns(), None),
            // A counter keeps its bucket when its window or expiry changes. No other algorithm has a period of 0.
            Self::FixedWindow(..) if self.is_counter() => (0, None),
            Self::FixedWindow(quota, calendar) => (quota.window_ns(), calendar),
            Self::Concurrency { ttl_ns, .. } => (ttl_ns, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LimitName, Pace};

    #[test]
    fn the_stored_key_of_a_variant_is_unchanged_and_in_the_shard_of_its_base() {
        let limit =
            Limit::new(LimitName::inline(), Algorithm::TokenBucket(Pace::new(1, 1_000_000_000, 1).expect("valid")));
        let base = Key::from_bits(0x0123_4567_89ab_cdef << 64);
        let key = limit.toggle_variant(base);
        assert_eq!(key, Key::from_bits(0x0123_4567_89ab_cdef_efc1_60f0_2956_71a3));
        assert_eq!((key.shard(256), limit.toggle_variant(key)), (base.shard(256), base));
    }
}
