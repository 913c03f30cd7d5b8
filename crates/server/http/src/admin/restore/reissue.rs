//! Reissues the tokens of a backup.
//!
//! A token keeps its ID. The metadata group rejects an ID that is in use, so only one of several concurrent restores
//! issues the token, and a later revocation names the ID that is in the backup.

use std::collections::BTreeSet;

use tollgate_api::{FieldError, Problem, RestoreAnswer, TokenAnswer, TokenRequest};
use tollgate_auth::{Credential, MAX_TOKENS, Scope, Token};
use tollgate_gateway::Gateway;
use tollgate_node::{ChangeError, Node};

use crate::admin::{backup, tokens};
use crate::respond::change_problem;

/// A token of a backup, with a new secret.
pub(super) struct NewToken {
    id: String,
    credential: String,
    token: Token,
}

impl NewToken {
    pub(super) fn read(gateway: &Gateway, entry: &TokenAnswer) -> Result<Self, FieldError> {
        let TokenAnswer { id, name, scopes, prefixes, labels, created_ms, expires_ms, .. } = entry.clone();
        let request = TokenRequest { name, scopes, prefixes, labels, ttl_ms: None };
        request.validate()?;
        let credential =
            gateway.new_credential(&id).ok_or_else(|| FieldError::new("id", "must be 12 letters or digits"))?;

        let parsed = Credential::parse(&credential).expect("a generated credential is well-formed");
        let scopes = request.scopes.into_iter().map(tokens::scope).collect();
        let mut token = Token::new(request.name, scopes, created_ms, &parsed, gateway.node().token_key());
        (token.prefixes, token.labels, token.expires_ms) =
            (request.prefixes.into_iter().collect(), request.labels, expires_ms);
        Ok(Self { id, credential, token })
    }

    /// Returns `false` if a concurrent restore added the token first.
    async fn add(&self, node: &Node) -> Result<bool, Problem> {
        match node.add_token(self.id.clone(), self.token.clone()).await {
            Ok(()) => Ok(true),
            Err(ChangeError::TooManyTokens)
                if node.tokens().has(&self.id) || node.tokens().entries() < MAX_TOKENS =>
            {
                Ok(false)
            }
            Err(error) => Err(change_problem(&error)),
        }
    }

    fn skipped(&self, reason: &str) -> String {
        format!("token {} ({}): {reason}", self.token.name, self.id)
    }
}

/// Issues the tokens that the cluster lacks, and records them in `answer`.
pub(super) async fn issue(
    gateway: &Gateway,
    mut wanted: Vec<NewToken>,
    includes_revoked: bool,
    answer: &mut RestoreAnswer,
) -> Result<(), Problem> {
    let (node, present) = (gateway.node(), backup::definitions(gateway)?);

    // Release `29a42c8` gave a restored token a new ID, and kept its name and creation time.
    let ids: BTreeSet<_> = wanted.iter().map(|new| new.id.as_str()).collect();
    let others = present.tokens.iter().filter(|(id, _)| !ids.contains(id));
    let others: BTreeSet<_> = others.map(|(_, token)| (token.name.clone(), token.created_ms)).collect();
    wanted.retain(|NewToken { id, token, .. }| {
        let exists = present.tokens.has(id) || others.contains(&(token.name.clone(), token.created_ms));
        !exists && token.expires_ms.is_none_or(|end| end > present.at_ms)
    });

    // Restore admin tokens last: the first one disables anonymous access, which would block a retry.
    wanted.sort_by_key(|new| new.token.scopes.allow(Scope::Admin));
    let (before, mut added) = (node.revocations(), Vec::new());
    for new in wanted {
        if !includes_revoked && before.ids.contains(&new.id) {
            answer.skipped.push(new.skipped("it was revoked"));
        } else if !includes_revoked && !before.is_complete {
            answer.skipped.push(new.skipped("it may have been revoked before the oldest entry of the audit log"));
        } else if new.add(node).await? {
            added.push(new);
        }
    }

    // Another restore may have issued a token that was then revoked before this one added it.
    let after = node.revocations();
    for new in added {
        if after.ids.contains(&new.id) && !before.ids.contains(&new.id) {
            // The secret is never disclosed, so the token is unusable even if this fails.
            node.revoke_token(new.id.clone()).await.ok();
            answer.skipped.push(new.skipped("it was revoked during the restore"));
        } else {
            answer.tokens.push(TokenAnswer { token: Some(new.credential), ..tokens::answer(&new.id, &new.token) });
        }
    }
    Ok(())
}
