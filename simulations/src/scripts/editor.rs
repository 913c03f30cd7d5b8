//! Simulates an operator who replaces or deletes a limit. Every node must enforce a change once it is acknowledged.

use std::collections::BTreeMap;

use tollgate_limiter::{Algorithm, Calendar, CalendarUnit, Consistency, Limit, OnUnavailable, Pace, Quota};

use super::remote::Remote;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{FAULTS_UNTIL, bucket_user, limit, meets};

const PREFIXES: [&str; 2] = ["app", "other"];

/// Changes limits and tries them, until the faults end.
pub(super) async fn edit(remote: Remote, mut random: Random) -> Result<(), Violation> {
    let mut number = 0;
    while remote.now() < FAULTS_UNTIL {
        let name = format!("edited{number}");
        let endpoints = ["a", "b"].map(|suffix| format!("{name}/{suffix}"));
        let (limit, deletes) = (draw(&name, &endpoints, &mut random), random.happens(200_000));
        let held = (!deletes).then(|| limit.clone());
        let made = remote.call(async move |node| {
            if deletes {
                node.limit_admin().delete(limit.name).await.is_ok()
            } else {
                node.limit_admin().put(limit).await.is_ok()
            }
        });
        if made.await == Some(true) {
            let tried = try_out(&remote, held.as_ref(), &endpoints, &mut random).await;
            tried.map_err(|how| Violation {
                promise: "a change holds from its answer on",
                how: format!("{how} at {}, by {held:?}", remote.now()),
            })?;
        } else {
            // The change may still be made, so nothing is known of this limit any more.
            number += 1;
        }
        remote.sleep_until(remote.now() + random.within(100..=1_000)).await;
    }
    Ok(())
}

/// Any limit that does not refill within a run.
fn draw(name: &str, endpoints: &[String], random: &mut Random) -> Limit {
    let (units, day_ns) = (random.within(1..=6), CalendarUnit::Day.longest_ns());
    let (pace, quota) =
        (Pace::new(1, day_ns, units).expect("a legal pace"), Quota::new(units, day_ns).expect("a legal quota"));
    let algorithm = *random.one_of(&[
        Algorithm::TokenBucket(pace),
        Algorithm::LeakyBucket(pace),
        Algorithm::SlidingWindow(quota),
        Algorithm::FixedWindow(quota, Some(Calendar::utc(CalendarUnit::Week))),
        Algorithm::Concurrency { permits: units, ttl_ns: day_ns },
    ]);
    Limit {
        prefix: random.happens(300_000).then(|| (*random.one_of(&PREFIXES)).into()),
        by: random.happens(500_000).then(|| "user".to_owned()).into_iter().collect(),
        shadow: random.happens(200_000),
        consistency: *random.one_of(&[Consistency::Exact, Consistency::Exact, Consistency::Eventual]),
        on_unavailable: *random.one_of(&[OnUnavailable::Deny, OnUnavailable::Local, OnUnavailable::Allow]),
        ..limit(name, &[random.one_of(endpoints).as_str()], algorithm)
    }
}

async fn try_out(
    remote: &Remote,
    held: Option<&Limit>,
    endpoints: &[String],
    random: &mut Random,
) -> Result<(), String> {
    let mut admitted = BTreeMap::new();
    for _call in 0..12 {
        let (prefix, endpoint) = (*random.one_of(&PREFIXES), random.one_of(endpoints));
        let met =
            held.filter(|limit| meets(limit, endpoint) && limit.prefix.as_deref().is_none_or(|only| only == prefix));
        for (user, verdict) in remote.acquire(prefix, endpoint.clone(), vec![0, 0, 1], 1).await {
            let capacities = || verdict.limits.iter().map(|limit| limit.status.limit);
            let is_right = match met {
                None => verdict.allowed && verdict.limits.is_empty(),
                Some(limit) if limit.shadow => verdict.allowed,
                Some(limit) => {
                    let units = admitted.entry((prefix, bucket_user(limit, user))).or_insert(0);
                    *units += u64::from(verdict.allowed && limit.consistency == Consistency::Exact);
                    capacities().eq([limit.algorithm.capacity()]) && *units <= limit.algorithm.capacity()
                }
            };
            if !is_right {
                return Err(format!(
                    "user {user} of {prefix} {endpoint} received {} from {:?}",
                    verdict.allowed,
                    Vec::from_iter(capacities())
                ));
            }
        }
    }
    Ok(())
}
