//! Counts the calls in flight to each provider.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// This node's calls in flight, by provider.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallsInFlight(Arc<Mutex<BTreeMap<String, u64>>>);

/// A guard that counts a call as in flight until dropped.
#[derive(Debug)]
pub(crate) struct InFlightGuard {
    provider: String,
    all: CallsInFlight,
}

impl CallsInFlight {
    pub(crate) fn count(&self, provider: &str) -> InFlightGuard {
        *self.0.lock().entry(provider.to_owned()).or_default() += 1;
        InFlightGuard { provider: provider.to_owned(), all: self.clone() }
    }

    pub(crate) fn of(&self, provider: &str) -> u64 {
        self.0.lock().get(provider).copied().unwrap_or(0)
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if let Some(calls) = all.get_mut(&self.provider) {
            *calls -= 1;
            if *calls == 0 {
                all.remove(&self.provider);
            }
        }
    }
}
