//! Extends `GET`, `TTL`, `PTTL`, `EXISTS` and `DEL` to the token buckets of `CL.THROTTLE` and `THROTTLE`.
//!
//! A token bucket exists while it is not full. It is in another shard than the counter of its name, so it is read after
//! the steps, and only if it can change a reply. A read takes no commit.

use std::collections::BTreeMap;

use futures::future::try_join;
use tollgate_api_service::{ApiService, KeyedKind};
use tollgate_counters::{Reply, Syntax};

use crate::counting::{PartReplies, concurrently};
use crate::error::CommandError;
use crate::keyed_buckets::KeyedBuckets;
use crate::plan::Part;

const NO_VALUE: &str = "WRONGTYPE the key is a token bucket; read it with CL.THROTTLE or THROTTLE and a quantity of 0";

/// Whether a key has usage in each of [`KeyedBuckets::token_buckets`].
type Usage = Result<[bool; 2], CommandError>;

/// Returns whether the key's token buckets matter to a call with this reply.
pub(crate) fn concern(part: &Part<'_>, reply: &Result<Reply, CommandError>) -> bool {
    matches!(
        (part.syntax, reply),
        (Some(Syntax::Get), Ok(Reply::Null))
            | (Some(Syntax::TtlSeconds | Syntax::TtlMilliseconds), Ok(Reply::Integer(-2)))
            | (Some(Syntax::Exists), Ok(Reply::Integer(0)))
            | (Some(Syntax::Delete), Ok(Reply::Integer(_)))
    )
}

/// Corrects the replies for keys that have token buckets, and refills those that `DEL` names.
pub(crate) async fn include(
    api_service: &ApiService,
    buckets: &KeyedBuckets,
    parts: &[Part<'_>],
    replies: &mut PartReplies,
) {
    let concerned = parts.iter().zip(replies.iter()).filter(|(part, reply)| concern(part, reply));
    let mut usages: BTreeMap<_, Usage> = concerned.map(|(part, _)| (part.key, Ok([false; 2]))).collect();
    let reads = usages.iter_mut().map(|(key, usage)| read(api_service, buckets, key, usage));
    concurrently(api_service, reads).await;

    for (part, reply) in parts.iter().zip(replies) {
        if !concern(part, reply) {
            continue;
        }
        let usage = usages.get_mut(part.key).expect("the key was read");
        *reply = match (part.syntax, &*usage) {
            (_, Ok([false, false])) => continue,
            (Some(Syntax::Exists | Syntax::Delete), Err(error)) => Err(error.clone()),
            // The counter is absent in any case, and an error could switch a limiter off.
            (_, Err(_)) => continue,
            (Some(Syntax::Exists), Ok(_)) => Ok(Reply::Integer(1)),
            (Some(Syntax::Delete), Ok(is_used)) => {
                *usage = refill(api_service, buckets, part.key, *is_used).await;
                usage.clone().map(|_| Reply::Integer(1))
            }
            (_, Ok(_)) => Ok(Reply::Error(NO_VALUE.to_owned())),
        };
    }
}

async fn read(api_service: &ApiService, buckets: &KeyedBuckets, key: &[u8], usage: &mut Usage) {
    let [first, second] =
        buckets.token_buckets().map(|space| api_service.keyed_usage(space, KeyedKind::TokenBucket, key));
    *usage =
        try_join(first, second).await.map(|(first, second)| [first.is_some(), second.is_some()]).map_err(Into::into);
}

async fn refill(api_service: &ApiService, buckets: &KeyedBuckets, key: &[u8], is_used: [bool; 2]) -> Usage {
    for (space, is_used) in buckets.token_buckets().into_iter().zip(is_used) {
        if is_used {
            api_service.reset_keyed(space, KeyedKind::TokenBucket, key).await?;
        }
    }
    Ok([false; 2])
}
