//! Tracks the providers whose key or account fails calls.

use std::collections::BTreeMap;
use std::mem::take;

use crate::{Labels, Values};

const PROVIDER: &str = "provider";
const CAUSE: &str = "cause";

/// The state of each provider's account, on one node or in the cluster. [`Accounts::retain`] bounds it by the providers.
///
/// A problem lasts until a call succeeds, because a time without calls does not show that it is solved.
#[derive(Debug, Default)]
pub struct Accounts(BTreeMap<String, Account>);

#[derive(Debug, Default)]
struct Account {
    /// The cause of the latest failure, unless a call has succeeded since.
    problem: Option<String>,
    /// The cause of a failure that was not reported yet. A later success must not hide it.
    new_problem: Option<String>,
    has_new_success: bool,
}

impl Accounts {
    /// Records a call that failed for this `cause`, or that succeeded.
    pub fn record(&mut self, provider: &str, cause: Option<&str>) {
        let account = self.0.entry(provider.to_owned()).or_default();
        (account.problem, account.has_new_success) = (cause.map(str::to_owned), cause.is_none());
        if cause.is_some() {
            account.new_problem.clone_from(&account.problem);
        }
    }

    /// Resumes the problem of a firing alert.
    pub fn resume(&mut self, labels: &Labels) {
        if let (Some(provider), Some(cause)) = (labels.get(PROVIDER), labels.get(CAUSE)) {
            self.record(provider, Some(cause));
        }
    }

    /// Forgets the providers that were removed.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|provider, _| exists(provider));
    }

    /// Returns the providers that have a problem, each with its cause.
    pub fn problems(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(provider, account)| Some((provider.as_str(), account.problem.as_deref()?)))
    }

    /// Returns a node's news for its next [sample](crate::sample::Sample::accounts).
    pub fn take_sample(&mut self) -> BTreeMap<String, Option<String>> {
        let news = |(provider, account): (&String, &mut Account)| {
            let cause = account.new_problem.take();
            (cause.is_some() || take(&mut account.has_new_success)).then(|| (provider.clone(), cause))
        };
        self.0.iter_mut().filter_map(news).collect()
    }

    /// Returns the cluster's values of [`Signal::ProviderAccount`](crate::Signal::ProviderAccount).
    pub fn read(&mut self) -> Values {
        let value = |(provider, account): (&String, &mut Account)| {
            let cause = account.new_problem.take().or_else(|| account.problem.clone())?;
            Some(([(PROVIDER.to_owned(), provider.clone()), (CAUSE.to_owned(), cause)].into(), Some(1.0)))
        };
        self.0.iter_mut().filter_map(value).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_reported_at_least_once_and_lasts_until_any_node_has_a_success() {
        let (mut nodes, mut cluster) = ([Accounts::default(), Accounts::default()], Accounts::default());
        let key = Some("key_rejected");
        for (claim, calls, has_problem) in [
            ("a failure", &[(0, key)][..], true),
            ("no calls", &[], true),
            ("a success on another node", &[(1, None)], false),
            ("a failure and a success", &[(0, key), (0, None), (1, None)], true),
            ("the success that followed", &[], false),
        ] {
            calls.iter().for_each(|(node, cause)| nodes[*node].record("p", *cause));
            for (provider, cause) in nodes.iter_mut().flat_map(Accounts::take_sample) {
                cluster.record(&provider, cause.as_deref());
            }
            assert_eq!(cluster.read().len(), usize::from(has_problem), "{claim}");
        }
    }
}
