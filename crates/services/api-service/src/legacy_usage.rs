//! Lets requests wait until their shared limits are charged the usage of legacy rate limiters.

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tollgate_limiter::Limit;
use tollgate_node::Request;

use crate::ApiService;

impl ApiService {
    /// Announces `requests` and their shared inline buckets to the observer. If the earlier usage of any is not charged
    /// yet, returns a future that the caller must await before it decides.
    #[inline]
    pub(crate) fn legacy_usage(&self, requests: &[Request<'_>]) -> Option<BoxFuture<'static, ()>> {
        let observer = self.observer.as_ref()?;
        let limits = self.node.limits();
        let mut pending: Vec<_> =
            requests.iter().filter_map(|request| observer.follow_configured(request, &limits)).collect();
        for request in requests.iter().filter(|request| request.inline.iter().any(|limit| is_shared(request, limit))) {
            let buckets = self.node.router().inline_buckets(request).into_iter();
            let shared = buckets.filter(|matched| is_shared(request, &matched.limit));
            pending.extend(shared.filter_map(|matched| observer.follow_inline(request, matched)));
        }
        (!pending.is_empty()).then(|| join_all(pending).map(drop).boxed())
    }
}

/// True if an inline limit counts all requests to one endpoint in one bucket, as legacy limiters do.
fn is_shared(request: &Request<'_>, limit: &Limit) -> bool {
    let has_one_bucket = match limit.by.as_slice() {
        [] => request.labels.iter().all(|(label, _)| label == "endpoint"),
        by => by.iter().all(|label| label == "endpoint"),
    };

    // The selectors of an inline limit either span endpoints or hold the labels of the caller's token.
    has_one_bucket
        && limit.selectors.iter().all(|selector| selector.label == "endpoint" && !selector.takes("*"))
        && limit.unit.is_requests()
        && !limit.is_ban
        && !limit.algorithm.is_of_permits()
}
