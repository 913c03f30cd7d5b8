//! Reissues the tokens of a backup.
//!
//! A token keeps its ID. The metadata group rejects an ID that is in use, so only one of several concurrent restores
//! issues the token, and a later revocation names the ID that is in the backup.

use std::collections::BTreeSet;

use tollgate_api::{FieldError, Problem, RestoreAnswer, TokenAnswer, TokenRequest, TokenScope};
use tollgate_api_service::ApiService;
use tollgate_auth::{Credential, MAX_TOKENS, Scope, Token};
use tollgate_node::{ChangeError, Definitions, Node};

use crate::admin::backup::CLOSED_ID;
use crate::admin::{backup, tokens};
use crate::respond::change_problem;

const NO_ADMIN: &str = "admin access: the cluster requires tokens, and has no valid admin token; to create one, run `tollgate tokens create --name admin --scope admin --url unix:<data directory>/admin.sock` on a node's machine";

/// A token of a backup, with a new secret.
#[derive(Clone)]
pub(super) struct NewToken {
    id: String,
    credential: String,
    token: Token,
}

impl NewToken {
    pub(super) fn read(api_service: &ApiService, entry: &TokenAnswer) -> Result<Self, FieldError> {
        let TokenAnswer { id, name, scopes, prefixes, labels, created_ms, expires_ms, .. } = entry.clone();
        let request = TokenRequest { name, scopes, prefixes, labels, ttl_ms: None };
        request.validate()?;
        let credential =
            api_service.new_credential(&id).ok_or_else(|| FieldError::new("id", "must be 12 letters or digits"))?;

        let parsed = Credential::parse(&credential).expect("a generated credential is well-formed");
        let scopes = request.scopes.into_iter().map(tokens::scope).collect();
        let mut token = Token::new(request.name, scopes, created_ms, &parsed, api_service.node().token_key());
        (token.prefixes, token.labels, token.expires_ms) =
            (request.prefixes.into_iter().collect(), request.labels, expires_ms);
        Ok(Self { id, credential, token })
    }

    fn skipped(&self, reason: &str) -> String {
        format!("token {} ({}): {reason}", self.token.name, self.id)
    }
}

/// Returns whether the cluster has the capacity for the tokens that it lacks. Expired ones make way.
pub(super) fn fit(wanted: &[NewToken], present: &Definitions) -> bool {
    let is_missing = missing(wanted, present);
    let new = wanted.iter().filter(|new| is_missing(new)).map(|new| &new.token);
    let all = present.tokens.iter().map(|(_, token)| token).chain(new);
    all.filter(|token| is_live(token, present)).count() <= MAX_TOKENS
}

fn is_live(token: &Token, present: &Definitions) -> bool {
    token.expires_ms.is_none_or(|end| end > present.at_ms)
}

/// Returns a function that tells whether the cluster lacks one of the `wanted` tokens.
fn missing<'a>(wanted: &[NewToken], present: &'a Definitions) -> impl Fn(&NewToken) -> bool + use<'a> {
    // A token that was restored before may have another ID, but has the same name and creation time.
    let ids: BTreeSet<_> = wanted.iter().map(|new| new.id.as_str()).collect();
    let others = present.tokens.iter().filter(|(id, _)| !ids.contains(id));
    let others: BTreeSet<_> = others.map(|(_, token)| (token.name.clone(), token.created_ms)).collect();
    move |NewToken { id, token, .. }| {
        !present.tokens.has(id) && !others.contains(&(token.name.clone(), token.created_ms))
    }
}

/// Adds the tokens, and returns those that no concurrent restore has added first.
async fn add(node: &Node, mut wanted: Vec<NewToken>) -> Result<Vec<NewToken>, Problem> {
    let entries: Vec<_> = wanted.iter().map(|new| (new.id.clone(), new.token.clone())).collect();
    let (mut taken, revoked_before) = (BTreeSet::new(), node.token_admin().revocations().ids);
    for mut part in node.in_changes(&entries).into_iter().map(<[_]>::to_vec) {
        while !part.is_empty()
            && let Err(error) = node.token_admin().add_all(part.clone()).await
        {
            // A token that has caused the rejection may have been revoked since.
            let (revoked, before) = (node.token_admin().revocations().ids, part.len());
            let is_revoked = |id: &String| revoked.contains(id) && !revoked_before.contains(id);
            let exists = |(id, _): &mut (String, Token)| node.tokens().has(id) || is_revoked(id);
            taken.extend(part.extract_if(.., exists).map(|(id, _)| id));
            if error != ChangeError::TooManyTokens || part.len() == before {
                return Err(change_problem(&error));
            }
        }
    }
    wanted.retain(|new| !taken.contains(&new.id));
    Ok(wanted)
}

/// Issues the tokens that the cluster lacks, and records them in `answer`.
pub(super) async fn issue(
    api_service: &ApiService,
    mut wanted: Vec<NewToken>,
    includes_revoked: bool,
    answer: &mut RestoreAnswer,
) -> Result<(), Problem> {
    let (node, present) = (api_service.node(), backup::definitions(api_service)?);

    let is_live = |token: &Token| is_live(token, &present);
    let was_closed = wanted.iter().any(|new| new.token.scopes.allow(Scope::Admin));

    let is_missing = missing(&wanted, &present);
    wanted.retain(is_missing);
    let expired: Vec<NewToken> = wanted.extract_if(.., |new| !is_live(&new.token)).collect();

    // Restore admin tokens last: the first one disables anonymous access, which would block a retry.
    wanted.sort_by_key(|new| new.token.scopes.allow(Scope::Admin));
    let (before, mut allowed) = (node.token_admin().revocations(), Vec::new());
    for new in wanted {
        if !includes_revoked && before.ids.contains(&new.id) {
            answer.skipped.push(new.skipped("it was revoked"));
        } else if !includes_revoked && !before.is_complete {
            answer.skipped.push(new.skipped("it may have been revoked before the oldest entry of the audit log"));
        } else {
            allowed.push(new);
        }
    }
    let added = add(node, allowed).await?;

    // Another restore may have issued a token that was then revoked before this one added it.
    let after = node.token_admin().revocations();
    for new in added {
        if after.ids.contains(&new.id) && !before.ids.contains(&new.id) {
            // The secret is never disclosed, so the token is unusable even if this fails.
            node.token_admin().revoke(new.id.clone()).await.ok();
            answer.skipped.push(new.skipped("it was revoked during the restore"));
        } else {
            answer.tokens.push(TokenAnswer { token: Some(new.credential), ..tokens::answer(&new.id, &new.token) });
        }
    }

    // Only an admin token ends anonymous access, even an expired one. Its secret is never disclosed.
    if let Some(admin) = expired.iter().find(|new| new.token.scopes.allow(Scope::Admin))
        && !node.tokens().is_closed()
    {
        add(node, vec![admin.clone()]).await?;
    }
    answer.skipped.extend(expired.iter().filter(|new| new.id != CLOSED_ID).map(|new| new.skipped("it has expired")));
    let has_admin = answer.tokens.iter().any(|token| token.scopes.contains(&TokenScope::Admin))
        || present.tokens.iter().any(|(_, token)| token.scopes.allow(Scope::Admin) && is_live(token));
    if was_closed && !has_admin {
        answer.skipped.push(NO_ADMIN.to_owned());
    }
    Ok(())
}
