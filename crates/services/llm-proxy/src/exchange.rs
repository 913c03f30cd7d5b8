//! One request to a provider and its response. An exchange owns its data, so that it can outlive the client.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use tokio::time::{Instant, timeout_at};
use tollgate_llm::{
    Candidate, ClientFormat, FailedResponse, Failure, NotJson, Operation, OutputMeasure, Usage, WireForm,
    translate_response, unseen_output, usage_of_answer,
};

use crate::bill::{Bill, Spent};
use crate::call_error::CallError;
use crate::calls_in_flight::InFlightGuard;
use crate::client_response::ClientResponse;
use crate::containers::ContainerPin;
use crate::follower::Follower;
use crate::multipart;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::provider_client::{Outbound, Response};
use crate::provider_response::{MAX_RESPONSE_BYTES, ReadError, has_type, media_type, passed_back, read};
use crate::redaction::CallKey;
use crate::rejection::{Failed, rejection};
use crate::streamed::Streamed;
use crate::threads::ThreadMessage;

/// A request to a provider.
pub(crate) struct Exchange {
    pub(crate) bill: Bill,
    pub(crate) candidate: Candidate,
    pub(crate) key: CallKey,
    pub(crate) follower: Option<Follower>,
    /// The provider's operation.
    pub(crate) operation: Operation,
    /// The client's format.
    pub(crate) form: WireForm,
    is_json_mode: bool,
    pub(crate) choices: u64,
    pub(crate) measure: OutputMeasure,
    /// Whether the client asked for a usage event.
    pub(crate) wants_usage: bool,
    /// Whether Tollgate asked for one.
    pub(crate) asks_usage: bool,
    /// The end of the provider's timeout.
    pub(crate) deadline: Instant,
    thread: Option<Box<ThreadMessage>>,
    container: Option<Box<ContainerPin>>,
    sent_at: Instant,
    samples: u64,
    is_streamed: bool,
    idle_timeout: Option<Duration>,
    content_type: String,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
    #[expect(dead_code, reason = "counts the call as in flight until dropped")]
    counted: InFlightGuard,
}

impl Exchange {
    pub(crate) fn new(
        plan: &Plan<'_>,
        candidate: &Candidate,
        prepared: &Prepared<'_>,
        (bill, key): (Bill, CallKey),
        asks_usage: bool,
    ) -> Self {
        let Prepared { operation, body, spec, .. } = prepared;
        let (caller, provider) = (&bill.caller, &candidate.provider);
        let (content_type, encoded) = match body.form_for_provider(&candidate.model.name) {
            Some(parts) => multipart::call(parts),
            None => ("application/json".to_owned(), prepared.encode(&candidate.model.name, asks_usage)),
        };
        Self {
            candidate: candidate.clone(),
            key,
            follower: caller.follow(plan.call, body, candidate, (plan.route, plan.model)),
            thread: ThreadMessage::new(plan, candidate, *operation, body),
            container: ContainerPin::new(plan, candidate, *operation, body),
            operation: *operation,
            form: plan.call.operation.form(),
            is_json_mode: *operation != plan.call.operation && plan.body.is_json_mode(),
            choices: body.choices(),
            measure: OutputMeasure::of(*operation, body, spec),
            wants_usage: plan.body.wants_usage(),
            asks_usage,
            deadline: Instant::now() + provider.timeout,
            sent_at: Instant::now(),
            samples: body.samples(),
            is_streamed: body.is_streamed(),
            idle_timeout: provider.idle_timeout.or(caller.options.stream_idle_timeout),
            content_type,
            headers: plan.call.headers.clone(),
            body: encoded,
            counted: caller.calls_in_flight.count(&candidate.id),
            bill,
        }
    }

    pub(crate) fn is_translated(&self) -> bool {
        self.operation.form() != self.form
    }

    /// The format into which a response is translated.
    pub(crate) fn client_format(&self) -> ClientFormat {
        ClientFormat { form: self.form, is_json_mode: self.is_json_mode }
    }

    /// Returns whether the provider is still working on a background response.
    pub(crate) fn is_pending(&self) -> bool {
        self.follower.as_ref().is_some_and(Follower::is_pending)
    }

    /// Bounds the output tokens of a call that the provider aborted after `seen` of them.
    pub(crate) fn aborted_output(&self, seen: u64) -> Option<u64> {
        let unseen = unseen_output(self.sent_at.elapsed()).saturating_mul(self.samples);
        self.operation.produces_text().then_some(seen.saturating_add(unseen))
    }

    /// The time by which the provider must send its next bytes.
    pub(crate) fn next_deadline(&self) -> Instant {
        let idle = self.idle_timeout.filter(|_| self.is_streamed);
        idle.map_or(self.deadline, |idle| self.deadline.min(Instant::now() + idle))
    }

    /// Sends the request. Reads the entire response, or a stream up to its first output.
    pub(crate) async fn run(mut self) -> Result<ClientResponse, Failed> {
        let mut response = match self.send().await {
            Ok(response) => response,
            Err(failed) => {
                self.bill.close().await;
                return Err(failed);
            }
        };
        if has_type(&response, "text/event-stream") {
            return Box::pin(Streamed::new(self, response).begin()).await;
        }
        let answered = self.read_whole(&mut response).await;
        if self.is_pending() {
            self.follow();
        } else {
            self.bill.close().await;
        }
        answered
    }

    /// Leaves the bill of a background response open until the response ends.
    pub(crate) fn follow(self) {
        if let Some(follower) = self.follower {
            Arc::clone(&self.bill.caller).detach(self.bill.follow(follower));
        }
    }

    /// Returns the head of a 2xx response.
    async fn send(&mut self) -> Result<Response, Failed> {
        let output = if self.is_streamed { 0 } else { self.bill.rates.amount.output };
        self.bill.open(output);
        self.bill.trace.attempt(&self.candidate);

        let (sent_at, deadline) = (self.sent_at, self.next_deadline());
        let outbound = Outbound {
            method: Method::POST,
            form: self.operation.form(),
            path: self.operation.path(),
            content_type: &self.content_type,
            headers: &self.headers,
            body: std::mem::take(&mut self.body),
        };
        let sending = self.bill.caller.client.send(&self.candidate.provider, &self.key, outbound);
        let response = timeout_at(deadline, sending).await.map_err(|_| self.timed_out())?.map_err(|error| {
            let max_output = self.aborted_output(0);
            self.bill.spent =
                if error.was_sent() { Spent::Unreported { partial: None, output, max_output } } else { Spent::Unsent };
            Failed::new(Failure::Passing, CallError::Unreachable(self.candidate.id.clone(), error.to_string()))
        })?;

        if !self.operation.is_free() {
            self.bill.caller.feedback.heed(&self.candidate, response.headers(), &mut self.bill.rates, sent_at);
        }
        if response.status().is_success() {
            return Ok(response);
        }
        self.bill.spent = Spent::Rejected;
        let now_ms = self.bill.caller.now_ms();
        Err(Box::pin(rejection(&self.candidate.id, self.form, self.is_translated(), &self.key, response, now_ms)).await)
    }

    async fn read_whole(&mut self, response: &mut Response) -> Result<ClientResponse, Failed> {
        let body = match timeout_at(self.deadline, read(response, MAX_RESPONSE_BYTES)).await {
            Ok(Ok(body)) => self.key.redact(body),
            Ok(Err(error)) => return Err(self.unreadable(error)),
            Err(_) => return Err(self.timed_out()),
        };

        let max_output = self.measure.bound(&body);
        let output = match (self.measure, max_output) {
            (OutputMeasure::Speech { .. } | OutputMeasure::Tokenless, Some(measured)) => measured,
            _ => self.bill.rates.amount.output.min(body.len() as u64),
        };
        let partial = (self.measure == OutputMeasure::Tokenless).then(Usage::default);
        self.bill.spent = Spent::Unreported { partial, output, max_output };
        let mut client_response = ClientResponse::json(response.status().as_u16(), passed_back(response), body.clone());
        match if has_type(response, "json") { usage_of_answer(&body) } else { Err(NotJson) } {
            Ok(Some(usage)) if !self.measure.accepts(usage) => {}
            Ok(usage) => self.bill.spent = usage.map_or(self.bill.spent, Spent::Reported),
            Err(NotJson) if !self.operation.returns_json() => client_response.content_type = media_type(response),
            Err(NotJson) => return Err(self.unreadable(ReadError::NotJson)),
        }
        let failed = has_type(response, "json").then(|| FailedResponse::parse(self.operation, &body)).flatten();
        if let Some(FailedResponse { error, has_output }) = failed {
            if !has_output && !matches!(self.bill.spent, Spent::Reported(_)) {
                self.bill.spent = Spent::Rejected;
            }
            return Err(Failed::in_body(&self.candidate.id, self.form, (error, None), client_response.headers));
        }
        self.observe(&body).await;

        if self.is_translated() {
            let translated = translate_response(self.client_format(), &body, self.bill.caller.now_ms() / 1_000);
            let translated = translated.map_err(|error| self.garbled(&format!("cannot be translated: {error}")))?;
            client_response = ClientResponse::json(client_response.status, client_response.headers, translated.into());
        }
        if self.is_pending() {
            self.bill.spent = Spent::Unreported { partial: None, output, max_output: None };
        } else if let Some(micros) = self.bill.cost_micros() {
            client_response.set_cost(micros);
        }
        client_response.headers.extend(self.bill.headers(self.form, response.headers()));
        Ok(client_response)
    }

    /// Shows a response, or the data of an event, to the call's span and follower.
    pub(crate) async fn observe(&mut self, json: &[u8]) {
        self.bill.trace.response(json);
        if let Some(container) = &self.container {
            container.observe(json, &self.bill.caller.ledger).await;
        }
        if let Some(thread) = &mut self.thread {
            Box::pin(thread.observe(json, &self.bill)).await;
        }
        if let Some(follower) = &mut self.follower {
            Box::pin(follower.observe(json)).await;
        }
    }

    pub(crate) fn timed_out(&self) -> Failed {
        Failed::new(Failure::Passing, CallError::Timeout(self.candidate.id.clone()))
    }

    pub(crate) fn interrupted(&self) -> Failed {
        self.unreadable(ReadError::Interrupted)
    }

    fn unreadable(&self, error: ReadError) -> Failed {
        let failure = if matches!(error, ReadError::Interrupted) { Failure::Passing } else { Failure::Request };
        Failed::new(failure, error.at(&self.candidate.id))
    }

    /// Such a call is not retried: the provider processed it, and would bill it again.
    pub(crate) fn garbled(&self, problem: &str) -> Failed {
        Failed::new(Failure::Request, CallError::Garbled(self.candidate.id.clone(), problem.to_owned()))
    }
}
