//! Changes to LLM providers and routes.

use std::fmt;

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Limit, LimitName, Limits, Planted};
use tollgate_llm::{CacheScope, Catalog, Configured, Provider, Route};

use crate::NodeId;

/// A provider before and after a change.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ProviderUpdate {
    /// The expected current value, or `None` for a new provider.
    pub before: Option<Provider>,
    pub after: Provider,
}

/// The reason why a change was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rejection {
    TooManyLimits,
    TooManyProviders,
    UnknownProvider,
    UnknownRoute,
    Superseded,
}

/// A log entry that changes the providers or routes.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum ProviderChange {
    /// Adds or replaces a provider and its limits, unless the provider has changed concurrently.
    Put(String, Box<ProviderUpdate>, Vec<Limit>),
    /// Removes a provider, its limits and its route entries.
    Delete(String),
    /// Adds or replaces a route.
    PutRoute(String, Route),
    /// Removes a route.
    DeleteRoute(String),
    /// Invalidates cached responses.
    Invalidate(CacheScope),
    /// A node has applied these entries of its configuration.
    Configured(NodeId, Configured),
}

impl ProviderChange {
    /// Returns the provider limits that the change defines.
    pub(crate) fn limits(&self) -> &[Limit] {
        match self {
            Self::Put(_, _, limits) => limits,
            Self::Delete(_)
            | Self::PutRoute(..)
            | Self::DeleteRoute(_)
            | Self::Invalidate(_)
            | Self::Configured(..) => &[],
        }
    }

    /// Applies the change, allowing `max_limits` limits in total. Returns true if it created a provider or route.
    pub(crate) fn apply(
        &self,
        catalog: &mut Catalog,
        limits: &mut Limits,
        max_limits: usize,
    ) -> Result<bool, Rejection> {
        match self {
            Self::Put(id, update, own) => {
                // Reject a stale update, which would overwrite a concurrent change.
                let ProviderUpdate { before, after } = &**update;
                if catalog.provider(id) != before.as_ref() && !Planted::LastChangeWins.is_made() {
                    return Err(Rejection::Superseded);
                }
                let gone = outdated(limits, id, own);
                if limits.len() + own.len() > max_limits + gone.len() {
                    return Err(Rejection::TooManyLimits);
                }
                let before = catalog.put_provider(id, after.clone());
                let before = before.map_err(|_| Rejection::TooManyProviders)?;

                // An unchanged limit keeps its version. A changed limit with the same name keeps its usage.
                remove(limits, &gone);
                let is_new =
                    |limit: &&Limit| limits.get(limit.name.as_str()).is_none_or(|(_, known)| **known != **limit);
                let changed: Vec<&Limit> = own.iter().filter(is_new).collect();
                changed.into_iter().for_each(|limit| limits.put(limit.clone()));
                Ok(before.is_none())
            }
            Self::Delete(id) => {
                if !Planted::ProviderLimitsLinger.is_made() {
                    let gone = outdated(limits, id, &[]);
                    remove(limits, &gone);
                }
                catalog.remove_provider(id).map(|_| false).ok_or(Rejection::UnknownProvider)
            }
            Self::PutRoute(name, route) => {
                catalog.put_route(name, route.clone()).map_err(|_| Rejection::TooManyProviders)
            }
            Self::DeleteRoute(name) if catalog.remove_route(name) => Ok(false),
            Self::DeleteRoute(_) => Err(Rejection::UnknownRoute),
            Self::Invalidate(scope) => {
                catalog.invalidate(scope);
                Ok(false)
            }
            Self::Configured(node, configured) => {
                catalog.note_configured(*node, configured.clone());
                Ok(false)
            }
        }
    }
}

/// Returns the provider's limits that are not in `own`.
fn outdated(limits: &Limits, provider: &str, own: &[Limit]) -> Vec<LimitName> {
    let names = limits.iter().map(|(_, limit)| &limit.name);
    let of_provider = names.filter(|name| name.provider() == Some(provider));
    of_provider.filter(|name| own.iter().all(|limit| limit.name != **name)).cloned().collect()
}

fn remove(limits: &mut Limits, names: &[LimitName]) {
    for name in names {
        limits.remove(name);
    }
}

impl fmt::Display for ProviderChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(id, ..) => write!(f, "put provider {id}"),
            Self::Delete(id) => write!(f, "delete provider {id}"),
            Self::PutRoute(name, _) => write!(f, "put route {name}"),
            Self::DeleteRoute(name) => write!(f, "delete route {name}"),
            Self::Invalidate(scope) => write!(f, "invalidate cached responses: {scope:?}"),
            Self::Configured(node, _) => write!(f, "node {node} has applied its configuration"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_llm::{ProviderLimits, RouteProvider};

    use super::*;

    fn put(catalog: &Catalog, id: &str, limits: ProviderLimits) -> ProviderChange {
        let provider = Provider { limits, ..Provider::default() };
        let limits = provider.limits(id).expect("they can be");
        let before = catalog.provider(id).cloned();
        ProviderChange::Put(id.to_owned(), Box::new(ProviderUpdate { before, after: provider }), limits)
    }

    #[test]
    fn limits_come_and_go_with_their_provider() {
        let (mut catalog, mut limits) = (Catalog::default(), Limits::default());
        let both = ProviderLimits { rpm: Some(5), tpm: Some(100), ..Default::default() };
        let fewer = ProviderLimits { tpm: Some(100), ..Default::default() };
        let route = Route { providers: vec![RouteProvider::new("a")], ..Route::default() };
        type Make<'a> = &'a dyn Fn(&Catalog) -> ProviderChange;
        let delete = |id: &str| ProviderChange::Delete(id.to_owned());
        let steps: [(Make<'_>, _, &[&str]); 8] = [
            (&|catalog| put(catalog, "a", both), Ok(true), &["provider/a/rpm", "provider/a/tpm"]),
            (&|catalog| put(catalog, "ab", fewer), Ok(true), &["provider/a/rpm", "provider/a/tpm", "provider/ab/tpm"]),
            (&|catalog| put(catalog, "a", fewer), Ok(false), &["provider/a/tpm", "provider/ab/tpm"]),
            (
                &|_| put(&Catalog::default(), "a", both),
                Err(Rejection::Superseded),
                &["provider/a/tpm", "provider/ab/tpm"],
            ),
            (
                &|_| ProviderChange::PutRoute("r".to_owned(), route.clone()),
                Ok(true),
                &["provider/a/tpm", "provider/ab/tpm"],
            ),
            (&|_| delete("a"), Ok(false), &["provider/ab/tpm"]),
            (&|_| delete("a"), Err(Rejection::UnknownProvider), &["provider/ab/tpm"]),
            (&|_| ProviderChange::DeleteRoute("s".to_owned()), Err(Rejection::UnknownRoute), &["provider/ab/tpm"]),
        ];
        for (make, applied, names) in steps {
            let change = make(&catalog);
            assert_eq!(change.apply(&mut catalog, &mut limits, 3), applied, "{change}");
            let left: Vec<&str> = limits.iter().map(|(_, limit)| limit.name.as_str()).collect();
            assert_eq!(left, names, "{change}");
        }

        // A provider that is put again as it was changes no limit.
        let version = limits.version();
        let again = put(&catalog, "ab", fewer);
        assert_eq!(again.apply(&mut catalog, &mut limits, 3), Ok(false));
        assert_eq!(limits.version(), version);
        let another = put(&catalog, "c", both);
        assert_eq!(another.apply(&mut catalog, &mut limits, 2), Err(Rejection::TooManyLimits));
    }
}
