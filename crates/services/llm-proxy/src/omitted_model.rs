//! Routes calls of the Responses API that leave the model to a stored prompt or to the previous response.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use tollgate_api::Labels;
use tollgate_limiter::{Limit, Limits, Selector};
use tollgate_llm::{CallBody, Catalog, MODEL_LABEL, PROVIDER_LABEL, ROUTE_LABEL, Resolved, ResponsePin};

use crate::call::Call;
use crate::call_error::CallError;
use crate::relay::hosts;

/// The name, in labels and reports, of a model that only the provider knows.
pub(crate) const UNSPECIFIED: &str = "unspecified";

/// Returns whether a call names no model, and needs none.
pub(crate) fn is_omitted(call: &Call<'_>, body: &CallBody) -> bool {
    call.operation.uses_responses()
        && call.model.is_none()
        && !body.has_field("model")
        && (body.has_field("prompt") || body.has_field("previous_response_id") || call.operation.is_free())
}

/// Selects the previous response's model, or else leaves the choice to the provider. Without a pin, that provider is
/// the first of [`hosts`] that serves any model.
///
/// # Errors
/// Fails if the model is unknown, and the key, the provider or a limit depends on it.
pub(crate) fn resolve(
    (catalog, limits): (&Catalog, &Limits),
    (call, body): (&Call<'_>, &CallBody),
    pin: Option<&ResponsePin>,
) -> Result<Resolved, CallError> {
    // A prompt has its own model, which a `model` in the request would override.
    let previous = pin.filter(|pin| !pin.model.is_empty() && !body.has_field("prompt"));
    let model = previous.map_or(UNSPECIFIED, |pin| &pin.model);
    let at = |route: &str| catalog.resolve(&format!("{route}/{model}")).ok().filter(|found| found.route == route);
    let found = match pin {
        Some(pin) => at(&pin.route).or_else(|| at(&pin.provider)),
        None => hosts(catalog).iter().find_map(|host| at(&host.id)),
    };
    let found = found.ok_or_else(|| required("no provider is configured to serve this call without it"))?;
    if model != UNSPECIFIED {
        return Ok(found);
    }

    if !call.may_use(model) && !call.may_use(&format!("{}/{model}", found.route)) {
        return Err(required("this key may use only certain models"));
    }
    let labels = call.labels_with_user(body)?;
    match limits.mentioning(MODEL_LABEL).iter().find(|limit| depends_on_model(limit, (call, &labels), &found)) {
        Some(limit) => Err(required(&format!("the limit `{}` depends on the model", limit.name))),
        None => Ok(found),
    }
}

/// Returns whether the model decides if a limit applies to a call, or which of its buckets does.
fn depends_on_model(limit: &Limit, (call, labels): (&Call<'_>, &Labels<'_>), found: &Resolved) -> bool {
    let selects_model = |selector: &Selector| selector.label == MODEL_LABEL && !selector.takes(UNSPECIFIED);
    let may_match = |selector: &Selector| match selector.label.as_str() {
        MODEL_LABEL => true,
        "endpoint" => selector.takes(call.operation.endpoint()),
        ROUTE_LABEL => selector.takes(&found.route),
        PROVIDER_LABEL => found.candidates.iter().any(|candidate| selector.takes(&candidate.id)),
        label => selector.takes(labels.get(label).unwrap_or_default()),
    };
    !limit.shadow
        && (limit.counts_by(MODEL_LABEL) || limit.selectors.iter().any(selects_model))
        && limit.prefix.as_ref().is_none_or(|prefix| *prefix == call.prefix)
        && limit.selectors.iter().all(may_match)
}

/// Replaces the error for a missing price, because naming the model is the better way out.
pub(crate) fn explain(error: CallError) -> CallError {
    match error {
        CallError::Unpriced { limit, model, .. } if model == UNSPECIFIED => {
            required(&format!("the limit `{limit}` needs the model's price"))
        }
        error => error,
    }
}

/// Removes `model` from an encoded request.
pub(crate) fn without_model(request: &[u8]) -> Vec<u8> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(request).expect("a request is a JSON object");
    fields.remove("model");
    serde_json::to_vec(&fields).expect("raw JSON fields serialize")
}

fn required(reason: &str) -> CallError {
    CallError::Rejected { status: 400, field: Some("model".to_owned()), message: format!("set `model`: {reason}") }
}
