//! Adds and replaces LLM providers, for both the native and the legacy API.

use axum::http::StatusCode;
use tollgate_api::{Problem, ProviderDocument};
use tollgate_api_service::{ApiService, ProviderError, ProviderSecrets};
use tollgate_config::{provider_from_document, proxy_credentials};
use tollgate_llm::Provider;

use crate::respond::{ProblemResponse, bad_field, change_problem, not_found, problem};

/// The stored settings that a replaced provider keeps, because its document omits their secrets.
#[derive(Clone, Copy)]
pub(crate) struct Kept {
    pub(crate) api_key: bool,
    pub(crate) proxy: bool,
}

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
        ProviderError::ProxySecret(error) => {
            ProblemResponse(problem(StatusCode::UNPROCESSABLE_ENTITY, error.to_string()).with_field("proxy"))
        }
        ProviderError::Change(error) => change_problem(error).into(),
    }
}

/// Adds a provider; returns its id.
pub(crate) async fn add_provider(
    api_service: &ApiService,
    document: &ProviderDocument,
) -> Result<String, ProblemResponse> {
    let (id, provider) = provider_from_document(document).map_err(Problem::from)?;
    if api_service.node().catalog().providers().contains_key(&id) {
        let detail = format!("provider {id:?} already exists; update it with PATCH, or choose another `id`");
        return Err(ProblemResponse(problem(StatusCode::CONFLICT, detail).with_field("id")));
    }
    store(api_service, &id, (None, provider), document).await?;
    Ok(id)
}

/// Replaces a provider.
pub(crate) async fn replace_provider(
    api_service: &ApiService,
    id: &str,
    document: &ProviderDocument,
    kept: Kept,
) -> Result<(), ProblemResponse> {
    let catalog = api_service.node().catalog();
    let before = catalog.provider(id).ok_or_else(|| unknown_provider(id))?;
    let (new_id, mut provider) = provider_from_document(document).map_err(Problem::from)?;
    if new_id != id {
        return Err(bad_field("id", "cannot change: add another provider instead"));
    }
    provider.api_key = before.api_key.clone().filter(|_| kept.api_key);
    if kept.proxy {
        provider.proxy.clone_from(&before.proxy);
    }
    if provider.api_key.is_some() && provider.key_audience() != before.key_audience() {
        let detail = "is required when the host changes, or the proxy of an http:// provider: both can read the key";
        return Err(ProblemResponse(problem(StatusCode::UNPROCESSABLE_ENTITY, detail).with_field("api_key")));
    }
    store(api_service, id, (Some(before.clone()), provider), document).await
}

/// Commits a provider with the secrets in its document.
async fn store(
    api_service: &ApiService,
    id: &str,
    (before, after): (Option<Provider>, Provider),
    document: &ProviderDocument,
) -> Result<(), ProblemResponse> {
    let credentials = proxy_credentials(document);
    let secrets = ProviderSecrets { api_key: document.api_key.as_ref(), proxy_credentials: credentials.as_ref() };
    api_service.put_provider(id, before, after, secrets).await.map_err(|error| refused(&error))
}
