//! Explains why each limit does or does not match a request, without charging it.
//!
//! The matcher that decides requests also supplies the matches here. This module only words the reasons.

mod reasons;
mod warnings;

use std::collections::BTreeSet;

use tollgate_api::{AcquireRequest, ExplainedLimit, Explanation, FieldError, Labels};
use tollgate_limiter::Limit;

use crate::{ApiService, Permissions, to_decide};

impl ApiService {
    /// Explains a request that has passed [`ApiService::bind`]. `sent` holds its labels from before that call.
    ///
    /// # Errors
    /// The request is invalid.
    pub fn explain(
        &self,
        permissions: &Permissions,
        request: &AcquireRequest<'_>,
        sent: &Labels<'_>,
    ) -> Result<Explanation, FieldError> {
        request.validate()?;
        let (configured, inline) = (self.node.limits(), self.convert_inline(permissions, request)?);
        let request = to_decide(permissions.tenant(), request, &inline, None);
        let matches = request.matching(&configured);

        // A mismatch quotes the limit's patterns, which may name other tenants, so it uses the caller's view.
        let matched_ids: BTreeSet<_> = matches.iter().map(|matched| matched.bucket.limit).collect();
        let unmatched = configured.iter().filter(|(id, _)| !matched_ids.contains(id));
        let mut others: Vec<Limit> =
            unmatched.filter_map(|(_, limit)| permissions.view_of(limit, &configured)).collect();
        let without_cost = inline.iter().filter(|limit| request.costs.of(&limit.unit).is_none());
        others.extend(without_cost.map(|limit| Limit::clone(limit)));

        let replacing: Vec<_> = configured.replacing(request.prefix, |name| request.label(name)).collect();
        let mut limits = Vec::new();
        for matched in &matches {
            let named = matched.limit.replaces.iter().filter_map(|name| configured.get(name.as_str()));
            let replaced = named.map(|(_, other)| &**other).filter(|other| permissions.can_match(other));
            let reasons = reasons::for_match(matched, &request, replaced);
            limits.push(ExplainedLimit { name: matched.limit.name.to_string(), matched: true, reasons });
        }
        for limit in &others {
            let shown = self.hide_secrets(permissions, limit.clone());
            let reasons = reasons::for_mismatch(limit, &shown, &request, &replacing);
            limits.push(ExplainedLimit { name: limit.name.to_string(), matched: false, reasons });
        }
        limits.sort_by(|left, right| (!left.matched, &left.name).cmp(&(!right.matched, &right.name)));

        let mut warnings = warnings::find(permissions, &request, sent, &matches, &others);
        if !self.node.has_lease() {
            warnings.push("this node has no quorum, so its limits may be stale".to_owned());
        }
        Ok(Explanation { limits, warnings })
    }
}
