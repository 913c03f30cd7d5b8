//! Gives a cluster its first admin token, if a node requires tokens on a network address.
//!
//! The secret is in a file before the token is committed, so a crash cannot lose it. Every generated token has the same
//! ID, so the metadata group accepts only one, however many nodes propose theirs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tollgate_auth::{Credential, FIRST_TOKEN_ID, MAX_TOKENS, Scope, Scopes, Token};
use tollgate_config::{Auth, Config};
use tollgate_node::{AuditEvent, ChangeError, Clock, Entropy, Node, Startup, acting_for, configuration_author};
use tollgate_system::OsEntropy;
use zeroize::Zeroizing;

use crate::credentials::{CredentialError, read_private};

/// Interval at which a starting node checks whether it can proceed.
const POLL: Duration = Duration::from_millis(50);

const AWAITING_QUORUM: &str = "waiting for a quorum to create the first admin token";

const AWAITING_DECISION: &str = "this node would reject the clients that the other nodes serve without a token: set \
    `auth: {anonymous: [acquire, read]}` and restart it, or give the clients tokens and create an admin token on another node";

/// A kind of token that a new cluster can get from the file `<name>.token`.
#[derive(Clone, Copy)]
struct Role {
    name: &'static str,
    scope: Scope,
}

const ADMIN: Role = Role { name: "admin", scope: Scope::Admin };
const PROMETHEUS: Role = Role { name: "prometheus", scope: Scope::Read };

impl Role {
    fn file_in(self, directory: &Path) -> PathBuf {
        directory.join(self.name).with_extension("token")
    }

    /// Returns the file in `secrets.first_tokens`, if it exists.
    fn supplied_file(self, config: &Config) -> Option<PathBuf> {
        config.secrets.first_tokens.as_deref().map(|directory| self.file_in(directory)).filter(|file| file.exists())
    }
}

/// Waits until the cluster has had an admin token, and creates the first one if necessary.
///
/// # Errors
/// Fails if a token's file is unusable.
pub(crate) async fn establish(
    config: &Config,
    node: &Node,
    startup: &Startup,
    clock: &dyn Clock,
) -> Result<(), CredentialError> {
    let mut wait = startup.wait();
    while !node.tokens().is_closed() {
        if !node.has_lease() {
            // The cluster may have created and revoked its first token without this node.
            wait.report(AWAITING_QUORUM);
        } else if config.auth == Auth::ByAddress && !node.is_finalized() {
            // An admin token would end anonymous access on every member, even after a rollback. An unready node halts
            // the rollout instead, and keeps its vote.
            wait.report(AWAITING_DECISION);
        } else {
            match create(config, node, clock.wall_ms()).await? {
                Ok(()) => {}
                Err(error @ ChangeError::TooManyTokens) => {
                    tracing::error!(%error, "failed to create the first admin token; use the admin socket");
                    break;
                }
                Err(error) => wait.report(&format!("{AWAITING_QUORUM}: {error}")),
            }
        }
        tokio::time::sleep(POLL).await;
    }
    discard_unless_valid(&ADMIN.file_in(&config.data), node);
    Ok(())
}

/// Proposes the first tokens. The admin token is the last, because it marks them as complete.
async fn create(config: &Config, node: &Node, now_ms: i64) -> Result<Result<(), ChangeError>, CredentialError> {
    let admin_file = ADMIN.supplied_file(config).map_or_else(|| generated_file(&config.data), Ok)?;
    let monitoring = PROMETHEUS.supplied_file(config).map(|file| (PROMETHEUS, file));
    for (role, file) in monitoring.into_iter().chain([(ADMIN, admin_file)]) {
        let text = read_private(&file)?;
        let credential = Credential::parse(text.trim()).ok_or_else(|| {
            CredentialError::new(&file, "must hold a token: `tg_`, 12 letters or digits, `_`, and 32 letters or digits")
        })?;
        let scopes = Scopes::from_iter([role.scope]);
        let token = Token::new(role.name.to_owned(), scopes, now_ms, &credential, node.token_key());
        let adding = node.token_admin().add(credential.id.to_owned(), token);
        match acting_for(configuration_author(node.number()), adding).await {
            // The ID is in use, because another node or an earlier attempt has added it.
            Err(ChangeError::TooManyTokens) if node.tokens().entries() < MAX_TOKENS => {}
            Err(error) => return Ok(Err(error)),
            Ok(()) => {}
        }
    }
    Ok(Ok(()))
}

/// Returns the file with this node's candidate for the first token. An earlier start may have written it.
fn generated_file(data: &Path) -> Result<PathBuf, CredentialError> {
    let file = ADMIN.file_in(data);
    if !file.exists() {
        let text = Credential::regenerate(FIRST_TOKEN_ID, || OsEntropy.bits()).expect("the ID is well-formed");
        let line = Zeroizing::new(text + "\n");
        tollgate_atomic_file::replace(&file, tollgate_atomic_file::PRIVATE, line.as_bytes())
            .map_err(|error| CredentialError::new(&file, format!("cannot be written: {error}")))?;
    }
    Ok(file)
}

/// Deletes a generated token that lost to another node's, or was revoked. An operator may have put any other there.
fn discard_unless_valid(file: &Path, node: &Node) {
    let Ok(text) = read_private(file) else { return };
    let is_generated = Credential::parse(text.trim()).is_some_and(|credential| credential.id == FIRST_TOKEN_ID);
    if is_generated
        && !is_valid(&text, node)
        && let Err(error) = std::fs::remove_file(file)
    {
        tracing::warn!(path = %file.display(), %error, "failed to delete an invalid first token");
    }
}

/// A first token does not expire, so the time is irrelevant.
fn is_valid(text: &str, node: &Node) -> bool {
    node.tokens().judge(text.trim(), node.token_key(), 0).is_ok()
}

/// Says where the first admin token is, unless the cluster has none or has revoked it.
pub(crate) fn location(config: &Config, node: &Node) -> Option<String> {
    let mut files = ADMIN.supplied_file(config).into_iter().chain([ADMIN.file_in(&config.data)]);
    if let Some(file) = files.find(|file| read_private(file).is_ok_and(|text| is_valid(&text, node))) {
        return Some(std::path::absolute(&file).unwrap_or(file).display().to_string());
    }

    let author = node.read_audit(|mut entries| {
        let is_creation = |event: &AuditEvent| matches!(event, AuditEvent::TokenMade(id, ..) if id == FIRST_TOKEN_ID);
        (&mut entries).find(|entry| is_creation(&entry.event)).map(|entry| entry.author.name.clone())
    })?;
    let mut members = node.cluster_status().nodes.into_iter().map(|member| member.id);
    let creator = members.find(|member| configuration_author(*member).name == author)?;
    (creator != node.number() && node.tokens().has(FIRST_TOKEN_ID))
        .then(|| format!("admin.token in the data directory of node {creator}"))
}
