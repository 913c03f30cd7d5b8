//! Recovery of the time that has passed since a shard's last stamp, for its next leader.
//!
//! A clock that jumps ahead refills buckets that have not refilled. So time counts only as it was seen to pass: by this process, by
//! this machine since it booted (`ShardClock::witnessed`), or by another replica, or its machine, that was there. Wall clocks are
//! believed only when every replica says that it saw nothing, because all were started anew. While one is silent, it may know better,
//! and no time has passed.
//!
//! A replica that saw time pass knows that at least so much did: it counts from when the stamp came, and that may have been long after it was
//! written. So of all who saw it, who says the most is right.
//!
//! A clock that is late stays as late for as long as the shard's time goes on. What was spent by it was spent at an earlier time than
//! it really was, so to set it forward would refill what has not refilled. For that reason nobody is asked any more once the leadership
//! has begun, and who answers must have applied the stamp that time is counted from: the time since an earlier one, of a leader
//! whose clock was less late, is not this shard's time any more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tollgate_limiter::{ShardId, Stamp};
use tollgate_peers::groups::ShardGroup;
use tollgate_peers::peers::client::Peers;
use tollgate_peers::peers::wire::{Request, SeenTime};
use tollgate_raft::NodeId;
use tollgate_shard::RecoveredTime;

/// Deadline of the other replicas to answer, how often those are asked again that were silent or behind, and after which pause:
/// a second in all, in which the shard has no leader, and only where machines were started anew. Most answer the first time.
const DEADLINE: Duration = Duration::from_millis(50);
const TRIES: u32 = 10;
const PAUSE: Duration = Duration::from_millis(50);

/// Asks the other replicas how much time has passed since `stamp`, and tells of it once. Where time was seen to pass here, they are asked
/// only once, as they may have seen more of it.
pub(crate) fn ask(
    shard: ShardId,
    stamp: Stamp,
    group: &ShardGroup,
    peers: &Arc<Peers>,
    is_witnessed: bool,
    tell: impl FnOnce(RecoveredTime) + Send + 'static,
) {
    // A witness on this node need not wait for one that is slow.
    let tries = if is_witnessed { 1 } else { TRIES };
    let mut silent = group.voters();
    silent.remove(&peers.me());
    let peers = Arc::clone(peers);
    tokio::spawn(async move {
        for _ in 0..tries {
            let asked: Vec<NodeId> = silent.iter().copied().collect();
            let mut answers = ask_once(shard, &asked, &peers).await;
            answers.retain(|_, seen| seen.stamped == Some(stamp.at));
            silent.retain(|node| !answers.contains_key(node));

            if let Some(at) = answers.values().filter_map(|seen| seen.now).max() {
                return tell(RecoveredTime::Seen(at));
            }

            if silent.is_empty() {
                return tell(RecoveredTime::NoWitness);
            }

            tokio::time::sleep(PAUSE).await;
        }

        tell(RecoveredTime::Unknown);
    });
}

async fn ask_once(shard: ShardId, nodes: &[NodeId], peers: &Peers) -> BTreeMap<NodeId, SeenTime> {
    let ask = |node: NodeId| async move {
        let answer = peers.call::<Option<SeenTime>>(node, &Request::ShardTime(shard), DEADLINE).await;

        // A node that does not keep the shard yet has nothing to say.
        answer.ok().flatten().map(|seen| (node, seen))
    };
    join_all(nodes.iter().copied().map(ask)).await.into_iter().flatten().collect()
}
