//! Rate-limits failed authentication attempts per client address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Number of failures that an address may have in a burst.
const BURST: u32 = 10;

/// Interval at which an address regains one attempt.
const INTERVAL: Duration = Duration::from_secs(6);

/// Maximum number of tracked addresses. The one closest to recovery is evicted first.
const MAX_ADDRESSES: usize = 1_024;

/// Tracks recent failures with GCRA. Stores each address's theoretical arrival time, on any monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct FailedAttempts(BTreeMap<IpAddr, Duration>);

impl FailedAttempts {
    /// Records a failure at `now`.
    ///
    /// # Errors
    /// Returns the retry delay if the address has failed too often.
    pub fn add(&mut self, address: IpAddr, now: Duration) -> Result<(), Duration> {
        let used_until = self.0.get(&address).copied().unwrap_or_default().max(now) + INTERVAL;
        let allowed_at = used_until.saturating_sub(INTERVAL * BURST);
        if allowed_at > now {
            return Err(allowed_at - now);
        }

        self.0.insert(address, used_until);
        if self.0.len() > MAX_ADDRESSES {
            self.0.retain(|_, used_until| *used_until > now);
        }
        if self.0.len() > MAX_ADDRESSES {
            let first = self.0.iter().min_by_key(|(_, used_until)| **used_until).map(|(address, _)| *address);
            first.map(|first| self.0.remove(&first));
        }
        debug_assert!(self.0.len() <= MAX_ADDRESSES, "{} addresses", self.0.len());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    #[test]
    fn an_address_that_fails_too_often_has_to_wait() {
        let mut failures = FailedAttempts::default();
        let at = Duration::from_secs;
        assert!((0..BURST).all(|_| failures.add(address(1), at(100)).is_ok()));
        assert_eq!(failures.add(address(1), at(100)), Err(INTERVAL));
        assert_eq!(failures.add(address(1), at(104)), Err(Duration::from_secs(2)));
        assert_eq!(failures.add(address(2), at(104)), Ok(()), "another address");
        assert_eq!(failures.add(address(1), at(106)), Ok(()));
        assert_eq!(failures.add(address(1), at(106)), Err(INTERVAL));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let mut failures = FailedAttempts::default();
        for number in 0..2 * MAX_ADDRESSES as u32 {
            assert_eq!(failures.add(address(number), Duration::from_millis(number.into())), Ok(()));
        }
        assert_eq!(failures.0.len(), MAX_ADDRESSES);
    }
}
