//! The penalty box, for batches and single requests alike.
//!
//! Every node counts the denials that it returns and sends the counts to its peers. Each node can therefore check a
//! penalty in its own memory. Counts are not persisted, and a lost message only delays a penalty.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tollgate_adaptive::{PenaltyBox, PenaltyRule};
use tollgate_limiter::{Key, LimitName};
use tollgate_node::PeerPart;

use crate::peers::{Message, PeerRequest};
use crate::request::LaneName;
use crate::table::LaneTable;

/// Interval at which a node sends its denial counts to its peers.
const SHARE_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of tracked users of all tenants. Further users get no penalty.
const MAX_USERS: usize = 100_000;

/// Maximum number of users in one message. The denials of further users count only on this node.
const MAX_UNSHARED: usize = 4_096;

/// A user of one lane. Its size does not depend on the labels.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct LaneUser {
    owner: String,
    hash: String,
}

impl LaneUser {
    pub(crate) fn new(lane: &LaneName, user: &str) -> Self {
        let key = Key::of_bucket(&lane.prefix, &LimitName::penalty(), [Some(lane.endpoint.as_str()), Some(user)]);
        Self { owner: lane.owner().to_owned(), hash: format!("{:x}", key.bits()) }
    }
}

/// Numbers of denials by user.
pub(crate) type Denials = BTreeMap<LaneUser, u32>;

/// This node's view of the cluster's denials and penalties.
pub(crate) struct Penalties {
    table: Arc<LaneTable>,
    state: Mutex<State>,
    /// Lets requests skip the lock while no user has a penalty. Written under that lock.
    blocks_any: AtomicBool,
}

struct State {
    rule: PenaltyRule,
    by_owner: BTreeMap<String, PenaltyBox>,
    users: usize,
    /// When the last penalty ends.
    blocks_until: Duration,
    unshared: Denials,
}

impl Penalties {
    /// Starts the penalty box, if the node has one.
    pub(crate) fn start(table: &Arc<LaneTable>) -> Option<Arc<Self>> {
        let state = Mutex::new(State::new(table.options.penalty?));
        let penalties = Arc::new(Self { table: Arc::clone(table), state, blocks_any: AtomicBool::new(false) });
        tokio::spawn(share_periodically(Arc::downgrade(&penalties)));
        Some(penalties)
    }

    /// Returns false if no user has a penalty.
    pub(crate) fn blocks_any(&self) -> bool {
        self.blocks_any.load(Ordering::Relaxed)
    }

    /// Returns the remaining time of a user's penalty, if any.
    pub(crate) fn left(&self, user: &LaneUser) -> Option<Duration> {
        self.state.lock().left(user, self.table.now())
    }

    /// Records a denial that this node returned.
    pub(crate) fn denied(&self, user: LaneUser) {
        self.update(|state, now| {
            state.count(&user, 1, now);
            if state.unshared.len() < MAX_UNSHARED || state.unshared.contains_key(&user) {
                *state.unshared.entry(user).or_default() += 1;
            }
        });
    }

    /// Records the denials that a peer returned.
    pub(crate) fn merge(&self, denials: &Denials) {
        denials.iter().for_each(|(user, count)| self.update(|state, now| state.count(user, *count, now)));
    }

    fn update(&self, update: impl FnOnce(&mut State, Duration)) {
        let (now, mut state) = (self.table.now(), self.state.lock());
        update(&mut state, now);
        self.blocks_any.store(now < state.blocks_until, Ordering::Relaxed);
    }

    fn share(&self) {
        let denials = std::mem::take(&mut self.state.lock().unshared);
        if denials.is_empty() {
            return;
        }
        let (node, message) = (&self.table.node, Message::Request(0, Box::new(PeerRequest::Denials(denials))));
        let peers = node.alive_nodes().into_iter().filter(|peer| *peer != node.number());
        peers.for_each(|peer| node.notify_peer(PeerPart::Lanes, peer, &message));
    }

    /// Drops expired records.
    pub(crate) fn sweep(&self) {
        self.update(State::sweep);
    }
}

async fn share_periodically(penalties: Weak<Penalties>) {
    loop {
        tokio::time::sleep(SHARE_INTERVAL).await;
        let Some(penalties) = penalties.upgrade() else { return };
        penalties.share();
    }
}

impl State {
    fn new(rule: PenaltyRule) -> Self {
        Self { rule, by_owner: BTreeMap::new(), users: 0, blocks_until: Duration::ZERO, unshared: Denials::new() }
    }

    fn left(&self, user: &LaneUser, now: Duration) -> Option<Duration> {
        self.by_owner.get(&user.owner)?.left(&user.hash, now)
    }

    fn count(&mut self, user: &LaneUser, count: u32, now: Duration) {
        if self.users >= MAX_USERS && !self.by_owner.get(&user.owner).is_some_and(|own| own.tracks(&user.hash)) {
            return;
        }
        let own = self.by_owner.entry(user.owner.clone()).or_insert_with(|| PenaltyBox::new(self.rule));
        self.users -= own.users();
        own.denied_times(&user.hash, count, now);
        self.users += own.users();
        if let Some(left) = own.left(&user.hash, now) {
            self.blocks_until = self.blocks_until.max(now.saturating_add(left));
        }
        debug_assert!(self.users <= MAX_USERS, "{} users are tracked", self.users);
    }

    fn sweep(&mut self, now: Duration) {
        self.by_owner.retain(|_, own| {
            own.sweep(now);
            own.users() > 0
        });
        self.users = self.by_owner.values().map(PenaltyBox::users).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenant_cannot_fill_the_table() {
        let lasts = Duration::from_secs(5);
        let mut state = State::new(PenaltyRule { after: 3, lasts });
        let user = |owner: &str, number: usize| LaneUser { owner: owner.to_owned(), hash: number.to_string() };
        (0..MAX_USERS).for_each(|number| state.count(&user("noisy", number), 1, Duration::ZERO));

        state.count(&user("quiet", 0), 2, Duration::ZERO);
        assert_eq!(state.left(&user("quiet", 0), Duration::ZERO), None);
        state.count(&user("quiet", 0), 2, Duration::ZERO);
        assert_eq!(state.left(&user("quiet", 0), Duration::ZERO), Some(lasts));

        state.sweep(Duration::from_secs(61));
        assert_eq!((state.users, state.by_owner.len()), (0, 0));
    }
}
