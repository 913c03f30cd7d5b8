//! `/v1/providers`, `/v1/routes` and `/v1/secrets`.

use std::sync::Arc;

use crate::llm::provider_changes::{add_provider, refused, replace_provider, unknown_provider};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Map, Value};
use tollgate_api::{
    Problem, ProviderAnswer, ProviderDocument, ProviderList, ProviderStatus, RotationAnswer, RouteDocument, RouteList,
    parse_json,
};
use tollgate_config::{document_from_provider, document_from_route, route_from_document};
use tollgate_gateway::Gateway;
use tollgate_llm::{CacheScope, Provider};

use crate::body::Json;
use crate::place::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, change_problem, not_found};

fn answer(gateway: &Gateway, id: &str, provider: &Provider) -> ProviderAnswer {
    let document = document_from_provider(id, provider);
    let is_ready = gateway.is_provider_ready(provider);
    ProviderAnswer {
        id: document.id,
        kind: document.kind,
        base_url: provider.base_url.clone(),
        api_key: provider.api_key.as_ref().map(|key| key.hint.clone()),
        status: if is_ready { ProviderStatus::Ready } else { ProviderStatus::NeedsReconfiguration },
        models: document.models,
        limits: document.limits,
        timeout_ms: document.timeout_ms.unwrap_or_default(),
        headers: document.headers,
        private: document.private,
        config: document.config,
    }
}

/// The provider as the cluster has it now.
fn shown(gateway: &Gateway, id: &str) -> Result<axum::Json<ProviderAnswer>, ProblemResponse> {
    let catalog = gateway.node().catalog();
    let provider = catalog.provider(id).ok_or_else(|| unknown_provider(id))?;
    Ok(axum::Json(answer(gateway, id, provider)))
}

/// All providers of AI models.
#[cfg_attr(test, utoipa::path(get, path = "/v1/providers", responses((status = 200, description = "All providers", body = ProviderList))))]
pub(crate) async fn list(State(gateway): State<Arc<Gateway>>) -> axum::Json<ProviderList> {
    let catalog = gateway.node().catalog();
    let providers = catalog.providers().iter().map(|(id, provider)| answer(&gateway, id, provider));
    axum::Json(ProviderList { providers: providers.collect() })
}

/// One provider.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/providers/{id}", params(("id" = String, Path, description = "The provider's id")),
    responses(
        (status = 200, description = "The provider", body = ProviderAnswer),
        (status = 404, description = "There is no such provider"),
    )
))]
pub(crate) async fn get(
    State(gateway): State<Arc<Gateway>>,
    Name(id): Name,
) -> Result<axum::Json<ProviderAnswer>, ProblemResponse> {
    shown(&gateway, &id)
}

/// Adds a provider. Its limits hold for the whole cluster from the answer on; its key is stored encrypted and never shown again.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/providers", request_body = ProviderDocument,
    responses(
        (status = 201, description = "It is added", body = ProviderAnswer),
        (status = 400, description = "The provider is invalid"),
        (status = 409, description = "There is one of this id, or there are too many"),
        (status = 413, description = "The body is too large"),
        (status = 422, description = "There is no master key to encrypt its key with"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn add(
    State(gateway): State<Arc<Gateway>>,
    Json(document): Json<ProviderDocument>,
) -> Result<Response, ProblemResponse> {
    let id = add_provider(&gateway, &document).await?;
    Ok((StatusCode::CREATED, shown(&gateway, &id)?).into_response())
}

/// Changes the given fields of a provider, and removes those that are `null` (JSON Merge Patch, RFC 7396).
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/providers/{id}", params(("id" = String, Path, description = "The provider's id")),
    request_body(content = Object, description = "Fields of a provider", example = json!({"limits": {"tpm": 90000}})),
    responses(
        (status = 200, description = "It is changed", body = ProviderAnswer),
        (status = 400, description = "The provider would be invalid"),
        (status = 404, description = "There is no such provider"),
        (status = 413, description = "The body is too large"),
        (status = 409, description = "Another change came first"),
        (status = 422, description = "There is no master key to encrypt its key with, or its key is for another host"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn change(
    State(gateway): State<Arc<Gateway>>,
    Name(id): Name,
    Json(patch): Json<Map<String, Value>>,
) -> Result<axum::Json<ProviderAnswer>, ProblemResponse> {
    change_provider(&gateway, &id, patch).await?;
    shown(&gateway, &id)
}

/// Applies a merge patch to a provider.
async fn change_provider(gateway: &Gateway, id: &str, patch: Map<String, Value>) -> Result<(), ProblemResponse> {
    let catalog = gateway.node().catalog();
    let before = catalog.provider(id).ok_or_else(|| unknown_provider(id))?;
    let keeps_key = !patch.contains_key("api_key");
    let mut document = serde_json::to_value(document_from_provider(id, before)).expect("a document is JSON");
    merge(&mut document, Value::Object(patch));
    let document: ProviderDocument = parse_json(document.to_string().as_bytes()).map_err(Problem::from)?;
    replace_provider(gateway, id, &document, keeps_key).await
}

/// Applies a merge patch, as RFC 7396 defines it.
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let Value::Object(fields) = target else { return };
    for (name, value) in patch {
        if value.is_null() {
            fields.remove(&name);
        } else {
            merge(fields.entry(name).or_insert(Value::Null), value);
        }
    }
}

/// Removes a provider, with its limits and its places in routes. Calls that are under way end as they would.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/providers/{id}", params(("id" = String, Path, description = "The provider's id")),
    responses(
        (status = 204, description = "It is removed"),
        (status = 404, description = "There is no such provider"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn delete(State(gateway): State<Arc<Gateway>>, Name(id): Name) -> Result<StatusCode, ProblemResponse> {
    gateway.node().delete_provider(id).await.map_err(|error| change_problem(&error))?;
    Ok(StatusCode::NO_CONTENT)
}

/// All routes to providers.
#[cfg_attr(test, utoipa::path(get, path = "/v1/routes", responses((status = 200, description = "All routes", body = RouteList))))]
pub(crate) async fn list_routes(State(gateway): State<Arc<Gateway>>) -> axum::Json<RouteList> {
    let catalog = gateway.node().catalog();
    let routes = catalog.routes().iter().map(|(name, route)| document_from_route(name, route));
    axum::Json(RouteList { routes: routes.collect() })
}

/// One route.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/routes/{name}", params(("name" = String, Path, description = "The route's name")),
    responses(
        (status = 200, description = "The route", body = RouteDocument),
        (status = 404, description = "There is no such route"),
    )
))]
pub(crate) async fn get_route(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
) -> Result<axum::Json<RouteDocument>, ProblemResponse> {
    let catalog = gateway.node().catalog();
    let route = catalog.routes().get(&name).ok_or_else(|| not_found(format!("there is no route {name:?}")))?;
    Ok(axum::Json(document_from_route(&name, route)))
}

/// Creates or replaces a route.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/routes/{name}", params(("name" = String, Path, description = "The route's name")),
    request_body = RouteDocument,
    responses(
        (status = 200, description = "It is replaced", body = RouteDocument),
        (status = 201, description = "It is created", body = RouteDocument),
        (status = 400, description = "The route is invalid, or names a provider that there is not"),
        (status = 409, description = "There are too many routes"),
        (status = 413, description = "The body is too large"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn put_route(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
    Json(mut document): Json<RouteDocument>,
) -> Result<Response, ProblemResponse> {
    if document.name.is_empty() {
        document.name.clone_from(&name);
    }
    if document.name != name {
        return Err(bad_field("name", format!("the route is called {:?} and the path says {name:?}", document.name)));
    }
    let catalog = gateway.node().catalog();
    let unknown = document.providers.iter().position(|provider| !catalog.providers().contains_key(&provider.id));
    if let Some(index) = unknown {
        let detail = format!("there is no provider {:?}", document.providers[index].id);
        return Err(bad_field(&format!("providers[{index}].id"), detail));
    }
    let (name, route) = route_from_document(&document).map_err(Problem::from)?;
    let serves = |larger: &String| {
        let providers = route.providers.iter().filter_map(|provider| catalog.provider(&provider.id));
        providers.into_iter().any(|provider| provider.model(larger).is_some())
    };
    if route.larger_model.as_ref().is_some_and(|larger| !serves(larger)) {
        return Err(bad_field("larger_model", "is a model of none of its providers"));
    }
    let shown = document_from_route(&name, &route);
    let is_new = gateway.node().put_route(name, route).await.map_err(|error| change_problem(&error))?;
    Ok((if is_new { StatusCode::CREATED } else { StatusCode::OK }, axum::Json(shown)).into_response())
}

/// Removes a route.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/routes/{name}", params(("name" = String, Path, description = "The route's name")),
    responses(
        (status = 204, description = "It is removed"),
        (status = 404, description = "There is no such route"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn delete_route(
    State(gateway): State<Arc<Gateway>>,
    Name(name): Name,
) -> Result<StatusCode, ProblemResponse> {
    gateway.node().delete_route(name).await.map_err(|error| change_problem(&error))?;
    Ok(StatusCode::NO_CONTENT)
}

/// Encrypts all keys of providers by the first master key of this node. When it is done, the second is of no more use.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/secrets/rotate",
    responses(
        (status = 200, description = "All keys are encrypted by the first master key", body = RotationAnswer),
        (status = 422, description = "A key cannot be read with the master keys of this node"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn rotate_secrets(
    State(gateway): State<Arc<Gateway>>,
) -> Result<axum::Json<RotationAnswer>, ProblemResponse> {
    let rotated = gateway.rotate_secrets().await.map_err(|error| refused(&error))?;
    Ok(axum::Json(RotationAnswer { rotated }))
}

/// Has no call get an answer of a provider that was kept before: none at all, or none of a context or with a tag.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/llm/cache",
    params(
        ("context" = Option<String>, Query, description = "Only answers to calls of this context"),
        ("tag" = Option<String>, Query, description = "Only answers to calls with this tag"),
    ),
    responses(
        (status = 204, description = "No node gives them any more"),
        (status = 400, description = "The query is invalid"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(crate) async fn invalidate_answers(
    State(gateway): State<Arc<Gateway>>,
    parameters: Parameters,
) -> Result<StatusCode, ProblemResponse> {
    let scope = match parameters.only(["context", "tag"])? {
        [None, None] => CacheScope::All,
        [Some(context), None] => CacheScope::Context(context),
        [None, Some(tag)] => CacheScope::Tag(tag),
        [Some(_), Some(_)] => return Err(bad_field("tag", "is given beside `context`: ask for one after the other")),
    };
    gateway.node().invalidate_answers(scope).await.map_err(|error| change_problem(&error))?;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_patch_sets_fields_and_removes_those_that_are_null() {
        for (target, patch, expected) in [
            (
                json!({"a": 1, "b": {"c": 2, "d": 3}}),
                json!({"b": {"c": null, "e": 4}}),
                json!({"a": 1, "b": {"d": 3, "e": 4}}),
            ),
            (json!({"a": 1}), json!({"a": null, "b": {"c": null}}), json!({"b": {}})),
            (json!({"a": [1, 2]}), json!({"a": [3]}), json!({"a": [3]})),
        ] {
            let mut merged = target;
            merge(&mut merged, patch.clone());
            assert_eq!(merged, expected, "{patch}");
        }
    }
}
