//! Clients abandon requests at every stage, while leaders are drained and a node is removed. No message is lost, so every
//! unit that was not admitted must still be available afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::{Algorithm, CalendarUnit, Limit, Pace, Quota};
use tollgate_node::{NodeId, Request};

use super::stage::{Stage, at_most, exactly, request};
use crate::disk::Condition;
use crate::kernel::Ms;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{apart, limit};

const USERS: usize = 8;
const QUOTA: u64 = 600;

/// The nodes that receive requests. Node 4 leaves the cluster.
const ENTRIES: [NodeId; 3] = [1, 2, 3];

/// The admissions of each user.
type Admitted = Arc<[AtomicU64; USERS]>;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let window = Algorithm::SlidingWindow(Quota::new(QUOTA, day_ns).expect("a valid quota"));
    let bucket = Algorithm::TokenBucket(Pace::new(1, day_ns, QUOTA).expect("a valid pace"));
    let max_loss = *random.one_of(&[None, Some(QUOTA / 10)]);
    stage.put_limit(&Limit { max_loss, ..limit("window", &["both", "window"], window) })?;
    stage.put_limit(&apart(1, Limit { max_loss, ..limit("bucket", &["both", "bucket"], bucket) }))?;
    stage.until_balanced()?;

    let (admitted, commit) = (Admitted::default(), random.within(2..=20));
    stage.set_disks(Condition::Slow(commit));
    for id in ENTRIES {
        for is_draining in [true, false] {
            stage.begin(1, async move |node| node.membership().set_draining(id, is_draining).await.is_ok());
            send(stage, random, &admitted, commit, 700);
        }
    }
    stage.begin(1, async |node| node.membership().remove_node(4).await.is_ok());
    send(stage, random, &admitted, commit, 1_500);
    stage.set_disks(Condition::Well);
    stage.pass(5_000);

    for (user, admitted) in (0..).zip(&*admitted) {
        for endpoint in ["window", "bucket"] {
            let admitted = admitted.load(Ordering::Relaxed);
            let rest = stage.decide_for(1, request(endpoint), vec![user; (QUOTA + 1 - admitted) as usize]);
            let total = admitted + rest.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
            at_most(endpoint, total, QUOTA)?;
            exactly("a handover loses no refund", &format!("{endpoint} of user {user}"), total, QUOTA)?;
        }
    }
    Ok(())
}

/// Sends a request every other millisecond. Its client gives up after a time that may end at any step of the decision.
fn send(stage: &mut Stage, random: &mut Random, admitted: &Admitted, commit: Ms, span: Ms) {
    stage.count_fault("handover");
    for _ in 0..span / 2 {
        let (user, admitted) = (random.within(0..=USERS as u64 - 1) as usize, Arc::clone(admitted));
        let longest = *random.one_of(&[6, 4 * commit]);
        let patience = Duration::from_millis(random.within(1..=longest));
        stage.begin(*random.one_of(&ENTRIES), async move |node| {
            let labels = [("user".into(), user.to_string().into())];
            let decided = timeout(patience, node.acquire(&Request { labels: &labels, ..request("both") })).await;
            admitted[user].fetch_add(matches!(decided, Ok(Ok(verdict)) if verdict.allowed).into(), Ordering::Relaxed);
        });
        stage.pass(2);
    }
    stage.count_requests(span / 2, 0);
}
