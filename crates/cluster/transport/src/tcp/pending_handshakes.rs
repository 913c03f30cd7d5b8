//! Limits the number of inbound connections that have not authenticated yet.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Limits concurrent handshakes. On overflow, the address with the most handshakes loses its oldest one, so idle
/// connections cannot lock out other addresses. Clones share state.
#[derive(Clone, Debug)]
pub(super) struct PendingHandshakes {
    max: usize,
    pending: Arc<Mutex<Pending>>,
}

#[derive(Debug, Default)]
struct Pending {
    next: u64,
    /// Each handshake's source address and eviction signal, oldest first.
    handshakes: BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>,
}

/// Counts one handshake as pending. Drop it when the peer authenticates or the connection closes.
pub(super) struct PendingHandshake {
    number: u64,
    all: PendingHandshakes,
}

impl PendingHandshakes {
    /// Allows up to `max` concurrent handshakes, with a minimum of one.
    pub(super) fn new(max: usize) -> Self {
        Self { max: max.max(1), pending: Arc::default() }
    }

    /// Registers a handshake from `address`. The receiver resolves to `()` if the handshake is evicted.
    pub(super) fn begin(&self, address: IpAddr) -> (PendingHandshake, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let mut pending = self.pending.lock();
        let number = pending.next;
        pending.next += 1;
        pending.handshakes.insert(number, (address, evict));
        if pending.handshakes.len() > self.max
            && let Some(oldest) = oldest_of_the_most(&pending.handshakes)
            && let Some((_, evict)) = pending.handshakes.remove(&oldest)
        {
            evict.send(()).ok();
        }
        debug_assert!(pending.handshakes.len() <= self.max, "{} handshakes", pending.handshakes.len());
        (PendingHandshake { number, all: self.clone() }, evicted)
    }
}

/// Returns the oldest handshake of the address with the most handshakes.
fn oldest_of_the_most(handshakes: &BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>) -> Option<u64> {
    let mut by_address: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
    for (number, (address, _)) in handshakes {
        by_address.entry(*address).or_insert((0, *number)).0 += 1;
    }
    by_address.into_values().max_by_key(|(count, _)| *count).map(|(_, oldest)| oldest)
}

impl Drop for PendingHandshake {
    fn drop(&mut self) {
        self.all.pending.lock().handshakes.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn address(last: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, last).into()
    }

    #[test]
    fn whoever_has_the_most_handshakes_gives_way() {
        let pending = PendingHandshakes::new(3);
        let (_node, mut node_evicted) = pending.begin(address(1));
        let mut strangers: Vec<_> = (0..2).map(|_| pending.begin(address(2))).collect();
        assert_eq!(strangers[0].1.try_recv(), Err(TryRecvError::Empty));
        strangers.push(pending.begin(address(2)));
        assert_eq!(strangers[0].1.try_recv(), Ok(()));
        assert_eq!(node_evicted.try_recv(), Err(TryRecvError::Empty));
        assert_eq!(pending.pending.lock().handshakes.len(), 3);
    }

    #[test]
    fn one_that_has_proven_itself_gives_way_to_nobody() {
        let pending = PendingHandshakes::new(1);
        let (proven, mut evicted) = pending.begin(address(1));
        drop(proven);
        let _other = pending.begin(address(1));
        assert_eq!(evicted.try_recv(), Err(TryRecvError::Closed), "which nobody takes for an eviction");
    }
}
