//! Deduplicates log messages about rejected connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::{HelloRefusal, NodeId};

/// The maximum number of tracked rejections. On overflow, the set is cleared and rejections are logged again.
const MAX_REMEMBERED: usize = 1024;

/// A connection's source address and, if known, its node ID.
pub(super) type Caller = (IpAddr, Option<NodeId>);

/// Distinguishes new or changed rejections from those repeated by retries.
#[derive(Debug, Default)]
pub(super) struct RefusalLog {
    told: BTreeMap<Caller, HelloRefusal>,
}

impl RefusalLog {
    /// Records a rejection. Returns whether it differs from the caller's previous one.
    pub(super) fn is_news(&mut self, caller: Caller, refusal: HelloRefusal) -> bool {
        if self.told.len() >= MAX_REMEMBERED && !self.told.contains_key(&caller) {
            self.told.clear();
        }
        self.told.insert(caller, refusal) != Some(refusal)
    }

    /// Clears the caller's last rejection.
    pub(super) fn end(&mut self, caller: Caller) {
        self.told.remove(&caller);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const CALLER: Caller = (IpAddr::V4(Ipv4Addr::LOCALHOST), Some(NodeId(1)));

    #[test]
    fn only_a_refusal_that_begins_or_changes_is_news() {
        let mut log = RefusalLog::default();
        let refusals = [HelloRefusal::OtherData, HelloRefusal::OtherData, HelloRefusal::Forgotten];
        assert_eq!(refusals.map(|refusal| log.is_news(CALLER, refusal)), [true, false, true]);
        assert!(log.is_news((CALLER.0, None), HelloRefusal::NotANode));
        log.end(CALLER);
        assert!(log.is_news(CALLER, HelloRefusal::Forgotten));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut log = RefusalLog::default();
        for number in 0..=MAX_REMEMBERED as u64 {
            assert!(log.is_news((CALLER.0, Some(NodeId(number))), HelloRefusal::OtherData));
        }
        assert_eq!(log.told.len(), 1);
    }
}
