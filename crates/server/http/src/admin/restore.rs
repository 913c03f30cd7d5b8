//! `POST /v1/restore`.
//!
//! A restore is a series of ordinary changes, each committed and audited like the call that would make it. It writes no bucket and no Raft state.

use std::sync::Arc;

use crate::llm::provider_changes::refused;
use axum::extract::State;
use tollgate_api::{Backup, BackupProvider, FieldError, Problem, RestoreAnswer, TokenAnswer, TokenRequest, TokenScope};
use tollgate_config::{
    ConfiguredProvider, document_from_limit, document_from_provider, limit_from_document, provider_from_document,
    route_from_document,
};
use tollgate_gateway::Gateway;
use tollgate_limiter::Limit;
use tollgate_llm::Route;
use tollgate_node::Definitions;

use super::{backup, tokens};
use crate::body::Raw;
use crate::place::Parameters;
use crate::respond::{ProblemResponse, bad_field, change_problem};

/// Adds the definitions of a backup that the cluster lacks, and deletes nothing. Tokens are issued again, with new secrets.
///
/// The whole backup is validated before the first change. A restore that was interrupted can be repeated.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/restore", request_body = Backup,
    params(("replace" = Option<bool>, Query, description = "Also replace definitions that differ from the backup")),
    responses(
        (status = 200, description = "It is restored", body = RestoreAnswer),
        (status = 400, description = "The backup is invalid, or has a key that this node cannot read; nothing was changed"),
        (status = 409, description = "There would be too many limits, providers or tokens"),
        (status = 413, description = "The body is too large"),
        (status = 422, description = "The key of a provider cannot be stored"),
        (status = 503, description = "A change could not be committed"),
    )
))]
pub(crate) async fn post(
    State(gateway): State<Arc<Gateway>>,
    parameters: Parameters,
    Raw(body): Raw,
) -> Result<axum::Json<RestoreAnswer>, ProblemResponse> {
    let [replace] = parameters.only(["replace"])?;
    let replaces = replace.map_or(Ok(false), |text| text.parse());
    let replaces = replaces.map_err(|_| bad_field("replace", "must be true or false"))?;

    // Validate everything first, so that a damaged file changes nothing.
    let backup = Backup::parse(&body)?;
    let limits = each("limits", &backup.limits, limit_from_document)?;
    let providers = each("providers", &backup.providers, |entry| read_provider(&gateway, entry))?;
    let routes = each("routes", &backup.routes, route_from_document)?;
    each("tokens", &backup.tokens, validate_token)?;

    // Routes need their providers. Tokens come last: their secrets are lost if a later step fails.
    let present = backup::definitions(&gateway)?;
    let mut restore = Restore { gateway: &gateway, present, replaces, answer: RestoreAnswer::default() };
    restore.limits(limits).await?;
    restore.providers(providers).await?;
    restore.routes(routes).await?;
    restore.tokens(backup.tokens).await?;
    Ok(axum::Json(restore.answer))
}

/// Reads all entries of the list `field`.
fn each<D, T>(field: &str, entries: &[D], read: impl Fn(&D) -> Result<T, FieldError>) -> Result<Vec<T>, Problem> {
    let read = |(index, entry)| read(entry).map_err(|error| error.within(format!("{field}[{index}]")).into());
    entries.iter().enumerate().map(read).collect()
}

#[inline]
fn read_provider(gateway: &Gateway, entry: &BackupProvider) -> Result<ConfiguredProvider, FieldError> {
    let (id, provider) = provider_from_document(&entry.provider).map_err(|error| error.within("provider"))?;
    let open = |text: &String| {
        let sealed = serde_json::from_str(text).map_err(|_| "it is damaged".to_owned())?;
        gateway.import_key(&id, &provider, &sealed).map_err(|error| error.to_string())
    };
    let api_key = entry.sealed_key.as_ref().map(open).transpose().map_err(|reason| {
        FieldError::new("sealed_key", format!("{reason}; to restore the provider without its key, delete this field"))
    })?;
    Ok(ConfiguredProvider { id, provider, api_key: api_key.or_else(|| entry.provider.api_key.clone()) })
}

fn validate_token(token: &TokenAnswer) -> Result<(), FieldError> {
    let TokenAnswer { name, scopes, prefixes, labels, .. } = token.clone();
    TokenRequest { name, scopes, prefixes, labels, ttl_ms: None }.validate()
}

/// A restore in progress.
struct Restore<'a> {
    gateway: &'a Gateway,
    /// The cluster's definitions before it.
    present: Definitions,
    /// True if definitions that differ are replaced.
    replaces: bool,
    answer: RestoreAnswer,
}

impl Restore<'_> {
    /// True if a definition is to be written, which the answer then lists. `is_equal` is `None` if the cluster lacks it.
    fn writes(&mut self, name: String, is_equal: Option<bool>) -> bool {
        if is_equal == Some(true) {
            return false;
        }
        let writes = is_equal.is_none() || self.replaces;
        let list = if writes { &mut self.answer.restored } else { &mut self.answer.kept };
        list.push(name);
        writes
    }

    async fn limits(&mut self, limits: Vec<Limit>) -> Result<(), Problem> {
        for limit in limits {
            let present = self.present.limits.get(limit.name.as_str());
            let is_equal = present.map(|(_, present)| document_from_limit(present) == document_from_limit(&limit));
            if self.writes(format!("limit {}", limit.name), is_equal) {
                self.gateway.node().put_limit(limit).await.map_err(|error| change_problem(&error))?;
            }
        }
        self.gateway.telemetry().know(&self.gateway.node().limits());
        Ok(())
    }

    async fn providers(&mut self, providers: Vec<ConfiguredProvider>) -> Result<(), ProblemResponse> {
        for ConfiguredProvider { id, provider, api_key } in providers {
            // A configuration file may have brought the provider back without the key that a call had given it.
            let is_equal = self.present.catalog.provider(&id).map(|present| {
                let lacks_key = api_key.is_some() && present.api_key.is_none();
                !lacks_key && document_from_provider(&id, present) == document_from_provider(&id, &provider)
            });
            if self.writes(format!("provider {id}"), is_equal) {
                self.gateway.apply_provider(&id, &provider, api_key.as_ref()).await.map_err(|error| refused(&error))?;
            }
        }
        Ok(())
    }

    async fn routes(&mut self, routes: Vec<(String, Route)>) -> Result<(), Problem> {
        for (name, route) in routes {
            let is_equal = self.present.catalog.routes().get(&name).map(|present| *present == route);
            if self.writes(format!("route {name}"), is_equal) {
                self.gateway.node().put_route(name, route).await.map_err(|error| change_problem(&error))?;
            }
        }
        Ok(())
    }

    async fn tokens(&mut self, mut wanted: Vec<TokenAnswer>) -> Result<(), Problem> {
        // A token keeps its name and its time of creation, by which a second restore recognises it.
        let Definitions { tokens: present, at_ms, .. } = &self.present;
        wanted.retain(|token| {
            let exists =
                present.iter().any(|(_, known)| known.created_ms == token.created_ms && known.name == token.name);
            !exists && token.expires_ms.is_none_or(|end| end > *at_ms)
        });

        // The first admin token closes the cluster, also to a repeat of this call.
        wanted.sort_by_key(|token| token.scopes.contains(&TokenScope::Admin));
        for TokenAnswer { name, scopes, prefixes, labels, created_ms, expires_ms, .. } in wanted {
            let made = self.gateway.make_token(name, scopes.into_iter().map(tokens::scope).collect(), |token| {
                (token.prefixes, token.labels) = (prefixes.into_iter().collect(), labels);
                (token.created_ms, token.expires_ms) = (created_ms, expires_ms);
            });
            let (secret, id, token) = made.await.map_err(|error| change_problem(&error))?;
            self.answer.tokens.push(TokenAnswer { token: Some(secret), ..tokens::answer(&id, &token) });
        }
        Ok(())
    }
}
