//! Pins, which bind a response or conversation to the provider that stores it.

use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, Store, StoreError};

use crate::days;
use crate::recent_table::RecentTable;
use crate::rows::MAX_EXPIRED;

/// OpenAI stores responses for 30 days.
const RETAINED_DAYS: u64 = 30;

/// Each pin with the ledger's age at its last write.
const PINS: RecentTable<(u64, ResponsePin)> = RecentTable::new([72, 73, 74], 5_000_000);

/// The location and owner of a stored response or conversation.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ResponsePin {
    /// The provider that stores it.
    pub provider: String,
    /// The route of the call that created it.
    pub route: String,
    /// The model of that call.
    pub model: String,
    /// The caller that may use it.
    pub owner: String,
    /// The tokens that a follow-up inherits, if known.
    pub tokens: Option<u64>,
}

/// The hash of a response or conversation ID. Providers do not bound the length of their IDs.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct PinId(u128);

impl PinId {
    /// Hashes a provider's ID.
    pub fn of(id: &str) -> Self {
        Self(u128::from_le_bytes(*blake3::hash(id.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

pub(crate) fn get(store: &dyn Read, id: PinId) -> Result<Option<ResponsePin>, StoreError> {
    Ok(PINS.get(store, id.0)?.map(|(_, pin)| pin))
}

pub(crate) fn put(store: &mut dyn Store, id: PinId, pin: ResponsePin) -> Result<(), StoreError> {
    let age = days::age(store.as_read())?;
    PINS.put(store, id.0, (age, pin))
}

/// Removes some expired pins.
pub(crate) fn expire(store: &mut dyn Store) -> Result<(), StoreError> {
    let age = days::age(store.as_read())?;
    for _ in 0..MAX_EXPIRED {
        // A pin can precede the first spend of its day, so it gets one more day.
        if !PINS.evict_if(store, |(written, _)| age > written + RETAINED_DAYS + 1)? {
            break;
        }
    }
    Ok(())
}
