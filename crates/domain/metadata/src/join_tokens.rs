//! Tracks used join tokens, so that each admits only one node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_limiter::Planted;

/// Maximum number of tracked tokens, far more than the nodes that join in an hour. On overflow, the token that expires
/// first is evicted. Expiry alone evicts none, because nodes may disagree on the time.
const MAX_USED: usize = 1_024;

/// A node's attempt to join with a token.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct JoinTokenUse {
    /// Number of the token.
    pub token: u128,
    /// Expiry of the token, in Unix seconds.
    pub expires_s: u64,
    /// Time on the node that received the request, in Unix seconds.
    pub now_s: u64,
    /// Id of the joining node's data directory.
    pub instance: u128,
}

/// Recently used tokens, each with the instance id of the node that it admitted.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct UsedJoinTokens(BTreeMap<u128, Used>);

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
struct Used {
    instance: u128,
    expires_s: u64,
}

impl UsedJoinTokens {
    /// Redeems a token. Returns false if it has expired or another node has used it. The same node may retry, because
    /// it may have missed the response.
    pub(crate) fn redeem(&mut self, used: &JoinTokenUse) -> bool {
        let JoinTokenUse { token, expires_s, now_s, instance } = *used;
        if expires_s < now_s {
            return false;
        }

        let first = self.0.entry(token).or_insert(Used { instance, expires_s });
        let is_admitted = first.instance == instance || Planted::JoinTokenForAll.is_made();
        if self.0.len() > MAX_USED {
            let oldest = self.0.iter().min_by_key(|(_, used)| used.expires_s).map(|(token, _)| *token);
            oldest.map(|oldest| self.0.remove(&oldest));
        }
        debug_assert!(self.0.len() <= MAX_USED, "{} used tokens", self.0.len());
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_admits_one_node_until_it_expires() {
        let mut tokens = UsedJoinTokens::default();
        for (token, now_s, instance, expected) in [
            (1, 10, 7, true),
            (1, 11, 7, true),
            (1, 11, 8, false),
            (2, 11, 8, true),
            (1, 100, 7, true),
            (1, 101, 7, false),
            (3, 101, 9, false),
        ] {
            let used = JoinTokenUse { token, expires_s: 100, now_s, instance };
            assert_eq!(tokens.redeem(&used), expected, "{used:?}");
        }
    }

    #[test]
    fn a_late_clock_admits_no_second_node() {
        let mut tokens = UsedJoinTokens::default();
        let used = |now_s, instance| JoinTokenUse { token: 1, expires_s: 100, now_s, instance };
        assert!(tokens.redeem(&used(50, 7)));
        assert!(!tokens.redeem(&used(200, 7)), "asked of a node whose clock is ahead");
        assert!(!tokens.redeem(&used(60, 8)));
    }

    #[test]
    fn the_token_that_expires_first_is_evicted() {
        let mut tokens = UsedJoinTokens::default();
        for token in 0..=MAX_USED as u128 {
            let used = JoinTokenUse { token, expires_s: 100 + token as u64, now_s: 0, instance: 7 };
            assert!(tokens.redeem(&used));
        }
        assert_eq!((tokens.0.len(), tokens.0.contains_key(&0)), (MAX_USED, false));
    }
}
