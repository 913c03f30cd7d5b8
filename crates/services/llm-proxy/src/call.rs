//! A client's LLM call.

use std::borrow::Cow;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tollgate_api::{Labels, MAX_LABELS, validate_labels};
use tollgate_limiter::TenantId;
use tollgate_llm::{
    ALLOWED_MODELS_LABEL, CacheControl, CallBody, Catalog, Operation, ResolveError, Resolved, USER_LABEL, allows_model,
    other_models, without_session,
};

use crate::CallError;

/// Maximum number of a call's own labels. The proxy adds three, for its provider, route and model.
const MAX_CALL_LABELS: usize = MAX_LABELS - 3;

/// The headers of a call, or of a batch's submission, that reach the provider.
pub const FORWARDED_HEADERS: [&str; 7] = [
    "anthropic-beta",
    "anthropic-user-profile-id",
    "anthropic-version",
    "anthropic-workspace-id",
    "openai-beta",
    "openai-organization",
    "openai-project",
];

/// The forwarded headers that select which of the provider's accounts is billed.
pub(crate) const ACCOUNT_HEADERS: [&str; 3] = ["anthropic-workspace-id", "openai-organization", "openai-project"];

/// Returns whether a caller may send one of the [`FORWARDED_HEADERS`]. The provider's key can reach the accounts of other
/// tenants, so a bound caller does not choose among them.
pub fn may_forward(name: &str, is_bound: bool) -> bool {
    !is_bound || !ACCOUNT_HEADERS.contains(&name)
}

/// A client's LLM call.
#[derive(Debug)]
pub struct Call<'a> {
    /// The API operation.
    pub operation: Operation,
    /// The request body.
    pub body: &'a [u8],
    /// The media type of the body.
    pub content_type: &'a str,
    /// The model, if the request's path names it instead of its body.
    pub model: Option<&'a str>,
    /// Whether a call without `max_tokens` may be capped to fit its budgets, or `None` for the node's setting.
    pub cap_output: Option<bool>,
    /// The caller's W3C trace context.
    pub traceparent: Option<&'a str>,
    /// A route name for limits to match, and the provider IDs to try in order. If `None`, the model selects the route.
    pub among: Option<(&'a str, &'a [String])>,
    /// Headers to forward to the provider.
    pub headers: Vec<(&'static str, String)>,
    /// The prefix that limits match on.
    pub prefix: String,
    /// The labels that limits match on.
    pub labels: Labels<'static>,
    /// The caller's name in call records.
    pub tenant: String,
    /// Distinguishes callers of one `tenant` that must not share responses, such as two tokens with the same name.
    pub owner: String,
    /// The owner of the responses and conversations that the call stores or uses. See [`crate::response_owner`].
    pub response_owner: String,
    /// The call's context, such as the calling function. May be empty.
    pub context: String,
    /// Tags for invalidating the cached response.
    pub tags: Vec<String>,
    /// The cache directives.
    pub cache: CacheControl,
    /// Whether the client is bound to certain prefixes or labels. Such calls do not affect the cluster's mode.
    pub is_bound: bool,
    /// The priority, from 1 (highest) to 5. With `None`, every cluster mode admits the call.
    pub priority: Option<u8>,
    /// Overall timeout, or `None` for the route's.
    pub patience: Option<Duration>,
    /// The retry behavior.
    pub attempts: Attempts,
}

impl Call<'_> {
    /// The key of everything that is cached, deduplicated or budgeted for the caller.
    pub(crate) fn entitled(&self) -> String {
        [&self.tenant, "\n", &self.owner].concat()
    }

    /// The tenant whose share of buckets and reservations the call uses.
    pub(crate) fn tenant_id(&self) -> Option<TenantId> {
        self.is_bound.then(|| TenantId::of((&self.tenant, &self.owner)))
    }

    /// Finds the providers that serve a model for this call.
    pub(crate) fn resolve(&self, catalog: &Catalog, model: &str) -> Result<Resolved, ResolveError> {
        match self.among {
            Some((name, providers)) => catalog.resolve_among(name, providers, model),
            None => catalog.resolve(model),
        }
    }

    /// Returns whether the caller's key allows a model.
    pub fn may_use(&self, model: &str) -> bool {
        self.labels.get(ALLOWED_MODELS_LABEL).is_none_or(|patterns| allows_model(patterns, model))
    }

    /// Checks the models that the body lets the provider call besides its own, such as fallbacks and advisors.
    pub(crate) fn check_other_models(&self, body: &CallBody, route: &str) -> Result<(), CallError> {
        if self.labels.get(ALLOWED_MODELS_LABEL).is_none() {
            return Ok(());
        }
        other_models(body)
            .into_iter()
            .find(|(_, model)| !self.may_use(model) && !self.may_use(&format!("{route}/{model}")))
            .map_or(Ok(()), |(field, model)| {
                let message = format!("this key may not use the model `{model:.256}`, which `{field}` names");
                Err(CallError::Rejected { status: 403, field: Some(field.to_owned()), message })
            })
    }

    /// The call's labels with the `user` of its body. A `user` from the token or a header takes precedence.
    ///
    /// # Errors
    /// Fails if the label does not fit, because the call would escape the user's limits without it.
    pub(crate) fn labels_with_user(&self, body: &CallBody) -> Result<Cow<'_, Labels<'static>>, CallError> {
        let mut labels = Cow::Borrowed(&self.labels);
        if labels.get(USER_LABEL).is_none()
            && let Some(user) = body.user().filter(|user| !user.is_empty())
        {
            labels.to_mut().set(USER_LABEL, &user_label(user));
            if labels.len() > MAX_CALL_LABELS {
                let message = format!("a call can have {MAX_CALL_LABELS} labels, including its token's and its user");
                return Err(CallError::Rejected { status: 400, field: Some("labels".to_owned()), message });
            }
        }
        Ok(labels)
    }

    /// Returns whether the call is translated regardless of its route.
    pub(crate) fn translates(&self) -> bool {
        matches!(self.attempts, Attempts::Single { translates: true, .. })
    }

    /// Returns whether the caller handles retries itself.
    pub(crate) fn is_single(&self) -> bool {
        matches!(self.attempts, Attempts::Single { .. })
    }
}

/// Returns the label for an end user's ID: the ID without any session if it is a valid label value, or else its hash.
pub fn user_label(user: String) -> String {
    let user = without_session(user);
    let is_valid = validate_labels([(USER_LABEL, &user)]).is_ok();
    if is_valid { user } else { blake3::hash(user.as_bytes()).to_string() }
}

/// The retry behavior of a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Attempts {
    /// Use the route's attempts, backoff and limit waits.
    OfRoute,
    /// Try each provider at most once, without backoff. For callers that retry on their own.
    Single {
        /// Maximum wait for a limit when no fallback provider remains.
        limit_wait: Duration,
        /// Whether to use each provider's own API format, even if the route does not translate.
        translates: bool,
    },
}

/// A spending limit that the caller accounts for, such as a batch's maximum cost.
pub trait CostLimit: Sync {
    /// Raises the call's reservation to `total_micros` before a request is sent. Returns whether it fits.
    fn reserve(&self, total_micros: u64) -> BoxFuture<'_, bool>;

    /// Returns the whole limit in millionths of a dollar, if it is known. A call without a cap gets one that fits in it.
    fn maximum(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async { None })
    }
}

/// What the attempts of a call have cost. One that has not ended counts as it would after a timeout.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CallCost {
    /// The input tokens.
    pub input_tokens: u64,
    /// The output tokens.
    pub output_tokens: u64,
    /// The cost in millionths of a dollar.
    pub cost_micros: u64,
    /// Whether a provider has not reported the usage of an attempt.
    pub is_estimated: bool,
}

/// Receives a call's cost whenever that changes.
pub type CostObserver = Box<dyn Fn(CallCost) + Send + Sync>;
