//! Commits changes to keys, in an order that never leaves a token or its batch jobs without their limits.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use axum::http::StatusCode;
use tollgate_api::{DEFAULT_PREFIX, FieldError, KeyChange, KeyRequest, KeyRevocation, KeyRotation, Problem};
use tollgate_api_service::{ApiService, TOKEN_LABEL};
use tollgate_auth::{Scope, Token};
use tollgate_job_service::{JobRequestError, JobService};
use tollgate_jobs::Batch;
use tollgate_limiter::{Limit, LimitName};
use tollgate_llm::{ALLOWED_MODELS_LABEL, TEAM_LABEL};
use tollgate_node::{ChangeError, Definitions};

use super::definition::{Key, MAX_NAME_BYTES, MAX_TEAM_BYTES, models_label, validate_name};
use super::lock::{Fence, KeyLock, LIFETIME};
use crate::respond::{change_problem, problem};

/// Default names to try. Each failure means that a concurrent request took the name.
const NAME_ATTEMPTS: usize = 8;

/// After a collision, a request skips up to this many numbers, so that the losers do not collide again.
const NAME_SPREAD: u64 = 1_000;

/// A token's secret, ID and stored form.
pub(super) type Issued = (String, String, Token);

/// Creates a key under its requested name, or under the first free default name.
pub(super) async fn create(api_service: &ApiService, request: &KeyRequest) -> Result<Issued, Problem> {
    validate_name("team", &request.team, MAX_TEAM_BYTES)?;
    validate_ttl(request.ttl_ms)?;
    if let Some(name) = &request.name {
        validate_name("name", name, MAX_NAME_BYTES)?;
        let created = locked(api_service, name, |fence| create_named(api_service, fence, name, request)).await?;
        let taken = || conflict(format!("a key or token named {name:?} exists; choose another name, or update it"));
        return created.ok_or_else(|| taken().with_field("name"));
    }

    let mut number = 0;
    for _ in 0..NAME_ATTEMPTS {
        let name = next_free_name(&current(api_service)?, &request.team, &mut number);
        number += RandomState::new().hash_one(&name) % NAME_SPREAD;
        let Some(lock) = KeyLock::take(api_service.node(), &name).await? else { continue };
        let created = Box::pin(create_named(api_service, lock.fence(), &name, request)).await;
        lock.release().await;
        if let Some(issued) = created? {
            return Ok(issued);
        }
    }
    Err(conflict("too many keys are being created for this team; retry, or choose a name".to_owned()))
}

/// Advances `number` to the next of `team`, `team-2`, `team-3`, … that has neither a token nor limits.
fn next_free_name(present: &Definitions, team: &str, number: &mut u64) -> String {
    let taken: BTreeSet<_> = present.tokens.iter().map(|(_, token)| &token.name).collect();
    loop {
        *number += 1;
        let name = if *number == 1 { team.to_owned() } else { format!("{team}-{number}") };
        if !taken.contains(&name) && (Key { name: &name, team }).own_limits(&present.limits).is_empty() {
            return name;
        }
    }
}

/// Commits the limits and then the token. Returns `None` if the name is taken.
async fn create_named(
    api_service: &ApiService,
    fence: Fence,
    name: &str,
    request: &KeyRequest,
) -> Result<Option<Issued>, Problem> {
    let KeyRequest { team, budgets, team_budgets, user_budgets, tpm, rpm, models, jobs, ttl_ms, .. } = request.clone();
    let (key, present) = (Key { name, team: &team }, current(api_service)?);
    let models = models.as_deref().map(models_label).transpose()?;
    let change = KeyChange { budgets, team_budgets, user_budgets, tpm, rpm, remove: Vec::new() };
    let limits = key.limits_to_put(&change, &present.limits, api_service.node())?;
    if present.tokens.iter().any(|(_, token)| token.name == name) {
        return Ok(None);
    }
    if !key.own_limits(&present.limits).is_empty() {
        return Err(conflict(format!("an earlier key of this name left limits; run `tollgate keys revoke {name}`")));
    }
    let amount = |limit: &Limit| (!limit.is_ban).then(|| limit.full_capacity());
    for shared in key.team_limits(&present.limits) {
        if limits.iter().any(|limit| limit.name == shared.name && amount(limit) != amount(&shared)) {
            let detail = format!("`{}` has another amount; omit it, and change it with `keys update`", shared.name);
            return Err(conflict(detail).with_field("team_budgets"));
        }
    }

    if let Err(error) = put_limits(api_service, &fence, limits).await {
        return Err(undo_creation(api_service, &fence, key, &error).await);
    }
    let scopes = [Scope::Llm].into_iter().chain(jobs.then_some(Scope::Jobs)).collect();
    let issued = api_service.make_token(name.to_owned(), scopes, |token| {
        (token.prefixes, token.labels) = (vec![DEFAULT_PREFIX.to_owned()], key.labels(models.as_deref()));
        token.expires_ms = ttl_ms.map(|ttl_ms| token.created_ms.saturating_add_unsigned(ttl_ms));
    });
    match issued.await {
        Ok(issued) => confirm(api_service, &fence, issued).await.map(Some),
        // The token may still commit, so its limits must stay.
        Err(error @ ChangeError::Unavailable(_)) => Err(change_problem(&error)),
        Err(error) => Err(undo_creation(api_service, &fence, key, &error).await),
    }
}

/// Deletes the limits of a key that got no token. Team budgets stay, because another key may rely on them.
async fn undo_creation(api_service: &ApiService, fence: &Fence, key: Key<'_>, cause: &ChangeError) -> Problem {
    let names = key.own_limits(&api_service.node().limits()).iter().map(|limit| limit.name.clone()).collect();
    if let Err(error) = delete_limits(fence, names).await {
        tracing::warn!(key = key.name, %error, "failed to delete the limits of an incomplete key");
    }
    change_problem(cause)
}

/// Revokes a new token if the lock was taken over before its commit, because the key's limits may be gone.
async fn confirm(api_service: &ApiService, fence: &Fence, issued: Issued) -> Result<Issued, Problem> {
    if fence.is_held() {
        return Ok(issued);
    }
    revoke_token(api_service, issued.1).await?;
    Err(conflict("another request has changed the key meanwhile; retry".to_owned()))
}

/// Sets and removes limits.
pub(super) async fn update(
    api_service: &ApiService,
    fence: Fence,
    name: &str,
    change: &KeyChange,
) -> Result<(), Problem> {
    let present = current(api_service)?;
    let (_, _, key) = find(&present, name)?;
    let limits = key.limits_to_put(change, &present.limits, api_service.node())?;
    let removed = change.remove.iter().map(|text| key.limit_to_remove(text, &present.limits));
    let removed = removed.collect::<Result<Vec<_>, _>>()?;
    if let Some(limit) = limits.iter().find(|limit| removed.contains(&limit.name)) {
        return Err(FieldError::new("remove", format!("cannot both set and remove `{}`", limit.name)).into());
    }
    if limits.is_empty() && removed.is_empty() {
        return Err(problem(StatusCode::BAD_REQUEST, "nothing to change: set or remove a budget, `tpm` or `rpm`"));
    }

    put_limits(api_service, &fence, limits).await.map_err(|error| change_problem(&error))?;
    delete_limits(&fence, removed).await.map_err(|error| change_problem(&error))
}

/// Issues a new token, and then revokes the earlier ones.
pub(super) async fn rotate(
    api_service: &ApiService,
    fence: Fence,
    name: &str,
    rotation: &KeyRotation,
) -> Result<Issued, Problem> {
    validate_ttl(rotation.ttl_ms)?;
    let models = rotation.models.as_deref().map(models_label).transpose()?;
    let present = current(api_service)?;
    let (_, old, _) = find(&present, name)?;
    let expires_ms = rotation.ttl_ms.map(|ttl_ms| present.at_ms.saturating_add_unsigned(ttl_ms)).or(old.expires_ms);
    if expires_ms.is_some_and(|end_ms| end_ms <= present.at_ms) {
        return Err(FieldError::new("ttl_ms", "is required, because the key has expired").into());
    }

    let issued = api_service.make_token(name.to_owned(), old.scopes, |token| {
        (token.prefixes, token.labels, token.expires_ms) = (old.prefixes.clone(), old.labels.clone(), expires_ms);
        token.labels.extend(models.map(|models| (ALLOWED_MODELS_LABEL.to_owned(), models)));
    });
    let issued = issued.await.map_err(|error| change_problem(&error))?;
    let issued = confirm(api_service, &fence, issued).await?;
    revoke_tokens(api_service, &present, name).await?;
    Ok(issued)
}

/// Revokes a key, cancels its batches, and deletes its limits unless batch jobs may need them.
pub(super) async fn revoke(api_service: &ApiService, jobs: &JobService, name: &str) -> Result<KeyRevocation, Problem> {
    let present = current(api_service)?;
    // The limits can outlast the token, and their names do not depend on the team.
    let key = Key { name, team: "" };
    let had_jobs = match find(&present, name) {
        Ok((_, token, _)) => Some(token.scopes.allow(Scope::Jobs)),
        Err(unknown) if key.own_limits(&present.limits).is_empty() => return Err(unknown),
        Err(_) => None,
    };

    // A held lock must not keep a leaked secret valid.
    revoke_tokens(api_service, &present, key.name).await?;
    let cancelled_batches = if had_jobs == Some(false) { Vec::new() } else { cancel_batches(jobs, name).await? };
    let has_jobs = had_jobs == Some(true) || !cancelled_batches.is_empty();
    let finish = |fence: Fence| async move {
        // A concurrent rotation may have issued another token.
        let present = current(api_service)?;
        revoke_tokens(api_service, &present, key.name).await?;
        let names: Vec<_> = key.own_limits(&present.limits).iter().map(|limit| limit.name.clone()).collect();
        if has_jobs {
            return Ok(KeyRevocation {
                cancelled_batches,
                kept_limits: names.iter().map(LimitName::to_string).collect(),
            });
        }
        delete_limits(&fence, names).await.map_err(|error| change_problem(&error))?;
        Ok(KeyRevocation::default())
    };
    locked(api_service, key.name, finish).await
}

/// Cancels the batches of a key that have not ended, and returns their IDs.
pub(crate) async fn cancel_batches(jobs: &JobService, key: &str) -> Result<Vec<String>, Problem> {
    let failed = |error: JobRequestError| {
        let detail =
            format!("the secret is revoked, but its batches may still run; run `tollgate keys revoke {key}`: {error}");
        problem(StatusCode::SERVICE_UNAVAILABLE, detail)
    };
    let has_team = |batch: &Batch| batch.submitted.labels.contains_key(TEAM_LABEL);
    let mut cancelled = Vec::new();
    for (batch, progress) in jobs.stored_batches(None, usize::MAX, has_team).await.map_err(failed)? {
        let is_own = batch.submitted.labels.get(TOKEN_LABEL).is_some_and(|name| name == key);
        if is_own && tollgate_job_service::outcome(&progress).is_none() {
            cancelled.push(jobs.cancel(&batch.submitted.id.to_string()).await.map_err(failed)?.id);
        }
    }
    Ok(cancelled)
}

/// Runs `change` while holding the lock of the key `name`.
pub(super) async fn locked<T, F: Future<Output = Result<T, Problem>>>(
    api_service: &ApiService,
    name: &str,
    change: impl FnOnce(Fence) -> F,
) -> Result<T, Problem> {
    let lock = KeyLock::take(api_service.node(), name).await?.ok_or_else(|| {
        let seconds = LIFETIME.as_secs();
        conflict(format!("another request is changing the key {name:?}, for at most {seconds} s; retry"))
    })?;
    let result = Box::pin(change(lock.fence())).await;
    lock.release().await;
    result
}

/// The definitions, including every acknowledged change.
pub(super) fn current(api_service: &ApiService) -> Result<Definitions, Problem> {
    api_service.node().definitions().map_err(|error| problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

/// Every key, with its token's ID and its token.
pub(super) fn all(present: &Definitions) -> impl Iterator<Item = (&str, &Token, Key<'_>)> {
    present.tokens.iter().filter_map(|(id, token)| Some((id, token, Key::of(token)?)))
}

/// Finds a key by its name.
pub(super) fn find<'a>(present: &'a Definitions, name: &str) -> Result<(&'a str, &'a Token, Key<'a>), Problem> {
    let found = all(present).find(|(_, _, key)| key.name == name);
    // The text is not repeated, because it may be a secret that was passed by mistake.
    found.ok_or_else(|| problem(StatusCode::NOT_FOUND, "no key has this name; see `tollgate keys list`"))
}

/// Revokes all tokens of a key. An interrupted rotation leaves two.
async fn revoke_tokens(api_service: &ApiService, present: &Definitions, name: &str) -> Result<(), Problem> {
    let ids: Vec<_> = all(present).filter(|(_, _, key)| key.name == name).map(|(id, ..)| id.to_owned()).collect();
    for id in ids {
        revoke_token(api_service, id).await?;
    }
    Ok(())
}

async fn revoke_token(api_service: &ApiService, id: String) -> Result<(), Problem> {
    match api_service.node().token_admin().revoke(id).await {
        Ok(()) | Err(ChangeError::UnknownToken) => Ok(()),
        Err(error) => Err(change_problem(&error)),
    }
}

async fn put_limits(api_service: &ApiService, fence: &Fence, limits: Vec<Limit>) -> Result<(), ChangeError> {
    fence.put(&limits).await?;
    limits.iter().for_each(|limit| api_service.telemetry().know_one(limit));
    Ok(())
}

async fn delete_limits(fence: &Fence, names: Vec<LimitName>) -> Result<(), ChangeError> {
    for name in names {
        fence.delete(name).await?;
    }
    Ok(())
}

fn validate_ttl(ttl_ms: Option<u64>) -> Result<(), FieldError> {
    if ttl_ms == Some(0) { Err(FieldError::new("ttl_ms", "must be at least 1")) } else { Ok(()) }
}

fn conflict(detail: String) -> Problem {
    problem(StatusCode::CONFLICT, detail)
}
