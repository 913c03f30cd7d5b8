//! Async methods for the operations of the HTTP API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, HeaderName};
use tollgate_api::headers::{RATE_LIMIT, RATE_LIMIT_POLICY};
use tollgate_api::{
    AcquireAnswer, AcquireBatchAnswer, AcquireBatchRequest, AcquireManyAnswer, AcquireManyRequest, AcquireRequest,
    AddNodeRequest, AlertsAnswer, BucketAnswer, BudgetAnswer, ClusterAnswer, CorrectionAnswer, CorrectionRequest,
    CreditsAnswer, CreditsRequest, ExplainAnswer, Explanation, JoinTokenAnswer, KeyAnswer, KeyChange, KeyList,
    KeyRequest, KeyRevocation, KeyRotation, LimitDocument, LimitList, ModeAnswer, ModeRequest, OutcomesAnswer,
    OutcomesRequest, PriceList, ProviderAnswer, ProviderDocument, ProviderList, ReconcileAnswer, ReconcileRequest,
    RenewAnswer, RenewRequest, ReplicationAnswer, ReplicationRequest, ReportAnswer, ReportRequest, ResetAnswer,
    RouteDocument, RouteList, SettleAnswer, SettleRequest, SilenceAnswer, SilenceList, SilenceRequest, SizingRequest,
    SpendAnswer, SpendRequest, TestAlertAnswer, TestAlertRequest, TokenAnswer, TokenList, TokenRequest, UsageAnswer,
    UsageRequest,
};

use crate::call::Call;
use crate::local_slices::{Asking, LocalSlices, Next};
use crate::reply::Reply;
use crate::target::Target;
use crate::{BucketQuery, Error, lists};

/// The HTTP API of one node ([`Client`](crate::Client)) or a cluster ([`ClusterClient`](crate::ClusterClient)).
///
/// Every call can fail with:
///
/// - [`Error::Connect`], [`Error::Interrupted`] or [`Error::Deadline`] if no response arrives. The error names the last
///   node tried.
/// - [`Error::Refused`] if the node rejects the call.
/// - [`Error::Garbled`] if the response is not a valid Tollgate response.
#[derive(Clone, Debug)]
pub struct Api<T> {
    pub(crate) target: T,
    pub(crate) slices: Arc<LocalSlices>,
}

/// Rate limit headers that a service can forward to its own clients.
const PASSED_ON: [&str; 3] = [RATE_LIMIT_POLICY, RATE_LIMIT, "retry-after"];

impl<T: Target> Api<T> {
    /// Creates a client for `target`. `uses_slices` enables local decisions for limits that allow slices.
    pub(crate) fn of(target: T, uses_slices: bool) -> Self {
        Self { target, slices: Arc::new(LocalSlices::new(uses_slices)) }
    }

    /// Overrides [`Options::deadline`](crate::Options::deadline). The result still shares connections and cluster state
    /// with its clones.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { target: self.target.with_deadline(deadline), ..self }
    }

    /// Returns the last known number of nodes, including those that are down. A load balancer counts as one.
    pub fn known_nodes(&self) -> usize {
        self.target.known_nodes()
    }

    /// Acquires units. A cost of 0 only checks the limits. A denial is a response with `allowed: false`.
    ///
    /// If a request is frequent and all its limits enable `slices`, the client receives units in advance and makes most
    /// decisions locally.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire(&self, request: &AcquireRequest<'_>) -> Result<AcquireAnswer, Error> {
        match self.slices.decide(request) {
            Next::Pass(passed) => Ok(passed.answer(request)),
            Next::Ask(asking) => self.ask(request, asking).await.map(|(answer, _)| answer),
        }
    }

    /// Like [`Api::acquire`], but also returns the headers that a service can forward to its own clients: `RateLimit`,
    /// `RateLimit-Policy` and, on a denial, `Retry-After`.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire_with_headers(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<(AcquireAnswer, HeaderMap), Error> {
        let (answer, headers) = match self.slices.decide(request) {
            Next::Pass(passed) => (passed.answer(request), passed.headers()),
            Next::Ask(asking) => self.ask(request, asking).await?,
        };
        let passed_on =
            PASSED_ON.iter().filter_map(|name| Some((HeaderName::from_static(name), headers.get(*name)?.clone())));
        Ok((answer, passed_on.collect()))
    }

    /// Refunds the unused units of all slices. The client remains usable.
    ///
    /// Call this before the process exits. Otherwise, those units are unavailable until their buckets refill.
    ///
    /// # Errors
    /// See [`Api`]. If several refunds fail, returns one of the errors.
    pub async fn give_back(&self) -> Result<(), Error> {
        let settled = join_all(self.slices.end_all().iter().map(|slice| self.settle(slice))).await;
        settled.into_iter().try_for_each(|settled| settled.map(drop))
    }

    /// Sends up to [`tollgate_api::MAX_REQUESTS`] independent requests in one call. The call goes to any node, because
    /// the requests can belong to different shards.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire_many(&self, request: &AcquireManyRequest<'_>) -> Result<AcquireManyAnswer, Error> {
        let read = |reply: &Reply| reply.answer().map(|answer: AcquireManyAnswer| answer.results);
        Ok(AcquireManyAnswer { results: lists::send(&self.target, &request.requests, Call::acquire_many, read).await? })
    }

    /// Explains why each limit does or does not match a request. Nothing is charged.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn explain(&self, request: &AcquireRequest<'_>) -> Result<Explanation, Error> {
        self.send(&Call::explain(request)).await?.answer()
    }

    /// Reserves an estimated cost. Report the actual usage with [`Api::settle`].
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn reserve(&self, request: &AcquireRequest<'_>) -> Result<AcquireAnswer, Error> {
        self.take(&Call::reserve(request), request).await.map(|(answer, _)| answer)
    }

    /// Restarts the `ttl` of each concurrency permit of a reservation.
    ///
    /// # Errors
    /// See [`Api`]. A retry is always safe.
    pub async fn renew(&self, request: &RenewRequest) -> Result<RenewAnswer, Error> {
        self.send(&Call::renew(request)).await?.answer()
    }

    /// Reports a reservation's actual usage and releases its permits.
    ///
    /// The call is resent if its response is lost. If the first attempt turns out to have settled the reservation, the
    /// result has only `reservation` and the reported `actual`. Its other amounts are 0.
    ///
    /// # Errors
    /// See [`Api`]. A retry after [`Error::Interrupted`] or [`Error::Deadline`] is safe: a reservation is settled only
    /// once.
    pub async fn settle(&self, request: &SettleRequest) -> Result<SettleAnswer, Error> {
        self.send(&Call::settle(request)).await?.answer()
    }

    /// Acquires units for a batch of items. Send the granted items upstream in calls of the recommended size.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire_batch(&self, request: &AcquireBatchRequest<'_>) -> Result<AcquireBatchAnswer, Error> {
        self.send(&Call::acquire_batch(request)).await?.answer()
    }

    /// Reports the outcome of an upstream call. Returns the recommended size of the next call.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn report(&self, request: &ReportRequest) -> Result<ReportAnswer, Error> {
        self.send(&Call::report(request)).await?.answer()
    }

    /// Reports a call that retried part of a failed chunk to isolate a bad item. Its failure does not count against
    /// the upstream.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn report_isolating(&self, request: &ReportRequest) -> Result<ReportAnswer, Error> {
        self.send(&Call::report_isolating(request)).await?.answer()
    }

    /// Reports the outcomes of admitted requests to the endpoint's circuit breaker.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn report_outcomes(&self, request: &OutcomesRequest) -> Result<OutcomesAnswer, Error> {
        self.send(&Call::report_outcomes(request)).await?.answer()
    }

    /// Resets the buckets of the request's inline limits to full.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn reset(&self, request: &AcquireRequest<'_>) -> Result<ResetAnswer, Error> {
        self.send(&Call::reset(request)).await?.answer()
    }

    /// Returns the cluster's mode, with recent mode and circuit breaker changes.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn mode(&self) -> Result<ModeAnswer, Error> {
        self.send(&Call::mode()).await?.answer()
    }

    /// Freezes or resumes adaptive batch sizing.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn freeze_sizes(&self, request: &SizingRequest) -> Result<ModeAnswer, Error> {
        self.send(&Call::freeze_sizes(request)).await?.answer()
    }

    /// Overrides the cluster's mode temporarily.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn choose_mode(&self, request: &ModeRequest) -> Result<ModeAnswer, Error> {
        self.send(&Call::choose_mode(request)).await?.answer()
    }

    /// Lists all limits.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn limits(&self) -> Result<LimitList, Error> {
        self.send(&Call::limits()).await?.answer()
    }

    /// Like [`Api::limits`], for a caller that must not fail if a newer node lists a limit with unknown fields.
    #[doc(hidden)]
    pub async fn limits_as<L: serde::de::DeserializeOwned>(&self) -> Result<L, Error> {
        self.send(&Call::limits()).await?.answer()
    }

    /// Returns the limit called `name`.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn limit(&self, name: &str) -> Result<LimitDocument, Error> {
        self.send(&Call::limit(name)).await?.answer()
    }

    /// Creates or replaces a limit. The change applies from the next decision.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn put_limit(&self, limit: &LimitDocument) -> Result<(), Error> {
        self.send(&Call::put_limit(limit)).await?.succeeded()
    }

    /// Removes the limit called `name`.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn delete_limit(&self, name: &str) -> Result<(), Error> {
        self.send(&Call::delete_limit(name)).await?.succeeded()
    }

    /// Returns the state of a bucket.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn bucket(&self, bucket: &BucketQuery) -> Result<BucketAnswer, Error> {
        self.send(&Call::bucket(bucket)).await?.answer()
    }

    /// Resets a bucket to full capacity.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn reset_bucket(&self, bucket: &BucketQuery) -> Result<(), Error> {
        self.send(&Call::reset_bucket(bucket)).await?.succeeded()
    }

    /// Sets or adjusts the usage of a bucket.
    ///
    /// # Errors
    /// See [`Api`]. After the status 504, the correction may have been applied.
    pub async fn correct_bucket(
        &self,
        bucket: &BucketQuery,
        request: &CorrectionRequest,
    ) -> Result<CorrectionAnswer, Error> {
        self.send(&Call::correct_bucket(bucket, request)).await?.answer()
    }

    /// Raises the capacity of a bucket's current window, once for each ID.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn grant_credits(&self, bucket: &BucketQuery, request: &CreditsRequest) -> Result<CreditsAnswer, Error> {
        self.send(&Call::grant_credits(bucket, request)).await?.answer()
    }

    /// Reconciles a budget's bucket with the spend ledger.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn reconcile_bucket(
        &self,
        bucket: &BucketQuery,
        request: &ReconcileRequest,
    ) -> Result<ReconcileAnswer, Error> {
        self.send(&Call::reconcile_bucket(bucket, request)).await?.answer()
    }

    /// Returns the cluster's replication factor.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn replication(&self) -> Result<ReplicationAnswer, Error> {
        self.send(&Call::replication()).await?.answer()
    }

    /// Changes the replication factor. The replicas move afterwards.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn set_replication(&self, request: &ReplicationRequest) -> Result<ReplicationAnswer, Error> {
        self.send(&Call::set_replication(request)).await?.answer()
    }

    /// Returns the cluster's nodes and shards, as seen by the responding node.
    ///
    /// A [`ClusterClient`](crate::ClusterClient) also updates its shard map. Call this at startup so that a request
    /// goes directly to its shard leader the second time it is sent.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn cluster(&self) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::cluster()).await
    }

    /// Registers a node's ID and peer address. Returns the updated cluster.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn add_node(&self, node: &AddNodeRequest) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::add_node(node)).await
    }

    /// Creates a token that lets one node join.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 409 if the cluster does not use join tokens.
    pub async fn make_join_token(&self) -> Result<JoinTokenAnswer, Error> {
        self.send(&Call::make_join_token()).await?.answer()
    }

    /// Lists all API tokens, without their secrets.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn tokens(&self) -> Result<TokenList, Error> {
        self.send(&Call::tokens()).await?.answer()
    }

    /// Creates an API token. Only this response contains its secret.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn create_token(&self, token: &TokenRequest) -> Result<TokenAnswer, Error> {
        self.send(&Call::create_token(token)).await?.answer()
    }

    /// Revokes an API token.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn revoke_token(&self, id: &str) -> Result<(), Error> {
        self.send(&Call::revoke_token(id)).await?.succeeded()
    }

    /// Lists the LLM keys of one team or of all, without their secrets.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn keys(&self, team: Option<&str>) -> Result<KeyList, Error> {
        self.send(&Call::keys(team)).await?.answer()
    }

    /// Returns an LLM key and the usage of its limits.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn key(&self, name: &str) -> Result<KeyAnswer, Error> {
        self.send(&Call::key(name)).await?.answer()
    }

    /// Creates an LLM key with its limits. Only this response contains its secret.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn create_key(&self, key: &KeyRequest) -> Result<KeyAnswer, Error> {
        self.send(&Call::create_key(key)).await?.answer()
    }

    /// Changes the limits of an LLM key, and keeps their usage.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn update_key(&self, name: &str, change: &KeyChange) -> Result<KeyAnswer, Error> {
        self.send(&Call::update_key(name, change)).await?.answer()
    }

    /// Replaces the secret of an LLM key, and keeps its limits.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn rotate_key(&self, name: &str, rotation: &KeyRotation) -> Result<KeyAnswer, Error> {
        self.send(&Call::rotate_key(name, rotation)).await?.answer()
    }

    /// Revokes an LLM key.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn revoke_key(&self, name: &str) -> Result<KeyRevocation, Error> {
        self.send(&Call::revoke_key(name)).await?.answer()
    }

    /// Returns the limits of this client's own key. `user` and `model` select buckets of the limits keyed by them.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn budget(&self, user: Option<&str>, model: Option<&str>) -> Result<BudgetAnswer, Error> {
        self.send(&Call::budget(user, model)).await?.answer()
    }

    /// Reports the cluster's LLM spend.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn spend(&self, request: &SpendRequest) -> Result<SpendAnswer, Error> {
        self.send(&Call::spend(request, "json")).await?.answer()
    }

    /// Reads a page of a limit's recorded usage.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn usage(&self, request: &UsageRequest) -> Result<UsageAnswer, Error> {
        self.send(&Call::usage(request, "json")).await?.answer()
    }

    /// Lists the built-in model prices and the providers' overrides.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn prices(&self) -> Result<PriceList, Error> {
        self.send(&Call::prices()).await?.answer()
    }

    /// Lists the LLM providers, without their API keys.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn providers(&self) -> Result<ProviderList, Error> {
        self.send(&Call::providers()).await?.answer()
    }

    /// Adds a provider. Its limits apply as soon as the call returns.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 409 if the ID already exists.
    pub async fn add_provider(&self, provider: &ProviderDocument) -> Result<ProviderAnswer, Error> {
        self.send(&Call::add_provider(provider)).await?.answer()
    }

    /// Removes a provider and its limits.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn remove_provider(&self, id: &str) -> Result<(), Error> {
        self.send(&Call::remove_provider(id)).await?.succeeded()
    }

    /// Lists the LLM routes.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn routes(&self) -> Result<RouteList, Error> {
        self.send(&Call::routes()).await?.answer()
    }

    /// Creates or replaces a route.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn put_route(&self, route: &RouteDocument) -> Result<(), Error> {
        self.send(&Call::put_route(route)).await?.succeeded()
    }

    /// Removes the route called `name`.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn remove_route(&self, name: &str) -> Result<(), Error> {
        self.send(&Call::remove_route(name)).await?.succeeded()
    }

    /// Starts removing a node. [`Api::cluster`] lists it until its shards have moved.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn remove_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::remove_node(id)).await
    }

    /// Like [`Api::remove_node`], even if the removal costs the quorum or the last redundancy.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn force_remove_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::force_remove_node(id)).await
    }

    /// Transfers shard leadership away from a node. The node keeps serving requests.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn drain_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::drain_node(id)).await
    }

    /// Lets a drained node lead shards again, or cancels its removal.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn undrain_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::undrain_node(id)).await
    }

    /// Resumes a cluster that was restored from a backup, so that it runs jobs and sends notifications again.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn resume_cluster(&self) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::resume_cluster()).await
    }

    /// Waits briefly for the cluster version to rise, which ends an upgrade.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn finalize_upgrade(&self) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::finalize_upgrade()).await
    }

    /// Returns the cluster's alerts, as seen by the responding node.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn alerts(&self) -> Result<AlertsAnswer, Error> {
        self.send(&Call::alerts()).await?.answer()
    }

    /// Sends a test notification to an alert receiver. Returns the delivery receipt.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 for an unknown receiver, or with 502 and the reason if delivery fails.
    pub async fn test_alert(&self, request: &TestAlertRequest) -> Result<TestAlertAnswer, Error> {
        self.send(&Call::test_alert(request)).await?.answer()
    }

    /// Returns the thresholds and receivers for an alert with this rule and these labels.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 for an unknown rule.
    pub async fn explain_alert(&self, rule: &str, labels: &BTreeMap<String, String>) -> Result<ExplainAnswer, Error> {
        self.send(&Call::explain_alert(rule, labels)).await?.answer()
    }

    /// Lists active and scheduled silences.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn silences(&self) -> Result<SilenceList, Error> {
        self.send(&Call::silences()).await?.answer()
    }

    /// Temporarily suppresses notifications for matching alerts.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn add_silence(&self, request: &SilenceRequest) -> Result<SilenceAnswer, Error> {
        self.send(&Call::add_silence(request)).await?.answer()
    }

    /// Ends a silence.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 if it has already ended.
    pub async fn end_silence(&self, id: u64) -> Result<(), Error> {
        self.send(&Call::end_silence(id)).await?.succeeded()
    }

    pub(crate) async fn send(&self, call: &Call) -> Result<Reply, Error> {
        self.target.send(call, None).await
    }

    /// Sends an acquire request to a node, and requests a slice if `asking` is set.
    pub(crate) async fn ask(
        &self,
        request: &AcquireRequest<'_>,
        asking: Option<Asking>,
    ) -> Result<(AcquireAnswer, HeaderMap), Error> {
        let Some(asking) = asking else { return self.take(&Call::acquire(request), request).await };
        let call = Call::acquire(&AcquireRequest { slice: asking.requests, ..request.clone() });
        let (mut answer, headers) = self.take(&call, request).await?;
        if let Some(slice) = answer.slice.take() {
            let ttl = Duration::from_millis(slice.ttl_ms);
            let before = self.slices.granted(request, asking, slice, (answer.clone(), headers.clone()));
            tokio::spawn(self.clone().settle_slices(request.clone().into_owned(), before, ttl));
        }
        Ok((answer, headers))
    }

    /// Settles the previous slice now and the current one after `ttl`. Ignores failures, because the bucket refills
    /// anyway.
    async fn settle_slices(self, request: AcquireRequest<'static>, ended: Option<SettleRequest>, ttl: Duration) {
        let end = tokio::time::sleep(ttl);
        if let Some(ended) = ended {
            let _ = self.settle(&ended).await;
        }
        end.await;
        if let Some(ended) = self.slices.end_if_due(&request) {
            let _ = self.settle(&ended).await;
        }
    }

    /// Sends a request for units. Treats a 429 denial as a response, not an error.
    async fn take(&self, call: &Call, request: &AcquireRequest<'_>) -> Result<(AcquireAnswer, HeaderMap), Error> {
        let reply = self.target.send(call, Some(request)).await?;
        let answer: AcquireAnswer = reply.answer_also_with(StatusCode::TOO_MANY_REQUESTS)?;
        self.target.learn_answer(request, &answer);
        if answer.degraded {
            self.target.avoid_sender_of(&reply);
        }
        Ok((answer, reply.headers))
    }

    pub(crate) async fn ask_for_cluster(&self, call: &Call) -> Result<ClusterAnswer, Error> {
        let answer = self.send(call).await?.answer()?;
        self.target.learn_cluster(&answer);
        Ok(answer)
    }
}
