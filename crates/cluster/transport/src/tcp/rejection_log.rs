//! Deduplicates log messages about rejected connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::{HelloRejection, NodeId};

/// The maximum number of tracked rejections. On overflow, the set is cleared and rejections are logged again.
const MAX_REMEMBERED: usize = 1024;

/// A connection's source address and, if known, its node ID.
pub(super) type Caller = (IpAddr, Option<NodeId>);

/// Distinguishes new or changed rejections from those repeated by retries.
#[derive(Debug, Default)]
pub(super) struct RejectionLog {
    logged: BTreeMap<Caller, HelloRejection>,
}

impl RejectionLog {
    /// Records a rejection. Returns whether it differs from the caller's previous one.
    pub(super) fn should_log(&mut self, caller: Caller, rejection: HelloRejection) -> bool {
        if self.logged.len() >= MAX_REMEMBERED && !self.logged.contains_key(&caller) {
            self.logged.clear();
        }
        self.logged.insert(caller, rejection) != Some(rejection)
    }

    /// Clears the caller's last rejection.
    pub(super) fn end(&mut self, caller: Caller) {
        self.logged.remove(&caller);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const CALLER: Caller = (IpAddr::V4(Ipv4Addr::LOCALHOST), Some(NodeId(1)));

    #[test]
    fn only_a_new_or_changed_rejection_is_logged() {
        let mut log = RejectionLog::default();
        let rejections = [HelloRejection::OtherData, HelloRejection::OtherData, HelloRejection::Forgotten];
        assert_eq!(rejections.map(|rejection| log.should_log(CALLER, rejection)), [true, false, true]);
        assert!(log.should_log((CALLER.0, None), HelloRejection::NotANode));
        log.end(CALLER);
        assert!(log.should_log(CALLER, HelloRejection::Forgotten));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut log = RejectionLog::default();
        for number in 0..=MAX_REMEMBERED as u64 {
            assert!(log.should_log((CALLER.0, Some(NodeId(number))), HelloRejection::OtherData));
        }
        assert_eq!(log.logged.len(), 1);
    }
}
