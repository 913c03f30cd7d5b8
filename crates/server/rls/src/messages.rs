//! The messages of `envoy.service.ratelimit.v3`, without the response fields that the service never sets.
//!
//! Request strings are declared as bytes. That avoids a copy, and a visitor's header that is not UTF-8 cannot cause an
//! error, which Envoy may treat as permission.

use std::net::IpAddr;

use bytes::Bytes;
use prost::Message;

use crate::error::RlsError;

/// The key of the entry that Envoy's action `remote_address` sends.
pub(crate) const REMOTE_ADDRESS: &[u8] = b"remote_address";

/// Bounds on a request, far above the needs of a route. Descriptors are compared in pairs.
pub(crate) const MAX_DESCRIPTORS: usize = 1_000;
const MAX_ENTRIES: usize = 10_000;

/// The values of `RateLimitResponse.Code`.
pub(crate) const OK: i32 = 1;
pub(crate) const OVER_LIMIT: i32 = 2;

#[derive(Message, PartialEq)]
pub(crate) struct RateLimitRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub domain: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub descriptors: Vec<Descriptor>,
    /// The hits of descriptors without their own; 0 means 1.
    #[prost(uint32, tag = "3")]
    pub hits_addend: u32,
}

impl RateLimitRequest {
    /// Decodes a request. A long one is counted first, because decoded entries can be 80 times their encoded size.
    pub(crate) fn decode_bounded(message: Bytes) -> Result<Self, RlsError> {
        if message.len() > 2 * MAX_DESCRIPTORS {
            let outline = RequestOutline::decode(message.clone())?;
            check_counts(outline.descriptors.iter().map(|descriptor| descriptor.entries.len()))?;
        }
        Ok(Self::decode(message)?)
    }

    pub(crate) fn validate(&self) -> Result<(), RlsError> {
        if self.domain.is_empty() {
            return Err(RlsError::Invalid("rate limit domain must not be empty".to_owned()));
        }
        if self.descriptors.is_empty() {
            return Err(RlsError::Invalid("rate limit descriptor list must not be empty".to_owned()));
        }
        check_counts(self.descriptors.iter().map(|descriptor| descriptor.entries.len()))
    }

    /// Returns whether the request states a cost, as a report of usage does. Envoy marks a report in no other way.
    pub(crate) fn has_own_cost(&self) -> bool {
        let has_cost = |descriptor: &Descriptor| descriptor.hits_addend.map_or(self.hits_addend > 1, |hits| hits > 0);
        self.descriptors.iter().any(|descriptor| !descriptor.is_negative_hits && has_cost(descriptor))
    }

    /// Returns the visitor's address, if the proxy has sent it with the action `remote_address`.
    pub(crate) fn remote_address(&self) -> Option<IpAddr> {
        let mut entries = self.descriptors.iter().flat_map(|descriptor| &descriptor.entries);
        str::from_utf8(&entries.find(|entry| &*entry.key == REMOTE_ADDRESS)?.value).ok()?.parse().ok()
    }

    /// Estimates the memory needed to decide the request and respond, apart from its text.
    pub(crate) fn working_bytes(&self) -> usize {
        self.descriptors.iter().map(|descriptor| 1_024 + 256 * descriptor.entries.len()).sum()
    }
}

/// Checks the size of a request, given the number of entries in each descriptor.
pub(crate) fn check_counts(entries: impl ExactSizeIterator<Item = usize>) -> Result<(), RlsError> {
    if entries.len() > MAX_DESCRIPTORS {
        return Err(RlsError::TooLarge(MAX_DESCRIPTORS, "descriptors"));
    }
    if entries.sum::<usize>() > MAX_ENTRIES {
        return Err(RlsError::TooLarge(MAX_ENTRIES, "entries"));
    }
    Ok(())
}

#[derive(Message)]
struct RequestOutline {
    #[prost(message, repeated, tag = "2")]
    descriptors: Vec<DescriptorOutline>,
}

#[derive(Message)]
struct DescriptorOutline {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<()>,
}

#[derive(Message, PartialEq)]
pub(crate) struct Descriptor {
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<Entry>,
    #[prost(message, optional, tag = "2")]
    pub limit: Option<Override>,
    /// Replaces the request's hits; 0 checks the limit without charging it.
    #[prost(message, optional, tag = "3")]
    pub hits_addend: Option<u64>,
    #[prost(bool, tag = "4")]
    pub is_negative_hits: bool,
}

#[derive(Message, PartialEq)]
pub(crate) struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

#[derive(Message, PartialEq)]
pub(crate) struct Override {
    #[prost(uint32, tag = "1")]
    pub requests_per_unit: u32,
    #[prost(int32, tag = "2")]
    pub unit: i32,
}

#[derive(Message)]
pub(crate) struct RateLimitResponse {
    #[prost(int32, tag = "1")]
    pub overall_code: i32,
    #[prost(message, repeated, tag = "2")]
    pub statuses: Vec<DescriptorStatus>,
    #[prost(message, repeated, tag = "3")]
    pub response_headers_to_add: Vec<Header>,
    #[prost(message, optional, tag = "6")]
    pub dynamic_metadata: Option<prost_types::Struct>,
}

#[derive(Message)]
pub(crate) struct DescriptorStatus {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(message, optional, tag = "2")]
    pub current_limit: Option<RateLimit>,
    #[prost(uint32, tag = "3")]
    pub limit_remaining: u32,
    #[prost(message, optional, tag = "4")]
    pub duration_until_reset: Option<prost_types::Duration>,
}

#[derive(Message)]
pub(crate) struct RateLimit {
    #[prost(uint32, tag = "1")]
    pub requests_per_unit: u32,
    #[prost(int32, tag = "2")]
    pub unit: i32,
    #[prost(string, tag = "3")]
    pub name: String,
}

#[derive(Message)]
pub(crate) struct Header {
    #[prost(string, tag = "1")]
    pub key: String,
    #[prost(string, tag = "2")]
    pub value: String,
}
