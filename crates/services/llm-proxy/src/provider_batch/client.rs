//! The requests of one provider batch to its provider.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};
use tokio::time::timeout;
use tollgate_llm::{BATCH_TAG_KEY, CallBody, Candidate, Model, Operation, RemoteBatch, WireForm, batch_request};

use super::preparing::prepare;
use super::receipt::{Destination, Receipt, digest, pause_name};
use crate::LlmProxy;
use crate::call::{Call, FORWARDED_HEADERS};
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::client_response::ClientResponse;
use crate::multipart;
use crate::pinning::is_path_segment;
use crate::provider_client::{Outbound, Response};
use crate::provider_response::read;
use crate::redaction::CallKey;
use crate::rejection::rejection;

/// The longest wait for a response or for its next part, unless the provider's own timeout is shorter.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum size of a batch object, or of a page of them.
const MAX_DOCUMENT_BYTES: usize = 8 << 20;

/// After a failed submission, other providers of the route come first for this long.
const AVOIDED_FOR: Duration = Duration::from_secs(120);

const JSON: &str = "application/json";

/// A client for one provider batch, with the provider's current URL and key.
pub struct BatchClient {
    pub(super) caller: Arc<Caller>,
    pub(super) destination: Destination,
    pub(super) operation: Operation,
    /// The caller's operation.
    pub(super) requested: Operation,
    pub(super) key: CallKey,
    pub(super) candidate: Candidate,
    headers: Vec<(&'static str, String)>,
}

/// A failed request to a batch API.
pub struct BatchError {
    /// Why it failed.
    pub cause: BatchErrorCause,
    /// Whether the request may have taken effect.
    pub is_uncertain: bool,
}

/// Why a request to a batch API failed.
pub enum BatchErrorCause {
    /// The provider rejected it, with this response.
    Rejected(Box<ClientResponse>),
    /// There is no response that a caller could be given.
    Failed(CallError),
}

impl From<CallError> for BatchError {
    fn from(error: CallError) -> Self {
        Self { cause: BatchErrorCause::Failed(error), is_uncertain: true }
    }
}

impl std::fmt::Display for BatchError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.cause {
            BatchErrorCause::Rejected(client_response) => {
                let provider = client_response.header("x-tollgate-provider").unwrap_or_default();
                write!(f, "the provider `{provider}` returned status {}", client_response.status)?;
                let message =
                    client_response.error.as_ref().map(|error| &error.message).filter(|message| !message.is_empty());
                message.map_or(Ok(()), |message| write!(f, ": {message}"))
            }
            BatchErrorCause::Failed(error) => error.fmt(f),
        }
    }
}

impl LlmProxy {
    /// Creates a client for a [destination](crate::BatchRequest::destination).
    ///
    /// # Errors
    /// Fails if the provider no longer exists, or its key cannot be decrypted.
    pub fn batch_client(&self, destination: &str) -> Result<BatchClient, CallError> {
        let (destination, operation, requested) = Destination::parse(destination)?;
        let (id, catalog) = (&destination.provider, self.api_service().node().catalog());
        let provider = Arc::clone(catalog.providers().get(id).ok_or_else(|| {
            let message = format!("the provider `{id}` was removed; add it again to continue its batches");
            CallError::Rejected { status: 404, field: None, message }
        })?);
        let key = self.caller.open_key(id, &provider)?;

        let model = Model { name: destination.provider_model.clone(), ..Model::default() };
        let candidate = Candidate::new(id.clone(), provider, model);
        let headers =
            FORWARDED_HEADERS.into_iter().filter_map(|name| Some((name, destination.headers.get(name)?.clone())));
        let (caller, headers) = (Arc::clone(&self.caller), headers.collect());
        Ok(BatchClient { caller, destination, operation, requested, key, candidate, headers })
    }
}

impl BatchClient {
    /// The provider's ID.
    pub fn provider(&self) -> &str {
        &self.destination.provider
    }

    /// The caller's name for the model.
    pub fn model(&self) -> &str {
        &self.destination.model
    }

    /// The timeout of a request.
    pub fn timeout(&self) -> Duration {
        self.candidate.provider.timeout.min(MAX_TIMEOUT)
    }

    /// Encodes a prepared call. Returns `None` if its request is no longer the one that was priced.
    pub fn request(&self, call: &Call<'_>, receipt: &[u8], custom_id: &str) -> Option<Vec<u8>> {
        let (receipt, body) = (Receipt::parse(receipt).ok()?, CallBody::parse(call.body).ok()?);
        let mut prepared = prepare(call, &body, &self.candidate, self.operation != self.requested).ok()?;
        if let Some(cap) = receipt.cap {
            prepared.set_cap(cap);
        }
        let mut request = prepared.encode(&self.candidate.model.name, false);

        // The receipt does not say whether Tollgate has added the bound on its searches.
        if let Some((_, searches)) = receipt.tariff.and_then(|tariff| tariff.searches())
            && digest(&request) != receipt.digest
        {
            prepared.bound_searches(searches);
            request = prepared.encode(&self.candidate.model.name, false);
        }
        let is_same = prepared.operation == self.operation && digest(&request) == receipt.digest;
        is_same.then(|| batch_request(self.operation, custom_id, &request))
    }

    /// Creates a batch, and returns the provider's ID.
    ///
    /// # Errors
    /// Fails if the provider rejects the batch, or does not confirm it.
    pub async fn submit(&self, tag: &str, requests: Vec<Vec<u8>>) -> Result<String, BatchError> {
        if self.operation.form() == WireForm::Anthropic {
            return self.create(request_list(requests)).await;
        }

        // A file by itself runs nothing.
        let uploaded = self.upload(tag, requests).await;
        if uploaded.as_ref().is_err_and(|error| error.is_uncertain) {
            self.delete_upload(tag).await;
        }
        let file = uploaded.map_err(|error| BatchError { is_uncertain: false, ..error })?;
        let fields = json!({
            "input_file_id": file,
            "endpoint": format!("/v1/{}", self.operation.path()),
            "completion_window": "24h",
            "metadata": {BATCH_TAG_KEY: tag},
        });
        let created = self.create(fields.to_string().into_bytes()).await;
        if created.as_ref().is_err_and(|error| !error.is_uncertain) {
            self.delete_file(&file).await;
        }
        created
    }

    /// Deletes the input of a batch that will never run. After a failure, it stays until the provider expires it.
    pub async fn delete_file(&self, id: &str) {
        if is_path_segment(id) {
            drop(self.send(Method::DELETE, &format!("files/{id}"), Default::default()).await);
        }
    }

    /// Like [`BatchClient::delete_file`], for a recent submission that created no batch.
    pub async fn delete_upload(&self, tag: &str) {
        if self.operation.form() == WireForm::Anthropic {
            return;
        }
        let Ok(page) = self.fetch(Method::GET, "files?purpose=batch&limit=1000", Default::default()).await else {
            return;
        };
        let name = format!("{tag}.jsonl");
        for file in page["data"].as_array().into_iter().flatten().filter(|file| file["filename"] == name) {
            self.delete_file(file["id"].as_str().unwrap_or_default()).await;
        }
    }

    /// Makes all nodes prefer a route's other providers for a while. A tenant's own headers can be at fault, so this
    /// affects no other tenant.
    pub fn avoid_provider(&self) {
        self.caller.sharing.pause(pause_name(self.provider(), &self.destination.response_owner), AVOIDED_FOR);
    }

    async fn create(&self, body: Vec<u8>) -> Result<String, BatchError> {
        Ok(self.batch_in(&self.fetch(Method::POST, self.batches(), (JSON, body)).await?)?.id)
    }

    async fn upload(&self, tag: &str, requests: Vec<Vec<u8>>) -> Result<String, BatchError> {
        let (media_type, body) = multipart::batch_file(format!("{tag}.jsonl"), requests);
        let file = self.fetch(Method::POST, "files", (&media_type, body)).await?;
        file["id"].as_str().map(str::to_owned).ok_or_else(|| self.garbled("has no file ID").into())
    }

    /// Reads a batch.
    ///
    /// # Errors
    /// Fails if the provider does not return it.
    pub async fn batch(&self, id: &str) -> Result<RemoteBatch, BatchError> {
        self.batch_in(&self.fetch(Method::GET, &format!("{}/{id}", self.batches()), Default::default()).await?)
    }

    /// Asks the provider to stop a batch. Requests that have run are still billed.
    ///
    /// # Errors
    /// Fails if the provider does not confirm it.
    pub async fn cancel(&self, id: &str) -> Result<(), BatchError> {
        self.fetch(Method::POST, &format!("{}/{id}/cancel", self.batches()), Default::default()).await.map(drop)
    }

    /// Lists a page of the account's batches, newest first. Returns whether there are more.
    ///
    /// # Errors
    /// Fails if the provider does not return the page.
    pub async fn list(&self, after: Option<&str>) -> Result<(Vec<RemoteBatch>, bool), BatchError> {
        let name = if self.operation.form() == WireForm::OpenAi { "after" } else { "after_id" };
        let cursor = after.map(|id| format!("&{name}={id}")).unwrap_or_default();
        let page =
            self.fetch(Method::GET, &format!("{}?limit=100{cursor}", self.batches()), Default::default()).await?;
        let listed = page["data"].as_array().ok_or_else(|| self.garbled("is not a list of batches"))?;
        let batches = listed.iter().map(|batch| self.batch_in(batch)).collect::<Result<_, _>>()?;
        Ok((batches, page["has_more"] == true))
    }

    pub(super) fn batches(&self) -> &'static str {
        if self.operation.form() == WireForm::OpenAi { "batches" } else { "v1/messages/batches" }
    }

    fn batch_in(&self, document: &Value) -> Result<RemoteBatch, BatchError> {
        let batch = RemoteBatch::parse(self.operation.form(), document).filter(|batch| is_path_segment(&batch.id));
        batch.ok_or_else(|| self.garbled("is not a batch").into())
    }

    async fn fetch(&self, method: Method, path: &str, body: (&str, Vec<u8>)) -> Result<Value, BatchError> {
        let mut response = self.send(method, path, body).await?;
        let body =
            timeout(self.timeout(), read(&mut response, MAX_DOCUMENT_BYTES)).await.map_err(|_| self.timed_out())?;
        let body = self.key.redact(body.map_err(|error| error.at(self.provider()))?);
        serde_json::from_slice(&body).map_err(|_| self.garbled("is not JSON; check its `base_url`").into())
    }

    /// Returns the head of a 2xx response.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        (content_type, body): (&str, Vec<u8>),
    ) -> Result<Response, BatchError> {
        let (id, form) = (self.provider(), self.operation.form());
        let outbound = Outbound { method, form, path, content_type, headers: &self.headers, body };
        let sending = self.caller.client.send(&self.candidate.provider, &self.key, outbound);
        let response = timeout(self.timeout(), sending).await.map_err(|_| self.timed_out())?.map_err(|error| {
            let cause = BatchErrorCause::Failed(CallError::Unreachable(id.to_owned(), error.to_string()));
            BatchError { cause, is_uncertain: error.was_sent() }
        })?;
        let status = response.status().as_u16();
        if response.status().is_success() {
            return Ok(response);
        }

        let is_translated = self.operation != self.requested;
        let failed = rejection(id, self.requested.form(), is_translated, &self.key, response, self.caller.now_ms());
        let cause = match Box::pin(failed).await.result {
            Ok(response) => BatchErrorCause::Rejected(Box::new(self.with_provider(response))),
            Err(error) => BatchErrorCause::Failed(error),
        };

        // A gateway can fail after the provider has acted.
        Err(BatchError { cause, is_uncertain: matches!(status, 408 | 499..) })
    }

    pub(super) fn with_provider(&self, mut client_response: ClientResponse) -> ClientResponse {
        client_response.headers.push(("x-tollgate-provider", self.provider().to_owned()));
        client_response
    }

    pub(super) fn timed_out(&self) -> CallError {
        CallError::Timeout(self.provider().to_owned())
    }

    pub(super) fn garbled(&self, problem: &str) -> CallError {
        CallError::Garbled(self.provider().to_owned(), problem.to_owned())
    }
}

/// Joins the requests into the body of an Anthropic batch, and frees each as it is copied.
fn request_list(requests: Vec<Vec<u8>>) -> Vec<u8> {
    let (head, tail) = ("{\"requests\":[", "]}");
    let size = head.len() + requests.iter().map(|request| request.len() + 1).sum::<usize>() + tail.len();
    let mut body = Vec::with_capacity(size);
    body.extend_from_slice(head.as_bytes());
    for (position, request) in requests.into_iter().enumerate() {
        body.extend((position > 0).then_some(b','));
        body.extend(request);
    }
    body.extend_from_slice(tail.as_bytes());
    body
}
