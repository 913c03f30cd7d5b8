//! Tests the unreplicated shard.

use super::*;

#[test]
fn a_standalone_shard_decides_in_order_refunds_and_evicts() -> Result<(), Box<dyn Error>> {
    let (mut limits, budget) = (Limits::default(), Budget::new(100));
    limits.put(Limit::new(LimitName::new("limit")?, hourly("10")?));
    let bucket = BucketId::new(limits.get("limit").ok_or("no limit")?.0, spread(1));
    let at = |seconds| ClockReading { mono_ns: seconds * SECOND_NS, wall_ns: START_NS + seconds * SECOND_NS, boot: 1 };
    let options = LeaderOptions { horizon_lead_ns: 2 * SECOND_NS, commit_ns: 1_000_000, budget: budget.clone() };
    let mut shard = StandaloneShard::new(options, &limits, at(0));

    let results = shard.acquire(&limits, at(0), [6, 5, 3].map(|cost| StandaloneAcquire { bucket, cost, inline: None }));
    let units: Vec<_> = results.iter().map(|result| result.receipt().map(|receipt| receipt.units)).collect();
    assert_eq!(units, [Some(6), None, Some(3)]);

    shard.refund(&limits, at(0), results[2].receipt());
    assert_eq!(shard.status(&limits, at(0), (bucket, None)).map(|status| status.remaining), Some(4));
    assert_eq!(shard.status(&limits, at(0), (BucketId::new(LimitId(99), bucket.key), None)), None);

    assert_eq!(budget.held(), 1);
    (0..3).for_each(|tick| shard.tick(&limits, at(86_400 + tick)));
    let other = StandaloneAcquire { bucket: BucketId::new(bucket.limit, spread(2)), cost: 1, inline: None };
    assert!(shard.acquire(&limits, at(86_403), [other])[0].receipt().is_some());
    assert_eq!(budget.held(), 1, "the next entry has evicted the first bucket");
    Ok(())
}

#[test]
fn every_request_is_decided_even_if_their_grants_fill_many_entries() -> Result<(), Box<dyn Error>> {
    let mut limits = Limits::default();
    limits.put(Limit::new(LimitName::new("limit")?, hourly("10")?));
    let (id, clocks) =
        (limits.get("limit").ok_or("no limit")?.0, ClockReading { mono_ns: 0, wall_ns: START_NS, boot: 1 });
    let options = LeaderOptions { horizon_lead_ns: 2 * SECOND_NS, commit_ns: 1_000_000, budget: Budget::new(100_000) };
    let requests = (1..=33_000).map(|number| StandaloneAcquire {
        bucket: BucketId::new(id, spread(number)),
        cost: 10,
        inline: None,
    });
    let results = StandaloneShard::new(options, &limits, clocks).acquire(&limits, clocks, requests);
    assert_eq!(results.iter().filter_map(BucketResult::receipt).count(), 33_000);
    Ok(())
}
