//! Runs one attempt at one provider: reserves units, sends the request and settles the usage.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tollgate_api::{AcquireRequest, MAX_WAIT_MS};
use tollgate_llm::{
    CallBody, Candidate, Estimate, EventMeter, EventSplitter, Failure, Fault, FunctionHistory, MODEL_LABEL, OnLimit,
    Operation, ROUTE_LABEL, Usage, retry_after, retry_delay, usage_of_answer,
};
use tollgate_upstreams::{CallReport, LaneName, PROVIDER_PREFIX, Tenant};

use crate::answer::{Answer, AnswerBody};
use crate::call::{Call, CallError};
use crate::caller::Caller;
use crate::permitted::Permitted;
use crate::provider_client::{self, Response, next_chunk};
use crate::redaction::CallKey;
use crate::reserved::{Reserved, price};
use crate::streamed::{IDLE, Streamed};
use crate::trace::Trace;
use crate::under_way::Counted;

/// Maximum size of a non-streaming response.
const MAX_ANSWER_BYTES: usize = 64 << 20;

/// Maximum size of a forwarded error body.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// Response headers that are forwarded because clients and provider support rely on them.
const PASSED_BACK: [&str; 4] = ["request-id", "x-request-id", "openai-processing-ms", "openai-version"];

/// The parameters shared by all attempts of a call.
#[derive(Clone, Copy)]
pub(crate) struct Plan<'a> {
    pub(crate) call: &'a Call<'a>,
    pub(crate) body: &'a CallBody,
    pub(crate) route: &'a str,
    /// The client-facing model name.
    pub(crate) model: &'a str,
    /// The calling function's failure and latency history with this model.
    pub(crate) history: &'a Mutex<FunctionHistory>,
    pub(crate) on_limit: OnLimit,
    /// Maximum wait for a limit.
    pub(crate) limit_wait: Duration,
    /// Delay before a hedged request is sent, or `None` to disable hedging.
    pub(crate) hedge_after: Option<Duration>,
    pub(crate) deadline: Instant,
    pub(crate) trace: &'a Trace,
}

impl Plan<'_> {
    /// Builds the call's acquire request, without the provider label.
    pub(crate) fn request(&self) -> AcquireRequest<'_> {
        let mut request = AcquireRequest::new(self.call.operation.endpoint());
        request.prefix = self.call.prefix.as_str().into();
        request.labels = self.call.labels.clone();
        request.labels.set(MODEL_LABEL, self.model);
        request.labels.set(ROUTE_LABEL, self.route);
        request
    }

    /// The `wait_ms` of the call's acquire request.
    pub(crate) fn limit_wait_ms(&self) -> u64 {
        let left = self.deadline.saturating_duration_since(Instant::now());
        left.min(self.limit_wait).min(Duration::from_millis(MAX_WAIT_MS)).as_millis() as u64
    }
}

/// A call in flight.
pub(crate) struct Sent {
    pub(crate) estimate: Estimate,
    pub(crate) reserved: Reserved,
    #[expect(dead_code, reason = "counts the call as in flight until dropped")]
    pub(crate) counted: Counted,
}

/// A failed attempt.
pub(crate) struct Failed {
    pub(crate) failure: Failure,
    /// The retry delay that the provider requested.
    pub(crate) asked: Option<Duration>,
    /// The result to return to the client if the call is not retried.
    pub(crate) told: Result<Answer, CallError>,
}

impl Failed {
    pub(crate) fn new(failure: Failure, told: CallError) -> Self {
        Self { failure, asked: None, told: Err(told) }
    }
}

impl Caller {
    /// Calls a provider once, unless it is paused or its circuit breaker is open, and reports the outcome.
    pub(crate) async fn attempt(&self, plan: &Plan<'_>, candidate: &Candidate) -> Result<Answer, Failed> {
        let Candidate { id, provider, model, .. } = candidate;
        let lane = LaneName { prefix: PROVIDER_PREFIX.to_owned(), endpoint: [id, "/", &model.name].concat() };

        // A pause applies to one key and URL. The provider may have capacity under another.
        let key_name = provider.api_key.as_ref().map_or("", |key| key.name.as_str());
        let paused = [&lane.endpoint, "#", key_name, "#", &provider.base_url].concat();
        if let Some(left) = self.sharing.paused(&paused) {
            let told = Err(CallError::Paused(id.clone(), left));
            return Err(Failed { failure: Failure::Limited, asked: Some(left), told });
        }
        let now = Instant::now();
        if now >= plan.deadline {
            return Err(Failed::new(Failure::Late, CallError::Timeout(id.clone())));
        }
        let key = match provider.api_key.as_ref().map(|key| self.gateway.secrets().open(key)).transpose() {
            Ok(key) => key,
            Err(error) => {
                tracing::error!(provider = %id, %error, "failed to decrypt provider API key");
                return Err(Failed::new(Failure::Account, CallError::NeedsReconfiguration(id.clone())));
            }
        };

        let estimate = self.estimate(plan, candidate).await;
        let (reserved, estimate) = self.reserve(plan, candidate, estimate).await?;

        // A bound tenant has its own breaker: its requests may be the cause of the failures.
        let tenant = plan.call.is_bound.then(|| Tenant::new([plan.call.entitled().as_str()]));
        let lane = lane.for_tenant(tenant.as_ref());

        // Check the breaker after reserving, so that every permitted probe is actually sent.
        let permitted = Permitted::ask(&self.gateway, lane).await;
        let permitted = permitted.map_err(|left| Failed::new(Failure::LeftAlone, CallError::Open(id.clone(), left)))?;
        let (started, key) = (Instant::now(), CallKey(key));
        let of_provider = started + provider.timeout;
        let own = Plan { deadline: plan.deadline.min(of_provider), ..*plan };
        let given = own.deadline.saturating_duration_since(started);
        let mut answered = self.send(&own, candidate, &key, (estimate, reserved)).await;

        match &mut answered {
            Ok(_) => plan.history.lock().answered(started.elapsed()),
            // A short client deadline is not a provider failure.
            Err(failed) if matches!(failed.told, Err(CallError::Timeout(_))) && given < provider.timeout / 2 => {
                failed.failure = Failure::Late;
            }
            Err(_) => {}
        }
        self.observe((permitted, paused), plan.call.is_bound, started.elapsed(), answered.as_ref().err());
        answered
    }

    /// Reports the outcome to the circuit breaker, and broadcasts any `Retry-After` pause.
    fn observe(
        &self,
        (permitted, paused): (Permitted, String),
        is_bound: bool,
        latency: Duration,
        failed: Option<&Failed>,
    ) {
        let failure = failed.map(|failed| failed.failure);
        if failure == Some(Failure::Late) {
            return;
        }
        let pause = failed.filter(|_| failure == Some(Failure::Limited)).and_then(|failed| failed.asked);
        let report = CallReport {
            // A provider that rejects an invalid request is healthy.
            succeeded: u32::from(!matches!(failure, Some(Failure::Passing | Failure::Limited))),
            failed: u32::from(failure == Some(Failure::Passing)),
            throttled: u32::from(failure == Some(Failure::Limited)),
            latency,
            retry_after: pause.unwrap_or_default(),
            is_bound,
            is_isolating: false,
        };
        permitted.end(report);
        if let Some(pause) = pause {
            let sharing = Arc::clone(&self.sharing);
            tokio::spawn(async move { sharing.pause(&paused, pause).await });
        }
    }

    async fn send(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        key: &CallKey,
        (estimate, mut reserved): (Estimate, Reserved),
    ) -> Result<Answer, Failed> {
        let Candidate { id, provider, model, .. } = candidate;
        let operation = plan.call.operation;

        let body = plan.body.for_provider(operation, &model.name);
        let request = provider_client::request(provider, key.as_str(), operation, &plan.call.headers, body);
        let request = request.ok_or_else(|| Failed::new(Failure::Passing, CallError::Unreachable(id.clone())))?;

        // From here on, the call is charged even if it is cancelled.
        reserved.sent(estimate, plan.body.is_streamed());
        plan.trace.attempt(id);
        let counted = self.under_way.count(id);
        let sending = self.client.request(request);
        let sent_at = Instant::now();

        // A stream must start within the idle timeout.
        let begins = if plan.body.is_streamed() { plan.deadline.min(sent_at + IDLE) } else { plan.deadline };
        let response = match timeout_at(begins, sending).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                if error.is_connect() {
                    reserved.never_left();
                }

                tracing::debug!(provider = %id, %error, "failed to reach provider");
                return Err(Failed::new(Failure::Passing, CallError::Unreachable(id.clone())));
            }
            Err(_) => return Err(Failed::new(Failure::Passing, CallError::Timeout(id.clone()))),
        };

        if operation != Operation::CountTokens {
            self.feedback.heed(candidate, response.headers(), &mut reserved, sent_at);
        }
        if !response.status().is_success() {
            reserved.refused();
            return Err(self.refused(plan, id, key, response).await);
        }
        let sent = Sent { estimate, reserved, counted };
        if has_type(&response, "text/event-stream") {
            self.answer_in_events(plan, candidate, response, (sent, key)).await
        } else {
            self.answer_whole(plan, candidate, response, (sent, key)).await
        }
    }

    async fn answer_in_events(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        response: Response,
        (sent, key): (Sent, &CallKey),
    ) -> Result<Answer, Failed> {
        let (status, headers) = (response.status().as_u16(), passed_back(&response));
        let operation = plan.call.operation;
        let mut streamed = Streamed {
            response,
            splitter: EventSplitter::default(),
            meter: EventMeter::new(operation, plan.body.choices(), !plan.body.wants_usage()),
            form: operation.form(),
            sent,
            key: key.clone(),
            deadline: plan.deadline,
            stopping: self.stopping.subscribe(),
            trace: (plan.trace.clone(), candidate.model.prices),
            on_usage: Box::new(self.learn_from(plan, candidate)),
        };

        // The call can be retried until the first data event arrives. Comments do not count.
        let mut first = BytesMut::new();
        while !streamed.meter.has_begun() {
            let events = streamed.events().await.map_err(|problem| {
                tracing::debug!(provider = %candidate.id, problem, "provider stream failed before its first event");
                Failed::new(Failure::Passing, CallError::Unreachable(candidate.id.clone()))
            })?;
            let Some(events) = events else { break };
            first.extend_from_slice(&events);
        }
        if streamed.meter.has_failed() {
            return Err(Failed::new(Failure::Passing, CallError::Failing(candidate.id.clone())));
        }

        // Clients that share the stream may have later deadlines than this one.
        streamed.deadline = plan.trace.sent().unwrap_or_else(Instant::now) + candidate.provider.timeout;
        let body = AnswerBody::Events(streamed.into_body(first.freeze()));
        Ok(Answer { status, content_type: "text/event-stream", headers, cost_micros: 0, body })
    }

    async fn answer_whole(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        response: Response,
        (mut sent, key): (Sent, &CallKey),
    ) -> Result<Answer, Failed> {
        let (status, headers) = (response.status().as_u16(), passed_back(&response));
        let (id, is_json) = (&candidate.id, has_type(&response, "json"));
        let body = match timeout_at(plan.deadline, read(response, MAX_ANSWER_BYTES)).await {
            Ok(Some(body)) if is_json => key.redact(body),
            // Do not retry: the provider processed the request and would bill it again.
            Ok(Some(_)) => return Err(Failed::new(Failure::Request, CallError::Garbled(id.clone()))),
            Ok(None) => return Err(Failed::new(Failure::Passing, CallError::Unreachable(id.clone()))),
            Err(_) => return Err(Failed::new(Failure::Passing, CallError::Timeout(id.clone()))),
        };

        let told = usage_of_answer(&body).map_err(|fault| match fault {
            Fault::NotJson => Failed::new(Failure::Request, CallError::Garbled(id.clone())),
            Fault::Error => Failed::new(Failure::Passing, CallError::Failing(id.clone())),
        })?;
        let Estimate { input, output } = sent.estimate;
        if let Some(usage) = told {
            self.learn_from(plan, candidate)(usage);
        }
        let usage = told.unwrap_or(Usage { input, cached_input: 0, output });
        sent.reserved.cost(usage);
        plan.trace.cost(usage, candidate.model.prices);
        let cost_micros = price(usage, candidate.model.prices.unwrap_or_default());
        let body = AnswerBody::Whole(body);
        Ok(Answer { status, content_type: "application/json", headers, cost_micros, body })
    }

    /// Converts a provider's error response into a failed attempt.
    async fn refused(&self, plan: &Plan<'_>, id: &str, key: &CallKey, response: Response) -> Failed {
        let status = response.status().as_u16();
        let asked = retry_after(|name| response.headers().get(name)?.to_str().ok(), self.now_ms());
        let mut headers = passed_back(&response);
        let (is_json, is_text) = (has_type(&response, "json"), has_type(&response, "text/plain"));
        let body = timeout_at(plan.deadline, read(response, MAX_ERROR_BYTES)).await.ok().flatten().unwrap_or_default();
        let asked = asked.or_else(|| retry_delay(&body));
        headers.extend(asked.map(|asked| ("retry-after", asked.as_secs_f64().ceil().to_string())));
        let failure = Failure::of_answer(status, &body).unwrap_or(Failure::Passing);
        tracing::debug!(provider = %id, status, ?failure, "provider returned an error");

        // Do not forward authentication errors: the key is not the client's, and some providers echo it.
        let told = match status {
            401 | 403 => Err(CallError::KeyRefused(id.to_owned())),
            300..=399 => Err(CallError::Redirected(id.to_owned())),
            400 | 413 | 422 if !is_json => {
                // A proxy in front of the provider may use its own error format.
                let text = if is_text { key.redact(body) } else { Bytes::new() };
                let problem =
                    format!("the provider `{id}` rejected the request ({status}) {}", String::from_utf8_lossy(&text));
                Ok(plan.call.operation.form().error(status, problem.trim_end(), None).into())
            }
            // A 429 may come from such a proxy too.
            429 if !is_json => {
                let problem = format!("the provider `{id}` rate limited the request");
                Ok(plan.call.operation.form().error(status, &problem, None).into())
            }
            _ if !is_json && failure == Failure::Passing => Err(CallError::Failing(id.to_owned())),
            _ if !is_json => Err(CallError::Garbled(id.to_owned())),
            _ => Ok(key.redact(body)),
        };
        let told = told.map(|body| {
            let body = AnswerBody::Whole(body);
            Answer { status, content_type: "application/json", headers, cost_micros: 0, body }
        });
        Failed { failure, asked, told }
    }
}

fn has_type(response: &Response, media_type: &str) -> bool {
    let told = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    told.is_some_and(|told| told.to_ascii_lowercase().contains(media_type))
}

fn passed_back(response: &Response) -> Vec<(&'static str, String)> {
    let mut passed = Vec::with_capacity(PASSED_BACK.len());
    for name in response.headers().keys() {
        if let Some(known) = PASSED_BACK.into_iter().find(|known| *known == name.as_str())
            && let Ok(value) = response.headers()[name].to_str()
        {
            passed.push((known, value.to_owned()));
        }
    }
    passed
}

/// Reads an entire body. Returns `None` if it is interrupted or exceeds `most` bytes.
async fn read(mut response: Response, most: usize) -> Option<Bytes> {
    let mut body = BytesMut::new();
    while let Some(part) = next_chunk(&mut response).await.ok()? {
        if body.len() + part.len() > most {
            return None;
        }
        body.extend_from_slice(&part);
    }
    Some(body.freeze())
}
