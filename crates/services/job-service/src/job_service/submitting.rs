//! Validates a batch's settings and starts its upload.

use std::sync::Arc;

use tollgate_api::{BatchRequest, BatchWebhook, FieldError};
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{BatchId, BatchOptions, NewBatch, Webhook, tenant_prefix};
use tollgate_llm_proxy::may_forward;
use tollgate_node::encode;
use tollgate_notify::WebhookSecret;

use super::{JobService, queue_name};
use crate::admission::Admission;
use crate::conversation::operation_of;
use crate::defaults::{Defaults, check_parameters};
use crate::documents;
use crate::error::JobRequestError;
use crate::quote::with_destination;
use crate::upload::{Upload, UploadKey, UploadRules};

/// Maximum length of a forwarded header, which is stored with the batch.
const MAX_HEADER_BYTES: usize = 4_096;

/// The header that the proxy sends anyway, so a batch does not store it.
const IMPLIED_HEADER: (&str, &str) = ("anthropic-version", "2023-06-01");

/// The parameters of a batch submission.
#[derive(Clone, Debug, Default)]
pub struct Submitted {
    /// The queue name.
    pub queue: String,
    /// The request, without its messages.
    pub request: BatchRequest,
    /// The client-supplied idempotency key.
    pub key: Option<String>,
    /// Whether invalid lines are skipped.
    pub skips_invalid: bool,
    /// If set, every message must use this API path and have a unique `custom_id`.
    pub endpoint: Option<String>,
    /// State of a foreign protocol, such as OpenAI's, stored with the batch as JSON; empty for the native API.
    pub protocol: String,
    /// The names of the input's columns, if it is a table.
    pub columns: Vec<String>,
    /// The values of the [forwarded headers](crate::FORWARDED_HEADERS).
    pub headers: Vec<(String, String)>,
    /// How long to retain the results. With `None`, the queue's setting applies.
    pub keep_results_ms: Option<i64>,
    /// Whether the upload stores nothing and ends with [`Upload::estimate`].
    pub is_dry_run: bool,
}

impl JobService {
    /// Validates a webhook and encrypts its secret.
    fn webhook(&self, webhook: &BatchWebhook) -> Result<Webhook, JobRequestError> {
        self.notifier.check(&webhook.url).map_err(|problem| FieldError::new("webhook.url", problem))?;
        let sealed = webhook.secret.as_ref().map(|secret| {
            if WebhookSecret::parse_all(secret.expose()).is_none() {
                let expected = "must be whsec_ followed by 24 to 64 bytes in base64, or two space-separated secrets";
                return Err(FieldError::new("webhook.secret", expected).into());
            }
            let stored = self.api_service.secrets().store_of("webhook", secret.expose());
            stored.map(|stored| encode(&stored)).map_err(JobRequestError::NoMasterKey)
        });
        let events = webhook.events.iter().copied().map(documents::event).collect();
        Ok(Webhook { url: webhook.url.clone(), secrets: sealed.transpose()?.unwrap_or_default(), events })
    }

    /// Starts a batch upload.
    ///
    /// # Errors
    /// Fails if the caller needs a key, the queue does not exist or a field is invalid.
    pub async fn submit(&self, submitted: Submitted) -> Result<Upload, JobRequestError> {
        let Submitted {
            queue,
            request,
            key,
            skips_invalid,
            endpoint,
            protocol,
            columns,
            mut headers,
            keep_results_ms,
            is_dry_run,
        } = submitted;
        if !is_dry_run {
            self.api_service.check_spending(&self.permissions)?;
        }
        request.validate()?;
        operation_of(endpoint.as_deref()).map_err(|error| FieldError::new("endpoint", error.problem))?;
        let name = queue_name(&queue)?;
        let (queue, _) = self.find_queue(&name).await?;
        let not_before_ms = documents::unix_ms(request.not_before.as_deref())?;
        let milliseconds = |seconds: u64| (seconds * 1_000).cast_signed();
        if request
            .expires_in
            .is_some_and(|expires_in| self.node().wall_ms() + milliseconds(expires_in) <= not_before_ms)
        {
            return Err(FieldError::new("expires_in", "must end after `not_before`, or no message would run").into());
        }

        headers.retain(|(name, _)| may_forward(name, self.permissions.is_bound()));
        let defaults = defaults(&request, headers)?;
        let inherited_bytes = defaults.encode(&columns)?.len();
        let defaults = with_destination(self.node(), defaults, &queue.settings).encode(&columns)?;
        let batch = NewBatch {
            id: self.node().jobs().new_batch_id(&name)?,
            queue: name,
            tenant: self.api_service.job_tenant(&self.permissions),
            labels: self.permissions.labels(),
            priority: request.priority.unwrap_or(queue.settings.priority),
            delay_ms: 0,
            expires_in_ms: request.expires_in.map(milliseconds),
            webhook: request.webhook.as_ref().map(|webhook| self.webhook(webhook)).transpose()?,
            metadata: serde_json::Value::Object(request.metadata).to_string(),
            protocol,
            options: BatchOptions { defaults, columns, max_cost_micros: request.max_cost_micros, keep_results_ms },
        };
        let key = match key.filter(|_| !is_dry_run) {
            Some(key) => Some(self.upload_key(&batch, &key).await?),
            None => None,
        };
        Ok(Upload::new(
            Arc::clone(self.node()),
            batch,
            key,
            UploadRules {
                admission: Admission::new(&self.proxy, queue.settings, is_dry_run),
                has_system_prompt: request.system_prompt.is_some_and(|text| !text.is_empty()),
                inherited_bytes,
                skips_invalid,
                endpoint,
                priority: request.priority,
                not_before_ms,
            },
        ))
    }

    /// Submits an empty batch, which ends immediately. Compatibility APIs use it to represent a failed batch.
    ///
    /// # Errors
    /// See [`JobService::submit`].
    pub async fn submit_empty(&self, submitted: Submitted) -> Result<BatchId, JobRequestError> {
        self.submit(submitted).await?.finish_empty().await
    }

    async fn upload_key(&self, batch: &NewBatch, key: &str) -> Result<UploadKey, JobRequestError> {
        let key = serde_json::json!([tenant_prefix(&batch.tenant), batch.labels, key]).to_string();
        let query = Query::Submission(batch.queue.clone(), key.clone());
        let Found::Submission(known) = self.node().jobs().query(batch.id.group(), query).await? else {
            return Ok(UploadKey { key, known: None });
        };
        Ok(UploadKey { key, known })
    }
}

fn defaults(request: &BatchRequest, headers: Vec<(String, String)>) -> Result<Defaults, FieldError> {
    request.parameters.as_ref().map_or(Ok(()), check_parameters)?;
    if let Some((name, _)) = headers.iter().find(|(_, value)| value.len() > MAX_HEADER_BYTES || !value.is_ascii()) {
        return Err(FieldError::new(name.clone(), format!("must be at most {MAX_HEADER_BYTES} ASCII characters")));
    }
    Ok(Defaults {
        model: request.model.clone(),
        system_prompt: request.system_prompt.clone(),
        parameters: request.parameters.clone().unwrap_or_default(),
        headers: headers
            .into_iter()
            .filter(|(name, value)| (name.as_str(), value.as_str()) != IMPLIED_HEADER)
            .collect(),
        ..Defaults::default()
    })
}
