//! Builds the response to a decided request.

use crate::claims::{Claim, Claims};
use crate::messages::{DescriptorStatus, Header, OK, OVER_LIMIT, RateLimit, RateLimitRequest, RateLimitResponse};
use crate::metadata;
use crate::options::Options;
use crate::rule_set::Lookup;

/// A decided request. `lookups` is parallel to its descriptors.
pub(crate) struct Decided<'a> {
    pub request: &'a RateLimitRequest,
    pub lookups: &'a [Lookup<'a>],
    pub claims: &'a Claims<'a>,
}

impl Decided<'_> {
    pub(crate) fn response(&self, options: &Options) -> RateLimitResponse {
        let claims = self.claims.shares.iter().map(|share| share.map(|share| &self.claims.all[share.claim]));
        let statuses: Vec<_> = self.lookups.iter().zip(claims).map(|(lookup, claim)| status(lookup, claim)).collect();
        let passed = self
            .lookups
            .iter()
            .zip(&statuses)
            .filter(|(lookup, status)| lookup.prepared.is_some() && status.code == OK);
        let passed = passed.filter_map(|(lookup, _)| lookup.rule);
        RateLimitResponse {
            overall_code: if self.claims.deny() && !options.shadow_mode { OVER_LIMIT } else { OK },
            response_headers_to_add: options
                .response_headers
                .then(|| self.headers(&statuses, options))
                .flatten()
                .unwrap_or_default(),
            dynamic_metadata: options.dynamic_metadata.then(|| metadata::of(self.request, passed)),
            statuses,
        }
    }

    /// Describes the last ordinary limit that is exceeded, or else the first with the fewest remaining hits.
    fn headers(&self, statuses: &[DescriptorStatus], options: &Options) -> Option<Vec<Header>> {
        let denying = statuses
            .iter()
            .zip(self.lookups)
            .rfind(|(status, lookup)| status.code == OVER_LIMIT && !lookup.is_quota(options));
        let limited = statuses.iter().filter(|status| status.current_limit.is_some());
        let status =
            denying.map(|(status, _)| status).or_else(|| limited.min_by_key(|status| status.limit_remaining))?;

        let header = |key: &str, value: i64| Header { key: key.to_owned(), value: value.to_string() };
        Some(vec![
            header(&options.limit_header, status.current_limit.as_ref()?.requests_per_unit.into()),
            header(&options.remaining_header, status.limit_remaining.into()),
            header(&options.reset_header, status.duration_until_reset?.seconds),
        ])
    }
}

fn status(lookup: &Lookup<'_>, claim: Option<&Claim<'_>>) -> DescriptorStatus {
    let (Some(prepared), Some(claim @ Claim { status: Some(bucket), .. })) = (&lookup.prepared, claim) else {
        return DescriptorStatus {
            code: OK,
            limit_remaining: if lookup.is_unlimited() { u32::MAX } else { 0 },
            ..DescriptorStatus::default()
        };
    };

    let remaining = if claim.is_over { 0 } else { bucket.remaining };
    let seconds = bucket.reset_after_ns.max(0).cast_unsigned().div_ceil(1_000_000_000).cast_signed();
    DescriptorStatus {
        code: if claim.is_over && !prepared.limit.shadow { OVER_LIMIT } else { OK },
        current_limit: Some(RateLimit {
            requests_per_unit: prepared.rate.requests_per_unit,
            unit: prepared.rate.unit as i32,
            name: lookup.rule.map(|rule| rule.name.clone()).unwrap_or_default(),
        }),
        limit_remaining: u32::try_from(remaining).unwrap_or(u32::MAX),
        duration_until_reset: Some(prost_types::Duration { seconds, nanos: 0 }),
    }
}
