//! Blocking wrappers for the async API methods.

use std::collections::BTreeMap;

use reqwest::header::HeaderMap;
use tollgate_api::{
    AcquireAnswer, AcquireBatchAnswer, AcquireBatchRequest, AcquireManyAnswer, AcquireManyRequest, AcquireRequest,
    AddNodeRequest, AlertsAnswer, BatchAnswer, BatchEstimate, BucketAnswer, BudgetAnswer, ClusterAnswer,
    CorrectionAnswer, CorrectionRequest, CreditsAnswer, CreditsRequest, ExplainAnswer, Explanation, Health,
    JoinTokenAnswer, KeyAnswer, KeyChange, KeyList, KeyRequest, KeyRevocation, KeyRotation, LimitDocument, LimitList,
    ModeAnswer, ModeRequest, OutcomesAnswer, OutcomesRequest, PriceList, ProviderAnswer, ProviderDocument,
    ProviderList, ReconcileAnswer, ReconcileRequest, RenewAnswer, RenewRequest, ReplicationAnswer, ReplicationRequest,
    ReportAnswer, ReportRequest, ResetAnswer, ResultList, ResumeRequest, RouteDocument, RouteList, SettleAnswer,
    SettleRequest, SilenceAnswer, SilenceList, SilenceRequest, SizingRequest, SpendAnswer, SpendRequest, StatsAnswer,
    TestAlertAnswer, TestAlertRequest, TokenAnswer, TokenList, TokenRequest, UsageAnswer, UsageRequest,
};

use super::{Api, Client};
use crate::local_slices::Next;
use crate::target::Target;
use crate::{BatchFile, BucketQuery, Error, ResultOptions};

/// Defines methods that block on the async methods of the same name.
macro_rules! calls {
    ($($name:ident($($argument:ident: $type:ty),*) -> $answer:ty;)*) => {$(
        #[doc = concat!("Blocking form of [`Api::", stringify!($name), "`](crate::Api::", stringify!($name), ").")]
        ///
        /// # Errors
        /// The errors of the async method, or [`Error::CannotBlock`].
        pub fn $name(&self, $($argument: $type),*) -> Result<$answer, Error> {
            self.driver.wait(self.api.$name($($argument),*))
        }
    )*};
}

impl<T: Target> Api<T> {
    /// Blocking form of [`Api::acquire`](crate::Api::acquire). Returns immediately if a slice covers the request.
    ///
    /// # Errors
    /// The errors of the async method, or [`Error::CannotBlock`].
    pub fn acquire(&self, request: &AcquireRequest<'_>) -> Result<AcquireAnswer, Error> {
        match self.api.slices.decide(request) {
            Next::Pass(passed) => Ok(passed.answer(request)),
            Next::Ask(asking) => self.driver.wait(self.api.ask(request, asking)).map(|(answer, _)| answer),
        }
    }

    calls! {
        acquire_with_headers(request: &AcquireRequest<'_>) -> (AcquireAnswer, HeaderMap);
        give_back() -> ();
        explain(request: &AcquireRequest<'_>) -> Explanation;
        acquire_many(request: &AcquireManyRequest<'_>) -> AcquireManyAnswer;
        reserve(request: &AcquireRequest<'_>) -> AcquireAnswer;
        renew(request: &RenewRequest) -> RenewAnswer;
        settle(request: &SettleRequest) -> SettleAnswer;
        acquire_batch(request: &AcquireBatchRequest<'_>) -> AcquireBatchAnswer;
        report(request: &ReportRequest) -> ReportAnswer;
        report_isolating(request: &ReportRequest) -> ReportAnswer;
        report_outcomes(request: &OutcomesRequest) -> OutcomesAnswer;
        reset(request: &AcquireRequest<'_>) -> ResetAnswer;
        mode() -> ModeAnswer;
        freeze_sizes(request: &SizingRequest) -> ModeAnswer;
        choose_mode(request: &ModeRequest) -> ModeAnswer;
        limits() -> LimitList;
        limit(name: &str) -> LimitDocument;
        put_limit(limit: &LimitDocument) -> ();
        delete_limit(name: &str) -> ();
        bucket(bucket: &BucketQuery) -> BucketAnswer;
        reset_bucket(bucket: &BucketQuery) -> ();
        cluster() -> ClusterAnswer;
        add_node(node: &AddNodeRequest) -> ClusterAnswer;
        make_join_token() -> JoinTokenAnswer;
        keys(team: Option<&str>) -> KeyList;
        key(name: &str) -> KeyAnswer;
        create_key(key: &KeyRequest) -> KeyAnswer;
        update_key(name: &str, change: &KeyChange) -> KeyAnswer;
        rotate_key(name: &str, rotation: &KeyRotation) -> KeyAnswer;
        revoke_key(name: &str) -> KeyRevocation;
        budget(user: Option<&str>, model: Option<&str>) -> BudgetAnswer;
        spend(request: &SpendRequest) -> SpendAnswer;
        usage(request: &UsageRequest) -> UsageAnswer;
        prices() -> PriceList;
        submit_file(queue: &str, file: &BatchFile) -> BatchAnswer;
        estimate_file(queue: &str, file: &BatchFile) -> BatchEstimate;
        batch(id: &str) -> BatchAnswer;
        cancel_batch(id: &str) -> BatchAnswer;
        resume_batch(id: &str, request: &ResumeRequest) -> BatchAnswer;
        batch_results(id: &str) -> ResultList;
        download_batch_results(id: &str, options: &ResultOptions) -> Vec<u8>;
        tokens() -> TokenList;
        create_token(token: &TokenRequest) -> TokenAnswer;
        revoke_token(id: &str) -> ();
        providers() -> ProviderList;
        add_provider(provider: &ProviderDocument) -> ProviderAnswer;
        remove_provider(id: &str) -> ();
        routes() -> RouteList;
        put_route(route: &RouteDocument) -> ();
        remove_route(name: &str) -> ();
        remove_node(id: u64) -> ClusterAnswer;
        force_remove_node(id: u64) -> ClusterAnswer;
        drain_node(id: u64) -> ClusterAnswer;
        undrain_node(id: u64) -> ClusterAnswer;
        finalize_upgrade() -> ClusterAnswer;
        resume_cluster() -> ClusterAnswer;
        replication() -> ReplicationAnswer;
        set_replication(request: &ReplicationRequest) -> ReplicationAnswer;
        correct_bucket(bucket: &BucketQuery, request: &CorrectionRequest) -> CorrectionAnswer;
        grant_credits(bucket: &BucketQuery, request: &CreditsRequest) -> CreditsAnswer;
        reconcile_bucket(bucket: &BucketQuery, request: &ReconcileRequest) -> ReconcileAnswer;
        alerts() -> AlertsAnswer;
        test_alert(request: &TestAlertRequest) -> TestAlertAnswer;
        explain_alert(rule: &str, labels: &BTreeMap<String, String>) -> ExplainAnswer;
        silences() -> SilenceList;
        add_silence(request: &SilenceRequest) -> SilenceAnswer;
        end_silence(id: u64) -> ();
    }
}

impl Client {
    calls! {
        stats(endpoint: Option<&str>) -> StatsAnswer;
        health() -> Health;
        ready() -> bool;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    /// Names that stand between two texts.
    fn names<'a>(source: &'a str, before: &str, after: char) -> BTreeSet<&'a str> {
        let lines = source.lines().filter_map(|line| line.trim().strip_prefix(before)?.split_once(after));
        lines
            .map(|(name, _)| name)
            .filter(|name| name.bytes().all(|byte| byte == b'_' || byte.is_ascii_lowercase()))
            .collect()
    }

    #[test]
    fn the_blocking_client_has_every_call_of_the_async_one() {
        let asynchronous = concat!(include_str!("../api.rs"), include_str!("../client.rs"));
        let blocking = include_str!("calls.rs");
        let expected = names(asynchronous, "pub async fn ", '(');
        assert!(expected.contains("acquire") && expected.contains("stats"), "the sources are read: {expected:?}");
        let found = &names(blocking, "", '(') | &names(blocking, "pub fn ", '(');
        let missing: Vec<_> = expected.difference(&found).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
