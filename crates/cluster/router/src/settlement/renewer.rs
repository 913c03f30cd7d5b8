//! Renews the permits of a reservation. The token stays the same: it can be settled as long as one of its permits is held.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tollgate_limiter::{Receipt, Settled};
use tollgate_peers::span::duration;
use tollgate_shard::{SettleFailure, ShardRequest};

use crate::leaders::shard_client::ShardClient;
use crate::reservation::{Part, Reservation};

/// Why the permits of a reservation were not renewed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RenewError {
    /// This cluster did not issue the reservation.
    #[error("no such reservation")]
    Unknown,
    /// It matched no concurrency limit, or was admitted without a quorum.
    #[error("the reservation holds no permit that can be renewed")]
    NoPermit,
    /// At least one permit is no longer held. The others were renewed.
    #[error("a permit of the reservation has expired or was released")]
    Expired,
    /// A shard did not commit the renewal in time. A retry is safe.
    #[error("failed to renew the permit: no shard leader is available")]
    Unavailable,
}

/// Sends renewals to the leaders of shards.
pub struct Renewer {
    pub shards: Arc<ShardClient>,
}

impl Renewer {
    /// Gives each permit its original lifetime again, and returns the shortest of these.
    pub async fn renew(&self, reservation: &Reservation) -> Result<Duration, RenewError> {
        let shortest_ns = reservation.permits().filter_map(Part::ttl_ns).min().ok_or(RenewError::NoPermit)?;
        let renewals = reservation.permits().map(|part| self.extend(part.receipt, part.ttl_ns().unwrap_or(0)));
        join_all(renewals).await.into_iter().collect::<Result<(), _>>()?;

        // These parts hold no permit, so their shards only note that the inline limit is still needed.
        let longest_ns = reservation.permits().filter_map(Part::ttl_ns).max().unwrap_or(shortest_ns);
        let inline = reservation.parts.iter().filter(|part| part.inline.is_some());
        join_all(inline.map(|part| self.extend(part.receipt, longest_ns))).await;
        Ok(duration(shortest_ns))
    }

    /// Returns whether any permit is still held; `None` if a shard does not respond.
    pub(crate) async fn is_held(&self, reservation: &Reservation) -> Option<bool> {
        for part in reservation.permits() {
            match self.extend(part.receipt, 0).await {
                Ok(()) => return Some(true),
                Err(RenewError::Unavailable) => return None,
                Err(_) => {}
            }
        }
        Some(false)
    }

    async fn extend(&self, receipt: Receipt, ttl_ns: i64) -> Result<(), RenewError> {
        let should_retry =
            |result: &Result<Settled, SettleFailure>| matches!(result, Err(SettleFailure::Unavailable(_)));
        match self.shards.call(receipt.bucket.key, || ShardRequest::Renew(receipt, ttl_ns), should_retry).await {
            Ok(Some(Ok(_))) => Ok(()),
            Ok(Some(Err(SettleFailure::Refused(_)))) => Err(RenewError::Expired),
            Ok(Some(Err(SettleFailure::Unavailable(_))) | None) | Err(_) => Err(RenewError::Unavailable),
        }
    }
}
