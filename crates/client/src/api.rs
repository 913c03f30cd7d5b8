//! The calls of the HTTP API, one method each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, HeaderName};
use tollgate_api::headers::{RATE_LIMIT, RATE_LIMIT_POLICY};
use tollgate_api::{
    AcquireAnswer, AcquireBatchAnswer, AcquireBatchRequest, AcquireManyAnswer, AcquireManyRequest, AcquireRequest,
    AddNodeRequest, AlertsAnswer, BucketAnswer, ClusterAnswer, ExplainAnswer, JoinTokenAnswer, LimitDocument,
    LimitList, ModeAnswer, ModeRequest, ProviderAnswer, ProviderDocument, ProviderList, RenewAnswer, RenewRequest,
    ReportAnswer, ReportRequest, RouteDocument, RouteList, SettleAnswer, SettleRequest, SilenceAnswer, SilenceList,
    SilenceRequest, SizingRequest, TestAlertAnswer, TestAlertRequest, TokenAnswer, TokenList, TokenRequest,
};

use crate::call::Call;
use crate::local_slices::{Asking, LocalSlices, Next};
use crate::reply::Reply;
use crate::target::Target;
use crate::{BucketQuery, Error};

/// The calls of the HTTP API, answered by one node ([`Client`](crate::Client)) or by a cluster ([`ClusterClient`](crate::ClusterClient)).
///
/// Every method fails with [`Error::Connect`], [`Error::Interrupted`] or [`Error::Deadline`], which name the node that was tried last, when
/// there is no answer, with [`Error::Refused`] when a node refuses the call, and with [`Error::Garbled`] when it is not a node that answers.
#[derive(Clone, Debug)]
pub struct Api<T> {
    pub(crate) target: T,
    pub(crate) slices: Arc<LocalSlices>,
}

/// Headers of a decision that a service passes on to whoever made the request.
const PASSED_ON: [&str; 3] = [RATE_LIMIT_POLICY, RATE_LIMIT, "retry-after"];

impl<T: Target> Api<T> {
    /// The calls that `target` answers. With `uses_slices` the client decides requests by itself, where limits let it.
    pub(crate) fn of(target: T, uses_slices: bool) -> Self {
        Self { target, slices: Arc::new(LocalSlices::new(uses_slices)) }
    }

    /// The same client with another deadline of a call, in place of [`Options::deadline`](crate::Options::deadline). Both share connections and what they know.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Self {
        Self { target: self.target.with_deadline(deadline), ..self }
    }

    /// Number of nodes that the client can send calls to, as last known. A load balancer counts as one.
    pub fn known_nodes(&self) -> usize {
        self.target.known_nodes()
    }

    /// Asks for units, or with a cost of 0 only looks. A denial is an answer with `allowed: false`.
    ///
    /// Where a bucket is asked often and all its limits have `slices`, the client is granted units ahead and decides most requests by itself.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire(&self, request: &AcquireRequest<'_>) -> Result<AcquireAnswer, Error> {
        match self.slices.decide(request) {
            Next::Pass(passed) => Ok(passed.answer(request)),
            Next::Ask(asking) => self.ask(request, asking).await.map(|(answer, _)| answer),
        }
    }

    /// Asks for units as [`Api::acquire`] does. Also returns the headers of the answer that a service can pass on to its own clients:
    /// `RateLimit`, `RateLimit-Policy` and, if the request is denied, `Retry-After`.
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

    /// Gives back what is left of the units that the client was granted ahead. To be called before the process ends: else they refill in their
    /// own time. The client can go on.
    ///
    /// # Errors
    /// See [`Api`]; one of them if several units could not be given back.
    pub async fn give_back(&self) -> Result<(), Error> {
        let settled = join_all(self.slices.end_all().iter().map(|slice| self.settle(slice))).await;
        settled.into_iter().try_for_each(|settled| settled.map(drop))
    }

    /// Asks for many at once, at most [`tollgate_api::MAX_REQUESTS`], each decided on its own. A cluster is asked at any node, for
    /// they may belong to as many shards.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire_many(&self, request: &AcquireManyRequest<'_>) -> Result<AcquireManyAnswer, Error> {
        self.send(&Call::acquire_many(request)).await?.answer()
    }

    /// Asks for units whose real number is told later, with [`Api::settle`].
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

    /// Tells what was really spent of a reservation; gives back a permit.
    ///
    /// # Errors
    /// See [`Api`]. After [`Error::Interrupted`] or [`Error::Deadline`] it may be repeated: it
    /// counts once.
    pub async fn settle(&self, request: &SettleRequest) -> Result<SettleAnswer, Error> {
        self.send(&Call::settle(request)).await?.answer()
    }

    /// Asks for units for many items; those that are granted are to be sent in calls of the advised size.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn acquire_batch(&self, request: &AcquireBatchRequest<'_>) -> Result<AcquireBatchAnswer, Error> {
        self.send(&Call::acquire_batch(request)).await?.answer()
    }

    /// Tells how one call with items of a batch ended; answers with the advised size of the next.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn report(&self, request: &ReportRequest) -> Result<ReportAnswer, Error> {
        self.send(&Call::report(request)).await?.answer()
    }

    /// The mode of the cluster, with the latest changes of it and of circuit breakers.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn mode(&self) -> Result<ModeAnswer, Error> {
        self.send(&Call::mode()).await?.answer()
    }

    /// Freezes the sizes of calls, or has them adapt again.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn freeze_sizes(&self, request: &SizingRequest) -> Result<ModeAnswer, Error> {
        self.send(&Call::freeze_sizes(request)).await?.answer()
    }

    /// Chooses a mode for a while.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn choose_mode(&self, request: &ModeRequest) -> Result<ModeAnswer, Error> {
        self.send(&Call::choose_mode(request)).await?.answer()
    }

    /// All limits.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn limits(&self) -> Result<LimitList, Error> {
        self.send(&Call::limits()).await?.answer()
    }

    /// The limit called `name`.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn limit(&self, name: &str) -> Result<LimitDocument, Error> {
        self.send(&Call::limit(name)).await?.answer()
    }

    /// Sets the limit of that name, new or not; it holds from the next decision on.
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

    /// The state of one bucket.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn bucket(&self, bucket: &BucketQuery) -> Result<BucketAnswer, Error> {
        self.send(&Call::bucket(bucket)).await?.answer()
    }

    /// Makes one bucket as if nothing had been taken from it.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn reset_bucket(&self, bucket: &BucketQuery) -> Result<(), Error> {
        self.send(&Call::reset_bucket(bucket)).await?.succeeded()
    }

    /// The nodes and the shards of the cluster, as far as the node that answers knows. A [`ClusterClient`](crate::ClusterClient) goes by this
    /// answer from then on; asked before the first request, it lets already the second one like it go to its leader.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn cluster(&self) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::cluster()).await
    }

    /// Has the cluster expect a node; answers with the cluster after that.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn add_node(&self, node: &AddNodeRequest) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::add_node(node)).await
    }

    /// Makes a token by which one node can join.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 409 where nodes join without one.
    pub async fn make_join_token(&self) -> Result<JoinTokenAnswer, Error> {
        self.send(&Call::make_join_token()).await?.answer()
    }

    /// All tokens by which clients are let in, without their secrets.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn tokens(&self) -> Result<TokenList, Error> {
        self.send(&Call::tokens()).await?.answer()
    }

    /// Makes a token. Only this answer ever holds it.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn create_token(&self, token: &TokenRequest) -> Result<TokenAnswer, Error> {
        self.send(&Call::create_token(token)).await?.answer()
    }

    /// Revokes the token of this id.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn revoke_token(&self, id: &str) -> Result<(), Error> {
        self.send(&Call::revoke_token(id)).await?.succeeded()
    }

    /// The providers of AI models, without their keys.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn providers(&self) -> Result<ProviderList, Error> {
        self.send(&Call::providers()).await?.answer()
    }

    /// Adds a provider; its limits hold from the answer on.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 409 if there is one of this id.
    pub async fn add_provider(&self, provider: &ProviderDocument) -> Result<ProviderAnswer, Error> {
        self.send(&Call::add_provider(provider)).await?.answer()
    }

    /// Removes the provider of this id, with its limits.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::InvalidName`].
    pub async fn remove_provider(&self, id: &str) -> Result<(), Error> {
        self.send(&Call::remove_provider(id)).await?.succeeded()
    }

    /// The routes to providers.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn routes(&self) -> Result<RouteList, Error> {
        self.send(&Call::routes()).await?.answer()
    }

    /// Sets the route of that name, new or not.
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

    /// Has the node with this number leave. Its shards move in their own time; [`Api::cluster`] lists it until they have.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn remove_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::remove_node(id)).await
    }

    /// Has the node with this number lead nothing; it goes on answering.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn drain_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::drain_node(id)).await
    }

    /// Has the node with this number lead its share again.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn undrain_node(&self, id: u64) -> Result<ClusterAnswer, Error> {
        self.ask_for_cluster(&Call::undrain_node(id)).await
    }

    /// State of the alerts of the cluster, as far as the node knows.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn alerts(&self) -> Result<AlertsAnswer, Error> {
        self.send(&Call::alerts()).await?.answer()
    }

    /// Has a receiver of alerts get a test message; answers with its receipt.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 for an unknown receiver, and with 502 and the reason for one that did not take it.
    pub async fn test_alert(&self, request: &TestAlertRequest) -> Result<TestAlertAnswer, Error> {
        self.send(&Call::test_alert(request)).await?.answer()
    }

    /// When an alert of a rule with these labels fires, and who is told.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 for an unknown rule.
    pub async fn explain_alert(&self, rule: &str, labels: &BTreeMap<String, String>) -> Result<ExplainAnswer, Error> {
        self.send(&Call::explain_alert(rule, labels)).await?.answer()
    }

    /// The silences that last, or begin later.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn silences(&self) -> Result<SilenceList, Error> {
        self.send(&Call::silences()).await?.answer()
    }

    /// Has nobody be told of some alerts for a while.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn add_silence(&self, request: &SilenceRequest) -> Result<SilenceAnswer, Error> {
        self.send(&Call::add_silence(request)).await?.answer()
    }

    /// Ends the silence with this number.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 404 for one that is over.
    pub async fn end_silence(&self, id: u64) -> Result<(), Error> {
        self.send(&Call::end_silence(id)).await?.succeeded()
    }

    pub(crate) async fn send(&self, call: &Call) -> Result<Reply, Error> {
        self.target.send(call, None).await
    }

    /// Asks a node for units, and perhaps for a slice.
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

    /// Settles the slice that has ended, and after `ttl` the present one of this request's bucket. What cannot be settled refills in its own time.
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

    /// Asks for units. A denial is an answer, too.
    async fn take(&self, call: &Call, request: &AcquireRequest<'_>) -> Result<(AcquireAnswer, HeaderMap), Error> {
        let reply = self.target.send(call, Some(request)).await?;
        let answer = reply.answer_also_with(StatusCode::TOO_MANY_REQUESTS)?;
        self.target.learn_answer(request, &answer);
        Ok((answer, reply.headers))
    }

    async fn ask_for_cluster(&self, call: &Call) -> Result<ClusterAnswer, Error> {
        let answer = self.send(call).await?.answer()?;
        self.target.learn_cluster(&answer);
        Ok(answer)
    }
}
