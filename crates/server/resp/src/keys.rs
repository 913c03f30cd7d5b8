//! `GET`, `EXISTS`, `TTL`, `PTTL`, `DEL` and `UNLINK`: the commands that name a key without its limit.
//!
//! A key exists while its counter's window is open, or one of its token buckets is not full.

use futures::future::try_join;
use tollgate_api_service::{ApiService, KeyedKind, KeyedUsage, NotDecided};
use tollgate_telemetry::FrontError;

use crate::error::CommandError;
use crate::frames::Words;
use crate::keyed::{MILLISECOND_NS, round_up};
use crate::keyed_buckets::KeyedBuckets;
use crate::replies::Replies;

/// Redis's reply to `TTL` and `PTTL` for a key that does not exist.
const NO_SUCH_KEY: i64 = -2;

/// A command on keys.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum KeyCommand {
    Get,
    Exists,
    Ttl,
    Pttl,
    /// `DEL` or `UNLINK`.
    Delete,
}

/// The keys of one caller in its selected database.
pub(crate) struct Keys<'a> {
    pub(crate) api_service: &'a ApiService,
    pub(crate) buckets: &'a KeyedBuckets,
}

impl Keys<'_> {
    /// Runs a command. Several keys are handled in order, so a repeated key counts as it does in Redis.
    pub(crate) async fn run(
        &self,
        command: KeyCommand,
        mut keys: Words<'_>,
        replies: &mut Replies,
    ) -> Result<(), CommandError> {
        match command {
            KeyCommand::Get => match self.counter(keys.next().unwrap_or_default()).await? {
                Some((count, _)) => replies.bulk(itoa::Buffer::new().format(count).as_bytes()),
                None => replies.null(),
            },
            KeyCommand::Ttl | KeyCommand::Pttl => {
                let counter = self.counter(keys.next().unwrap_or_default()).await?;
                replies.integer(counter.map_or(NO_SUCH_KEY, |(_, ttl_ns)| ttl(command, ttl_ns)));
            }
            KeyCommand::Exists => {
                let mut existing = 0;
                for key in keys {
                    existing += u64::from(self.usage(key).await?.is_some());
                }
                replies.amount(existing);
            }
            KeyCommand::Delete => {
                let mut deleted = 0;
                for key in keys {
                    deleted += u64::from(self.delete(key).await?);
                }
                replies.amount(deleted);
            }
        }
        Ok(())
    }

    /// Returns a counter's value, and the nanoseconds until its window ends.
    async fn counter(&self, key: &[u8]) -> Result<Option<(u64, i64)>, CommandError> {
        match self.usage(key).await? {
            None => Ok(None),
            Some(KeyedUsage::Counter { count, ttl_ns }) => Ok(Some((count, ttl_ns))),
            Some(KeyedUsage::TokenBucket) => {
                let reason = "the key is a token bucket; read it with CL.THROTTLE or THROTTLE and a quantity of 0";
                Err(CommandError::new(FrontError::Invalid, "WRONGTYPE", &reason))
            }
        }
    }

    /// Returns the usage of the key's counter, or else that of a token bucket.
    async fn usage(&self, key: &[u8]) -> Result<Option<KeyedUsage>, NotDecided> {
        if let Some(counter) = self.api_service.keyed_usage(self.buckets.counters(), KeyedKind::Counter, key).await? {
            return Ok(Some(counter));
        }
        Ok(self.token_buckets(key).await?.into_iter().flatten().next())
    }

    /// Returns the key's usage in each of [`KeyedBuckets::token_buckets`].
    async fn token_buckets(&self, key: &[u8]) -> Result<[Option<KeyedUsage>; 2], NotDecided> {
        let [first, second] =
            self.buckets.token_buckets().map(|space| self.api_service.keyed_usage(space, KeyedKind::TokenBucket, key));
        Ok(try_join(first, second).await?.into())
    }

    /// Resets all buckets of a key, and returns whether it existed.
    async fn delete(&self, key: &[u8]) -> Result<bool, NotDecided> {
        let (api_service, counters) = (self.api_service, self.buckets.counters());
        let (counter, token_buckets) =
            try_join(api_service.keyed_usage(counters, KeyedKind::Counter, key), self.token_buckets(key)).await?;

        // A counter also seems absent while an earlier `DEL` is uncommitted, so its retry needs a commit too.
        api_service.reset_keyed(counters, KeyedKind::Counter, key).await?;
        for (space, usage) in self.buckets.token_buckets().into_iter().zip(token_buckets) {
            if usage.is_some() {
                api_service.reset_keyed(space, KeyedKind::TokenBucket, key).await?;
            }
        }
        Ok(counter.is_some() || token_buckets.iter().any(Option::is_some))
    }
}

/// Converts a lifetime to the unit of `TTL` or `PTTL`. Redis rounds `TTL` to the nearest second.
fn ttl(command: KeyCommand, ttl_ns: i64) -> i64 {
    let ttl_ms = round_up(ttl_ns, MILLISECOND_NS);
    if command == KeyCommand::Pttl { ttl_ms } else { (ttl_ms + 500) / 1_000 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_is_rounded_to_the_nearest_second_and_pttl_up_to_a_millisecond() {
        for (ttl_ns, expected) in [(1, [0, 1]), (1_499_000_000, [1, 1_499]), (1_499_000_001, [2, 1_500])] {
            assert_eq!([KeyCommand::Ttl, KeyCommand::Pttl].map(|command| ttl(command, ttl_ns)), expected);
        }
    }
}
