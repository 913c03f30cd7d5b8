//! Matches limits against a second value of one label, such as the name by which a client requested a model.

use std::sync::Arc;

use smallvec::SmallVec;
use tollgate_limiter::{BucketId, Limit, Limits, Selector};

use super::{Request, Resolved};

/// A second value of a request's label. A limit sees it in place of the label's own value if its `match` takes only
/// the alias. No limit therefore applies twice.
#[derive(Clone, Copy, Debug)]
pub struct Alias<'a> {
    /// The label's name.
    pub label: &'a str,
    /// Its second value.
    pub value: &'a str,
    /// Whether the alias can also satisfy an exception.
    pub exempts: bool,
}

impl<'a> Request<'a> {
    /// Looks up labels as `limit` sees them, and so as they select its bucket.
    #[inline]
    pub fn labels_for(&self, limit: &Limit) -> impl Fn(&str) -> Option<&'a str> + Copy + use<'a, '_> {
        self.labels_with(self.alias.filter(|alias| self.is_seen_by(limit, alias)))
    }

    fn labels_with(&self, alias: Option<Alias<'a>>) -> impl Fn(&str) -> Option<&'a str> + Copy + use<'a, '_> {
        move |name| alias.filter(|alias| alias.label == name).map(|alias| alias.value).or_else(|| self.label(name))
    }

    fn is_seen_by(&self, limit: &Limit, alias: &Alias<'_>) -> bool {
        let takes_only_alias = |selector: &Selector| {
            selector.takes(alias.value) && !self.label(alias.label).is_some_and(|own| selector.takes(own))
        };
        limit.selectors.iter().any(|selector| selector.label == alias.label && takes_only_alias(selector))
    }

    /// Visits the bucket of each configured limit that applies under either value, in the order of their names.
    pub(super) fn resolve_with<'b>(&'b self, alias: Alias<'a>, limits: &'b Limits, visit: impl FnMut(Resolved<'b>)) {
        let (own, aliased) = (self.labels_with(None), self.labels_with(Some(alias)));
        let mut applying = SmallVec::<_, 8>::new();
        self.resolve_configured(limits, |resolved| applying.push(resolved));

        // A limit that has replaced others must stay, or the request would be charged to none of them.
        let is_exempt = |limit: &Limit| limit.replaces.is_empty() && limit.exception_for(aliased).is_some();
        applying.retain(|resolved| !(alias.exempts && is_exempt(resolved.limit)));

        let matches = |limit: &&Arc<Limit>| self.is_seen_by(limit, &alias) && limit.matches(self.prefix, aliased);
        let added: SmallVec<_, 4> = limits.mentioning(alias.label).iter().filter(matches).collect();
        if !added.is_empty() {
            applying.extend(added.iter().filter_map(|limit| {
                let ((id, _), cost) = (limits.get(limit.name.as_str())?, self.costs.of(&limit.unit)?);
                let bucket = BucketId::new(id, limits.placed(limit, limit.key_with_id(id, self.prefix, aliased)));
                Some(Resolved { bucket, limit, cost, base: None, entitlement: limit.entitlement(aliased) })
            }));

            let replacing =
                added.iter().map(|limit| &***limit).filter(|limit| limit.may_replace_for(self.prefix, aliased));
            for replacing in replacing.chain(limits.replacing(self.prefix, own)) {
                applying.retain(|resolved| !replacing.lifts(resolved.limit));
            }
            applying.sort_by(|left, right| left.limit.name.cmp(&right.limit.name));
        }
        applying.into_iter().for_each(visit);
    }
}
