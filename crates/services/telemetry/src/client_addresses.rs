//! Samples the client addresses that each reverse proxy reports, so that `tollgate doctor` can find a proxy whose
//! visitors share a bucket.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_doctor::{PROXY_SAMPLES, ProxyFacts};

/// Maximum number of proxies, whose samples take about 1 MiB. A further proxy is ignored until another is idle.
const MAX_PROXIES: usize = 256;

/// A proxy without a sample for this long is not reported, because a fixed copy may have replaced it.
const IDLE_MS: u64 = 300_000;

/// The time between samples under sustained load. The other requests take no lock and write no shared memory.
const INTERVAL_MS: u64 = 10;

/// Unused intervals accumulate for this long, so that a quiet node samples every request of a burst.
const BURST_MS: u64 = 10_000;

/// The latest client addresses of each proxy.
pub struct ClientAddresses {
    started: Instant,
    /// When the next sample is due, on the scale of [`ClientAddresses::now_ms`].
    due_ms: AtomicU64,
    proxies: Mutex<BTreeMap<IpAddr, Samples>>,
}

struct Samples {
    /// At most [`PROXY_SAMPLES`] addresses, oldest first.
    clients: VecDeque<IpAddr>,
    latest_ms: u64,
}

impl ClientAddresses {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), due_ms: AtomicU64::new(0), proxies: Mutex::default() }
    }

    /// Returns whether the caller should [record](ClientAddresses::record) the current request.
    #[inline]
    pub fn is_due(&self) -> bool {
        self.now_ms() >= self.due_ms.load(Ordering::Relaxed)
    }

    /// Records that `proxy` sent a request on behalf of `client`.
    pub fn record(&self, proxy: IpAddr, client: IpAddr) {
        let (proxy, mut proxies, now_ms) = (proxy.to_canonical(), self.proxies.lock(), self.now_ms());
        let due_ms = self.due_ms.load(Ordering::Relaxed).max(now_ms - BURST_MS);
        self.due_ms.store(due_ms + INTERVAL_MS, Ordering::Relaxed);

        if proxies.len() == MAX_PROXIES && !proxies.contains_key(&proxy) {
            proxies.retain(|_, samples| !samples.is_idle(now_ms));
            if proxies.len() == MAX_PROXIES {
                return;
            }
        }

        let empty = || Samples { clients: VecDeque::with_capacity(PROXY_SAMPLES), latest_ms: now_ms };
        let samples = proxies.entry(proxy).or_insert_with(empty);
        if samples.clients.len() == PROXY_SAMPLES {
            samples.clients.pop_front();
        }
        samples.clients.push_back(client.to_canonical());
        samples.latest_ms = now_ms;
    }

    /// Summarizes the samples of each proxy that is not idle.
    pub fn facts(&self) -> Vec<ProxyFacts> {
        // Counting happens outside the lock, for which requests wait.
        let copies: Vec<_> = {
            let (proxies, now_ms) = (self.proxies.lock(), self.now_ms());
            let active = proxies.iter().filter(|(_, samples)| !samples.is_idle(now_ms));
            active.map(|(proxy, samples)| (*proxy, Vec::from(samples.clients.clone()))).collect()
        };
        copies.into_iter().filter_map(|(proxy, clients)| summarize(proxy, clients)).collect()
    }

    /// The scale begins at [`BURST_MS`], so that a new node can sample a full burst.
    fn now_ms(&self) -> u64 {
        let elapsed = self.started.elapsed();
        BURST_MS + elapsed.as_secs() * 1_000 + u64::from(elapsed.subsec_millis())
    }
}

impl Samples {
    fn is_idle(&self, now_ms: u64) -> bool {
        now_ms >= self.latest_ms + IDLE_MS
    }
}

fn summarize(proxy: IpAddr, mut clients: Vec<IpAddr>) -> Option<ProxyFacts> {
    clients.sort_unstable();
    let top = clients.chunk_by(IpAddr::eq).max_by_key(|run| run.len())?;
    Some(ProxyFacts { proxy, samples: clients.len(), top_client: top[0], top_client_samples: top.len() })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    fn address(number: usize) -> IpAddr {
        Ipv4Addr::from_bits(number.try_into().unwrap()).into()
    }

    #[tokio::test(start_paused = true)]
    async fn each_proxy_is_summarized_by_its_latest_requests() {
        let addresses = ClientAddresses::new();
        (0..500).for_each(|_| addresses.record(address(1), address(7)));
        (100..130).for_each(|client| addresses.record(address(1), address(client)));
        addresses.record("::ffff:0.0.0.2".parse().unwrap(), address(2));

        let expected = [
            ProxyFacts { proxy: address(1), samples: 200, top_client: address(7), top_client_samples: 170 },
            ProxyFacts { proxy: address(2), samples: 1, top_client: address(2), top_client_samples: 1 },
        ];
        assert_eq!(addresses.facts(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_sampled_fully_and_sustained_load_at_a_fixed_rate() {
        let addresses = ClientAddresses::new();
        let sampled = || {
            let due = (0..5_000).filter(|_| addresses.is_due());
            due.fold(0, |count, _| {
                addresses.record(address(1), address(7));
                count + 1
            })
        };
        assert_eq!(sampled(), 1_001);
        advance(Duration::from_secs(1)).await;
        assert_eq!(sampled(), 100);
        advance(Duration::from_secs(3_600)).await;
        assert_eq!(sampled(), 1_001);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_proxies_are_not_reported_and_free_their_capacity() {
        let addresses = ClientAddresses::new();
        (0..2 * MAX_PROXIES).for_each(|proxy| addresses.record(address(proxy), address(7)));
        assert_eq!(addresses.facts().len(), MAX_PROXIES);

        advance(Duration::from_millis(IDLE_MS)).await;
        assert_eq!(addresses.facts(), []);
        addresses.record(address(999), address(7));
        assert_eq!((addresses.facts().len(), addresses.proxies.lock().len()), (1, 1));
    }
}
