//! Builds the HTTP request and the retry rules for each API operation.

#[cfg(feature = "cli")]
mod cli;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use reqwest::Method;
use serde::Serialize;
use tollgate_api::{
    AcquireBatchRequest, AcquireRequest, AddNodeRequest, CorrectionRequest, CreditsRequest, KeyChange, KeyRequest,
    KeyRotation, LimitDocument, ModeRequest, OutcomesRequest, ProviderDocument, ReconcileRequest, RenewRequest,
    ReplicationRequest, ReportRequest, ResumeRequest, RouteDocument, SettleRequest, SilenceRequest, SizingRequest,
    SpendRequest, TestAlertRequest, TokenRequest, UsageRequest, frames,
};

use crate::BucketQuery;

/// Time allowed for an alert receiver to respond, in milliseconds.
const RECEIVER_MS: u64 = 20_000;

/// Time allowed for a restore, in milliseconds. During an upgrade, it commits up to 20,000 changes one by one.
const RESTORE_MS: u64 = 3_600_000;

/// Time allowed for changing a key, in milliseconds. Its commits queue behind those of concurrent changes.
const KEY_CHANGE_MS: u64 = 100_000;

/// Time allowed for correcting a bucket, in milliseconds. It waits for a failover, the ledger and the audit log.
const CORRECTION_MS: u64 = 40_000;

/// An HTTP request and the rules for retrying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub(crate) method: Method,
    /// Segments of the path, not yet encoded.
    pub(crate) path: Vec<String>,
    pub(crate) query: Vec<(String, String)>,
    /// `None` for a call without a body.
    pub(crate) body: Option<CallBody>,
    /// Lets the node deduplicate a retried submission.
    pub(crate) idempotency_key: Option<String>,
    /// True if the node must reject a change of limits that would reset their usage.
    pub(crate) keeps_usage: bool,
    /// Maximum time that the node may hold the request, in milliseconds. Extends the deadline.
    pub(crate) wait_ms: u64,
    /// True if the call is safe to retry when its outcome is unknown.
    pub(crate) is_idempotent: bool,
    /// True if the call requests units. Resending it can charge them twice, but the caller gets only one decision.
    pub(crate) is_decision: bool,
    /// The request, if the call is a settlement.
    pub(crate) settlement: Option<Box<SettleRequest>>,
    /// True if the response is a binary frame of results.
    pub(crate) is_frame: bool,
    /// True for `POST /v1/acquire`, which has its own connection pool.
    pub(crate) is_acquire: bool,
    /// True if the response describes the cluster.
    pub(crate) is_of_cluster: bool,
    /// True if a 503 is returned to the caller without a retry, and the call does not wait for a failover.
    pub(crate) reports_unavailable: bool,
}

/// The body of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallBody {
    /// Bytes of this media type.
    Encoded { media_type: &'static str, content: Bytes },
    /// A multipart form with these text fields, followed by the field `file`.
    Form { settings: Vec<(String, String)>, file: Bytes },
}

impl Call {
    /// Creates an idempotent call without a body.
    fn new<const N: usize>(method: Method, path: [&str; N]) -> Self {
        Self {
            method,
            path: path.map(str::to_owned).into(),
            query: Vec::new(),
            body: None,
            idempotency_key: None,
            keeps_usage: false,
            wait_ms: 0,
            is_idempotent: true,
            is_decision: false,
            settlement: None,
            is_frame: false,
            is_acquire: false,
            is_of_cluster: false,
            reports_unavailable: false,
        }
    }

    /// Creates a non-idempotent `POST` with a JSON body.
    fn post(path: &str, body: &impl Serialize) -> Self {
        Self { body: Some(json(body)), is_idempotent: false, ..Self::new(Method::POST, ["v1", path]) }
    }

    /// Returns the time by which the call extends the deadline. No valid call takes longer than a restore.
    pub(crate) fn longest_wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms.min(RESTORE_MS))
    }

    /// True if the call may be sent again after its response was lost.
    pub(crate) fn may_resend(&self) -> bool {
        self.is_idempotent || self.is_decision
    }

    /// Creates a request for units, which the node may hold for `wait_ms`.
    fn decision(path: &str, body: &impl Serialize, wait_ms: u64) -> Self {
        Self { wait_ms, is_decision: true, ..Self::post(path, body) }
    }

    pub(crate) fn acquire(request: &AcquireRequest<'_>) -> Self {
        Self {
            is_idempotent: request.is_peek(),
            is_acquire: true,
            ..Self::decision("acquire", request, request.wait_ms)
        }
    }

    pub(crate) fn explain(request: &AcquireRequest<'_>) -> Self {
        Self { is_idempotent: true, ..Self::post("explain", request) }
    }

    pub(crate) fn acquire_many(requests: &[&AcquireRequest<'_>]) -> Self {
        let wait_ms = requests.iter().map(|request| request.wait_ms).max().unwrap_or(0);
        Self::decision("acquire_many", &BTreeMap::from([("requests", requests)]), wait_ms)
    }

    pub(crate) fn pipeline(frame: Vec<u8>, wait_ms: u64) -> Self {
        let body = Some(CallBody::Encoded { media_type: frames::MEDIA_TYPE, content: frame.into() });
        let call = Self::new(Method::POST, ["v1", "pipeline"]);
        Self { body, wait_ms, is_idempotent: false, is_decision: true, is_frame: true, ..call }
    }

    pub(crate) fn reserve(request: &AcquireRequest<'_>) -> Self {
        Self::decision("reserve", request, request.wait_ms)
    }

    pub(crate) fn renew(request: &RenewRequest) -> Self {
        Self { is_idempotent: true, ..Self::post("renew", request) }
    }

    /// Idempotent: the cluster applies a settlement at most once.
    pub(crate) fn settle(request: &SettleRequest) -> Self {
        Self { is_idempotent: true, settlement: Some(Box::new(request.clone())), ..Self::post("settle", request) }
    }

    pub(crate) fn limits() -> Self {
        Self::new(Method::GET, ["v1", "limits"])
    }

    pub(crate) fn limit(name: &str) -> Self {
        Self::new(Method::GET, ["v1", "limits", name])
    }

    pub(crate) fn put_limit(limit: &LimitDocument) -> Self {
        Self { body: Some(json(limit)), ..Self::new(Method::PUT, ["v1", "limits", &limit.name]) }
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn delete_limit(name: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "limits", name]) }
    }

    pub(crate) fn bucket(bucket: &BucketQuery) -> Self {
        Self { query: query(bucket), ..Self::new(Method::GET, ["v1", "buckets", &bucket.limit]) }
    }

    /// Not idempotent: a retry would erase the usage since the first attempt.
    pub(crate) fn reset_bucket(bucket: &BucketQuery) -> Self {
        Self { method: Method::DELETE, is_idempotent: false, ..Self::bucket(bucket) }
    }

    /// Not idempotent: a retry would adjust the usage again, or erase the usage since the first attempt.
    pub(crate) fn correct_bucket(bucket: &BucketQuery, request: &CorrectionRequest) -> Self {
        Self { method: Method::PATCH, body: Some(json(request)), wait_ms: CORRECTION_MS, ..Self::reset_bucket(bucket) }
    }

    /// Idempotent by the request's ID.
    pub(crate) fn grant_credits(bucket: &BucketQuery, request: &CreditsRequest) -> Self {
        let call = Self::new(Method::POST, ["v1", "buckets", &bucket.limit, "credits"]);
        Self { query: query(bucket), body: Some(json(request)), wait_ms: CORRECTION_MS, is_idempotent: true, ..call }
    }

    pub(crate) fn reconcile_bucket(bucket: &BucketQuery, request: &ReconcileRequest) -> Self {
        let call = Self::new(Method::POST, ["v1", "buckets", &bucket.limit, "reconcile"]);
        Self { query: query(bucket), body: Some(json(request)), wait_ms: CORRECTION_MS, ..call }
    }

    pub(crate) fn replication() -> Self {
        Self::new(Method::GET, ["v1", "cluster", "replication"])
    }

    pub(crate) fn set_replication(request: &ReplicationRequest) -> Self {
        Self { method: Method::PUT, body: Some(json(request)), ..Self::replication() }
    }

    pub(crate) fn cluster() -> Self {
        Self { is_of_cluster: true, ..Self::new(Method::GET, ["v1", "cluster"]) }
    }

    /// Needs only the scope `acquire`.
    pub(crate) fn routing() -> Self {
        Self { query: present([("routing", Some("true"))]), ..Self::cluster() }
    }

    pub(crate) fn add_node(node: &AddNodeRequest) -> Self {
        Self { body: Some(json(node)), is_of_cluster: true, ..Self::new(Method::POST, ["v1", "cluster", "nodes"]) }
    }

    pub(crate) fn providers() -> Self {
        Self::new(Method::GET, ["v1", "providers"])
    }

    /// Not idempotent: a retry after a successful attempt returns 409.
    pub(crate) fn add_provider(provider: &ProviderDocument) -> Self {
        Self::post("providers", provider)
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn remove_provider(id: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "providers", id]) }
    }

    pub(crate) fn prices() -> Self {
        Self::new(Method::GET, ["v1", "prices"])
    }

    pub(crate) fn routes() -> Self {
        Self::new(Method::GET, ["v1", "routes"])
    }

    pub(crate) fn put_route(route: &RouteDocument) -> Self {
        Self { body: Some(json(route)), ..Self::new(Method::PUT, ["v1", "routes", &route.name]) }
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn remove_route(name: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "routes", name]) }
    }

    pub(crate) fn keys(team: Option<&str>) -> Self {
        Self { query: present([("team", team)]), ..Self::new(Method::GET, ["v1", "keys"]) }
    }

    pub(crate) fn key(name: &str) -> Self {
        Self::new(Method::GET, ["v1", "keys", name])
    }

    /// Not retried, even after a 503: the first attempt may have created a key.
    pub(crate) fn create_key(key: &KeyRequest) -> Self {
        Self { reports_unavailable: true, wait_ms: KEY_CHANGE_MS, ..Self::post("keys", key) }
    }

    /// Not idempotent: a retry cannot remove a limit again.
    pub(crate) fn update_key(name: &str, change: &KeyChange) -> Self {
        Self {
            method: Method::PATCH,
            wait_ms: KEY_CHANGE_MS,
            body: Some(json(change)),
            is_idempotent: false,
            ..Self::key(name)
        }
    }

    /// Not idempotent: each attempt issues a secret.
    pub(crate) fn rotate_key(name: &str, rotation: &KeyRotation) -> Self {
        let call = Self::new(Method::POST, ["v1", "keys", name, "rotate"]);
        Self { wait_ms: KEY_CHANGE_MS, body: Some(json(rotation)), is_idempotent: false, ..call }
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn revoke_key(name: &str) -> Self {
        Self { wait_ms: KEY_CHANGE_MS, method: Method::DELETE, is_idempotent: false, ..Self::key(name) }
    }

    pub(crate) fn budget(user: Option<&str>, model: Option<&str>) -> Self {
        Self { query: present([("user", user), ("model", model)]), ..Self::new(Method::GET, ["v1", "budget"]) }
    }

    pub(crate) fn spend(SpendRequest { by, since, until, filters }: &SpendRequest, format: &str) -> Self {
        let by = (!by.is_empty()).then(|| by.join(","));
        let [by, since, until] = [&by, since, until].map(Option::as_deref);
        let mut query = present([("by", by), ("since", since), ("until", until), ("format", Some(format))]);
        query.extend_from_slice(filters);
        Self { query, ..Self::new(Method::GET, ["v1", "spend"]) }
    }

    pub(crate) fn usage(request: &UsageRequest, format: &str) -> Self {
        let UsageRequest { limit, by, since, until, prefix, labels, after } = request;
        let named = [("by", by), ("since", since), ("until", until), ("prefix", prefix), ("after", after)];
        let mut query = present(named.map(|(name, value)| (name, value.as_deref())));
        let labels = labels.iter().map(|(name, value)| ([UsageRequest::LABEL_ESCAPE, name].concat(), value.clone()));
        query.extend(labels.chain([("format".to_owned(), format.to_owned())]));
        Self { query, ..Self::new(Method::GET, ["v1", "usage", limit]) }
    }

    pub(crate) fn tokens() -> Self {
        Self::new(Method::GET, ["v1", "tokens"])
    }

    /// Not idempotent: each attempt creates a token.
    pub(crate) fn create_token(token: &TokenRequest) -> Self {
        Self { body: Some(json(token)), is_idempotent: false, ..Self::new(Method::POST, ["v1", "tokens"]) }
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn revoke_token(id: &str) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "tokens", id]) }
    }

    /// Not idempotent: each attempt creates a token.
    pub(crate) fn make_join_token() -> Self {
        Self { is_idempotent: false, ..Self::new(Method::POST, ["v1", "cluster", "tokens"]) }
    }

    /// Not idempotent: a retry fails once the node has left.
    pub(crate) fn remove_node(id: u64) -> Self {
        let remove = Self::new(Method::DELETE, ["v1", "cluster", "nodes", &id.to_string()]);
        Self { is_idempotent: false, is_of_cluster: true, ..remove }
    }

    pub(crate) fn force_remove_node(id: u64) -> Self {
        Self { query: present([("force", Some("true"))]), ..Self::remove_node(id) }
    }

    pub(crate) fn drain_node(id: u64) -> Self {
        Self { is_of_cluster: true, ..Self::new(Method::POST, ["v1", "cluster", "nodes", &id.to_string(), "drain"]) }
    }

    #[cfg(feature = "cli")]
    pub(crate) fn force_drain_node(id: u64) -> Self {
        Self { query: present([("force", Some("true"))]), ..Self::drain_node(id) }
    }

    pub(crate) fn undrain_node(id: u64) -> Self {
        Self { method: Method::DELETE, ..Self::drain_node(id) }
    }

    pub(crate) fn resume_cluster() -> Self {
        Self { is_of_cluster: true, ..Self::new(Method::POST, ["v1", "cluster", "resume"]) }
    }

    pub(crate) fn finalize_upgrade() -> Self {
        Self { is_of_cluster: true, ..Self::new(Method::POST, ["v1", "cluster", "finalize"]) }
    }

    pub(crate) fn stats(endpoint: Option<&str>) -> Self {
        let query = endpoint.map(|endpoint| ("endpoint".to_owned(), endpoint.to_owned())).into_iter().collect();
        Self { query, ..Self::new(Method::GET, ["v1", "stats"]) }
    }

    pub(crate) fn mode() -> Self {
        Self::new(Method::GET, ["v1", "mode"])
    }

    pub(crate) fn freeze_sizes(request: &SizingRequest) -> Self {
        Self { method: Method::PUT, body: Some(json(request)), ..Self::new(Method::GET, ["v1", "sizing"]) }
    }

    pub(crate) fn choose_mode(request: &ModeRequest) -> Self {
        Self { method: Method::PUT, body: Some(json(request)), ..Self::mode() }
    }

    pub(crate) fn acquire_batch(request: &AcquireBatchRequest<'_>) -> Self {
        Self::decision("acquire_batch", request, request.max_wait_ms)
    }

    pub(crate) fn report(request: &ReportRequest) -> Self {
        Self::post("report", request)
    }

    pub(crate) fn report_isolating(request: &ReportRequest) -> Self {
        Self { query: vec![("isolating".to_owned(), "true".to_owned())], ..Self::report(request) }
    }

    pub(crate) fn report_outcomes(request: &OutcomesRequest) -> Self {
        Self::post("outcomes", request)
    }

    /// Not idempotent: a retry would erase the usage since the first attempt.
    pub(crate) fn reset(request: &AcquireRequest<'_>) -> Self {
        Self::post("reset", request)
    }

    pub(crate) fn alerts() -> Self {
        Self::new(Method::GET, ["v1", "alerts"])
    }

    /// Not idempotent: a retry could notify the receiver twice. The deadline includes the receiver's timeout.
    pub(crate) fn test_alert(request: &TestAlertRequest) -> Self {
        let call = Self::new(Method::POST, ["v1", "alerts", "test"]);
        Self { body: Some(json(request)), is_idempotent: false, wait_ms: RECEIVER_MS, ..call }
    }

    pub(crate) fn explain_alert(rule: &str, labels: &BTreeMap<String, String>) -> Self {
        let labels = labels.iter().map(|(name, value)| (name.clone(), value.clone()));
        let query = std::iter::once(("rule".to_owned(), rule.to_owned())).chain(labels).collect();
        Self { query, ..Self::new(Method::GET, ["v1", "alerts", "explain"]) }
    }

    pub(crate) fn silences() -> Self {
        Self::new(Method::GET, ["v1", "silences"])
    }

    pub(crate) fn add_silence(request: &SilenceRequest) -> Self {
        Self::post("silences", request)
    }

    /// Not idempotent: a retry after a successful attempt returns 404.
    pub(crate) fn end_silence(id: u64) -> Self {
        Self { is_idempotent: false, ..Self::new(Method::DELETE, ["v1", "silences", &id.to_string()]) }
    }

    pub(crate) fn batch(id: &str) -> Self {
        Self::new(Method::GET, ["v1", "batches", id])
    }

    pub(crate) fn batch_results(id: &str, format: &str) -> Self {
        let query = vec![("format".to_owned(), format.to_owned())];
        Self { query, ..Self::new(Method::GET, ["v1", "batches", id, "results"]) }
    }

    pub(crate) fn cancel_batch(id: &str) -> Self {
        Self::new(Method::POST, ["v1", "batches", id, "cancel"])
    }

    /// Submits a file in any format. The settings travel in the body, because they can be long or secret. The
    /// idempotency key makes retries safe.
    pub(crate) fn submit_file(queue: &str, file: Bytes, settings: Vec<(String, String)>) -> Self {
        Self {
            body: Some(CallBody::Form { settings, file }),
            idempotency_key: Some(format!("{:032x}", fastrand::u128(..))),
            ..Self::new(Method::POST, ["v1", "queues", queue, "batches"])
        }
    }

    /// Turns a submission into a request for its estimate.
    pub(crate) fn into_estimate(mut self) -> Self {
        self.path.push("estimate".to_owned());
        Self { idempotency_key: None, ..self }
    }

    pub(crate) fn resume_batch(id: &str, request: &ResumeRequest) -> Self {
        Self { body: Some(json(request)), ..Self::new(Method::POST, ["v1", "batches", id, "resume"]) }
    }

    pub(crate) fn health() -> Self {
        Self { reports_unavailable: true, ..Self::new(Method::GET, ["health"]) }
    }

    pub(crate) fn ready() -> Self {
        Self { reports_unavailable: true, ..Self::new(Method::GET, ["ready"]) }
    }
}

/// Builds a query from the parameters that have a value.
fn present<const N: usize>(parameters: [(&str, Option<&str>); N]) -> Vec<(String, String)> {
    parameters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect()
}

fn query(bucket: &BucketQuery) -> Vec<(String, String)> {
    let prefix = bucket.prefix.iter().map(|prefix| ("prefix".to_owned(), prefix.clone()));
    let labels = bucket.labels.iter().map(|(name, value)| (name.clone(), value.clone()));
    prefix.chain(labels).collect()
}

fn json(body: &impl Serialize) -> CallBody {
    let content = serde_json::to_vec(body).expect("API types have string keys and infallible serializers");
    CallBody::Encoded { media_type: "application/json", content: content.into() }
}
