//! Handler for `POST /v1/restore`, which restores definitions from a backup.
//!
//! A restore is a series of ordinary changes, each audited like the equivalent API request. The limits are one change,
//! and so are the tokens. It does not restore buckets or Raft state.

mod input;
mod reissue;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use tollgate_api::{BackupProvider, FieldError, Problem, RestoreAnswer, Secret};
use tollgate_api_service::{ApiService, ProviderSecrets, SecretError};
use tollgate_auth::ENDED_SESSION;
use tollgate_config::{
    ConfiguredProvider, document_from_limit, document_from_provider, provider_from_document, proxy_credentials,
    route_from_document,
};
use tollgate_limiter::{Limit, Limits};
use tollgate_llm::{MAX_PROVIDERS, MAX_ROUTES, Route, StoredKey};
use tollgate_node::{ChangeError, Definitions, MAX_LIMITS, SizeBounds};

use self::reissue::NewToken;
use super::backup;
use crate::body::Raw;
use crate::limits::definitions::Reading;
use crate::limits::size_bounds;
use crate::limits::usage_losses::UsageGuard;
use crate::llm::provider_changes::refused;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field, change_problem, problem};

/// Restores a backup.
///
/// Adds the definitions that the cluster lacks, and deletes nothing. Tokens are reissued with new secrets, unless this
/// cluster has revoked them.
///
/// The body may also be the response of `GET /v1/limits`, `/v1/providers`, `/v1/routes`, `/v1/tokens` or
/// `/v1/sizing/bounds`.
///
/// The whole backup is validated before the first change, and its limits take effect together. It is safe to retry an interrupted restore.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/restore", request_body = tollgate_api::Backup,
    params(
        ("replace" = Option<bool>, Query, description = "Also replace definitions that differ from the backup"),
        ("reissue_revoked" = Option<bool>, Query, description = "Also reissue tokens that this cluster has revoked"),
        ("Tollgate-Keep-Usage" = Option<bool>, Header, description = "As for `PUT /v1/limits/{name}`"),
    ),
    responses(
        (status = 200, description = "The backup was restored", body = RestoreAnswer),
        (status = 400, description = "The backup is invalid, or this node cannot decrypt one of its keys; nothing was changed"),
        (status = 409, description = "The restore would exceed the maximum number of limits, providers or tokens, or reset usage that must be kept"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "A provider's API key could not be stored"),
        (status = 503, description = "A change could not be committed"),
    )
))]
pub(crate) async fn post(
    State(api_service): State<Arc<ApiService>>,
    parameters: Parameters,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<axum::Json<RestoreAnswer>, ProblemResponse> {
    let [replace, reissue_revoked] = parameters.only(["replace", "reissue_revoked"])?;
    let (replaces, includes_revoked) = (flag("replace", replace)?, flag("reissue_revoked", reissue_revoked)?);

    // Validate everything first, so that a damaged file changes nothing.
    let text = tollgate_text::decode(&body).map_err(|error| problem(StatusCode::BAD_REQUEST, error.to_string()))?;
    let (mut backup, omissions) = input::parse(text.as_bytes())?;

    // A stored backup may list ended sessions as tokens.
    backup.tokens.retain(|token| !token.id.starts_with(ENDED_SESSION));
    let (reading, enforced) = (Reading::whole(api_service.node()), api_service.node().limits());
    let limits = each("limits", &backup.limits, |limit| &limit.name, |limit| reading.limit(&enforced, limit.clone()))?;
    let providers =
        each("providers", &backup.providers, |entry| &entry.provider.id, |entry| read_provider(&api_service, entry))?;
    let routes = each("routes", &backup.routes, |route| &route.name, route_from_document)?;
    let bounds = each("size_bounds", &backup.size_bounds, |entry| &entry.lane, size_bounds::read)?;
    let tokens = each("tokens", &backup.tokens, |token| &token.id, |token| NewToken::read(&api_service, token))?;

    // Routes need their providers. Tokens come last: their secrets are lost if a later step fails.
    let present = backup::definitions(&api_service)?;
    let catalog = &present.catalog;
    let new_limits = limits.iter().filter(|limit| present.limits.get(limit.name.as_str()).is_none()).count();
    let new_providers = providers.iter().filter(|entry| catalog.provider(&entry.id).is_none()).count();
    let new_routes = routes.iter().filter(|(name, _)| !catalog.routes().contains_key(name)).count();
    if present.limits.len() + new_limits > MAX_LIMITS {
        return Err(change_problem(&ChangeError::TooManyLimits).into());
    }
    if !reissue::fit(&tokens, &present) {
        return Err(change_problem(&ChangeError::TooManyTokens).into());
    }
    if catalog.providers().len() + new_providers > MAX_PROVIDERS || catalog.routes().len() + new_routes > MAX_ROUTES {
        return Err(change_problem(&ChangeError::TooManyProviders).into());
    }

    let guard = UsageGuard::of(&headers)?;
    for (index, limit) in limits.iter().enumerate().filter(|_| replaces) {
        guard.check(api_service.node(), limit, &format!("limits[{index}]"))?;
    }
    let limits = without_cycles(limits, &present.limits, replaces)?;

    let mut restore = Restore { api_service: &api_service, present, replaces, answer: RestoreAnswer::default() };
    restore.limits(limits).await?;
    restore.providers(providers).await?;
    restore.routes(routes).await?;
    restore.size_bounds(bounds).await?;
    reissue::issue(&api_service, tokens, includes_revoked, &mut restore.answer).await?;

    let (limits, catalog) = (api_service.node().limits(), api_service.node().catalog());
    restore.answer.skipped.extend(omissions.iter().filter_map(|omission| omission.report(&limits, &catalog)));
    Ok(axum::Json(restore.answer))
}

/// Orders the limits so that no step of the restore forms a cycle of replacements. Existing limits that stay come first.
fn without_cycles(limits: Vec<Limit>, present: &Limits, overwrites: bool) -> Result<Vec<Limit>, Problem> {
    let (kept, written): (Vec<_>, _) =
        limits.into_iter().partition(|limit| !overwrites && present.get(limit.name.as_str()).is_some());
    let (ordered, in_cycles) = present.without_cycles(written);
    match in_cycles.first() {
        Some(Limit { name, .. }) => {
            Err(FieldError::new("limits", format!("`replaces` of `{name}` would form a cycle with other limits"))
                .into())
        }
        None => Ok(kept.into_iter().chain(ordered).collect()),
    }
}

fn flag(name: &str, value: Option<String>) -> Result<bool, ProblemResponse> {
    value.map_or(Ok(false), |text| text.parse()).map_err(|_| bad_field(name, "must be true or false"))
}

/// Reads all entries of the list `field`, whose names must be unique.
fn each<D, T>(
    field: &str,
    entries: &[D],
    name: fn(&D) -> &str,
    read: impl Fn(&D) -> Result<T, FieldError>,
) -> Result<Vec<T>, Problem> {
    let (mut names, mut values) = (BTreeSet::new(), Vec::new());
    for (index, entry) in entries.iter().enumerate() {
        let place = format!("{field}[{index}]");
        values.push(read(entry).map_err(|error| error.within(&place))?);
        if !names.insert(name(entry)) {
            return Err(FieldError::new(place, format!("repeats `{}`", name(entry))).into());
        }
    }
    Ok(values)
}

fn read_provider(api_service: &ApiService, entry: &BackupProvider) -> Result<ConfiguredProvider, FieldError> {
    let (id, mut provider) = provider_from_document(&entry.provider).map_err(|error| error.within("provider"))?;
    for (name, text) in &entry.sealed_headers {
        let import = |sealed: &StoredKey| api_service.import_header(&id, &provider, name, sealed);
        let value = unseal(&format!("sealed_headers.{name}"), Some(text), import)?;
        provider.headers.extend(value.map(|value| (name.clone(), value.expose().to_owned())));
    }
    let api_key = unseal("sealed_key", entry.sealed_key.as_deref(), |key| api_service.import_key(&id, &provider, key))?;
    let credentials = unseal("sealed_proxy_credentials", entry.sealed_proxy_credentials.as_deref(), |sealed| {
        api_service.import_proxy_credentials(&id, &provider, sealed)
    })?;
    Ok(ConfiguredProvider {
        id,
        provider,
        api_key: api_key.or_else(|| entry.provider.api_key.clone()),
        proxy_credentials: credentials.or_else(|| proxy_credentials(&entry.provider)),
    })
}

/// Decrypts the secret in `field`, if it is present.
fn unseal(
    field: &str,
    text: Option<&str>,
    import: impl Fn(&StoredKey) -> Result<Secret, SecretError>,
) -> Result<Option<Secret>, FieldError> {
    let open = |text: &str| {
        let sealed = serde_json::from_str(text).map_err(|_| "the encrypted key is damaged".to_owned())?;
        import(&sealed).map_err(|error| error.to_string())
    };
    text.map(open).transpose().map_err(|reason| {
        FieldError::new(field, format!("{reason}; to restore the provider without this secret, delete this field"))
    })
}

/// A restore in progress.
struct Restore<'a> {
    api_service: &'a ApiService,
    /// The cluster's definitions before the restore.
    present: Definitions,
    /// True if definitions that differ are replaced.
    replaces: bool,
    answer: RestoreAnswer,
}

impl Restore<'_> {
    /// Returns whether to write a definition, and records the choice in the response. `is_equal` is `None` if the
    /// cluster lacks the definition.
    fn writes(&mut self, name: String, is_equal: Option<bool>) -> bool {
        if is_equal == Some(true) {
            return false;
        }
        let writes = is_equal.is_none() || self.replaces;
        let list = if writes { &mut self.answer.restored } else { &mut self.answer.kept };
        list.push(name);
        writes
    }

    async fn limits(&mut self, mut limits: Vec<Limit>) -> Result<(), Problem> {
        limits.retain(|limit| {
            let present = self.present.limits.get(limit.name.as_str());
            let is_equal = present.map(|(_, present)| document_from_limit(present) == document_from_limit(limit));
            self.writes(format!("limit {}", limit.name), is_equal)
        });
        self.api_service.node().limit_admin().put_all(&limits, None).await.map_err(|error| change_problem(&error))?;
        self.api_service.telemetry().know(&self.api_service.node().limits());
        Ok(())
    }

    async fn providers(&mut self, providers: Vec<ConfiguredProvider>) -> Result<(), ProblemResponse> {
        for ConfiguredProvider { id, mut provider, api_key, proxy_credentials } in providers {
            // A hidden header keeps the cluster's value for this host, or else is left out.
            let present = self.present.catalog.provider(&id);
            let present = present.filter(|present| present.key_audience() == provider.key_audience());
            let stored = present.map(|present| document_from_provider(&id, present).headers).unwrap_or_default();
            provider.headers.retain(|name, value| *value != tollgate_text::HIDDEN || stored.contains_key(name));

            // A configuration file may have recreated the provider without the key that was set through the API.
            let is_equal = self.present.catalog.provider(&id).map(|present| {
                let lacks_secret = api_key.is_some() && present.api_key.is_none()
                    || proxy_credentials.is_some() && present.proxy_credentials().is_none();
                // The documents hide secret headers.
                let mut known = provider.headers.iter().filter(|(_, value)| *value != tollgate_text::HIDDEN);
                let has_headers = known.all(|(name, value)| self.api_service.has_header(present, name, value));
                !lacks_secret
                    && has_headers
                    && document_from_provider(&id, present) == document_from_provider(&id, &provider)
            });
            if self.writes(format!("provider {id}"), is_equal) {
                let secrets =
                    ProviderSecrets { api_key: api_key.as_ref(), proxy_credentials: proxy_credentials.as_ref() };
                self.api_service.apply_provider(&id, &provider, secrets).await.map_err(|error| refused(&error))?;
            }
        }
        Ok(())
    }

    async fn routes(&mut self, routes: Vec<(String, Route)>) -> Result<(), Problem> {
        for (name, route) in routes {
            let is_equal = self.present.catalog.routes().get(&name).map(|present| *present == route);
            if self.writes(format!("route {name}"), is_equal) {
                self.api_service
                    .node()
                    .providers()
                    .put_route(name, route)
                    .await
                    .map_err(|error| change_problem(&error))?;
            }
        }
        Ok(())
    }

    async fn size_bounds(&mut self, lanes: Vec<(String, SizeBounds)>) -> Result<(), ProblemResponse> {
        for (lane, bounds) in lanes {
            let is_equal =
                self.api_service.node().guards().state().size_bounds().get(&lane).map(|present| *present == bounds);
            if self.writes(format!("size bounds of {lane}"), is_equal) {
                size_bounds::commit(self.api_service, &lane, Some(bounds)).await?;
            }
        }
        Ok(())
    }
}
