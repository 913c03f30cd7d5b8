//! Fills a shard with more buckets than fit in one log entry, and checks that a multi-part handover loses none of them.

use tollgate_limiter::{Algorithm, Quota};

use super::remote::Remote;
use crate::kernel::MS_NS;
use crate::oracles::Violation;
use crate::scenario::{FAULTS_UNTIL, limit};

const USERS: u64 = 5_000;
const QUOTA: u64 = 100;

/// Spends some of each bucket, and asks for more than the rest when all has healed.
pub(super) async fn spend(remote: Remote) -> Result<(), Violation> {
    let quota = Quota::new(QUOTA, 3_600_000 * MS_NS).expect("a legal quota");
    let crowd = limit("crowd", &["crowd"], Algorithm::SlidingWindow(quota));
    remote.call(async move |node| node.limit_admin().put(crowd).await).await;

    // The second grant holds more than is spent, which a handover has to take back.
    let mut spent = vec![0; USERS as usize];
    for (at, cost) in [(0, 20), (0, 20), (FAULTS_UNTIL + 3_000, 61)] {
        remote.sleep_until(at).await;
        for (user, verdict) in remote.acquire("app", "crowd".to_owned(), (0..USERS).collect(), cost).await {
            let spent = &mut spent[user as usize];
            *spent += if verdict.allowed && !verdict.limits.is_empty() { cost } else { 0 };
            if *spent > QUOTA {
                return Err(Violation {
                    promise: "never more than the limit",
                    how: format!("crowd of user {user} admitted {spent} of {QUOTA}"),
                });
            }
        }
    }
    Ok(())
}
