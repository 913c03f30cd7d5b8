//! Adds and replaces LLM providers, for both the native and the legacy API.

use axum::http::StatusCode;
use tollgate_api::{Problem, ProviderDocument};
use tollgate_config::provider_from_document;
use tollgate_gateway::{Gateway, ProviderError};

use crate::respond::{ProblemResponse, bad_field, change_problem, not_found, problem};

/// Builds the 404 for an unknown provider.
pub(crate) fn unknown_provider(id: &str) -> ProblemResponse {
    not_found(format!("provider {id:?} not found"))
}

/// Converts a failed provider change to a problem response.
pub(crate) fn refused(error: &ProviderError) -> ProblemResponse {
    match error {
        ProviderError::Invalid(error) => ProblemResponse(error.clone().into()),
        ProviderError::Secret(error) => {
            ProblemResponse(problem(StatusCode::UNPROCESSABLE_ENTITY, error.to_string()).with_field("api_key"))
        }
        ProviderError::Change(error) => change_problem(error).into(),
    }
}

/// Adds a provider; returns its id.
pub(crate) async fn add_provider(gateway: &Gateway, document: &ProviderDocument) -> Result<String, ProblemResponse> {
    let (id, provider) = provider_from_document(document).map_err(Problem::from)?;
    if gateway.node().catalog().providers().contains_key(&id) {
        let detail = format!("provider {id:?} already exists; update it with PATCH, or choose another `id`");
        return Err(ProblemResponse(problem(StatusCode::CONFLICT, detail).with_field("id")));
    }
    gateway.put_provider(&id, None, provider, document.api_key.as_ref()).await.map_err(|error| refused(&error))?;
    Ok(id)
}

/// Replaces a provider, which may keep its key.
pub(crate) async fn replace_provider(
    gateway: &Gateway,
    id: &str,
    document: &ProviderDocument,
    keeps_key: bool,
) -> Result<(), ProblemResponse> {
    let catalog = gateway.node().catalog();
    let before = catalog.provider(id).ok_or_else(|| unknown_provider(id))?;
    let (new_id, mut provider) = provider_from_document(document).map_err(Problem::from)?;
    if new_id != id {
        return Err(bad_field("id", "cannot change: add another provider instead"));
    }
    provider.api_key = before.api_key.clone().filter(|_| keeps_key);
    if provider.api_key.is_some() && provider.origin() != before.origin() {
        let detail = "is required when the host changes: the stored key belongs to the previous host";
        return Err(ProblemResponse(problem(StatusCode::UNPROCESSABLE_ENTITY, detail).with_field("api_key")));
    }
    let key = document.api_key.as_ref();
    gateway.put_provider(id, Some(before.clone()), provider, key).await.map_err(|error| refused(&error))
}
