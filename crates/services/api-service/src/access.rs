//! Access control: authenticates callers, and authorizes their requests.

mod revocation;
mod secret_labels;
mod sessions;

pub use revocation::unless_revoked;
pub use secret_labels::shown_label;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_api::{DEFAULT_PREFIX, Labels};
use tollgate_auth::{AnonymousAccess, Credential, FIRST_TOKEN_ID, FailedAttempts, Rejection, Scope, Scopes, Token};
use tollgate_limiter::{Grouping, Limit, Limits, Pattern, Selector, TenantId};
use tollgate_llm::{ALLOWED_MODELS_LABEL, PROVIDER_LABEL, TEAM_LABEL, allows_model};
use tollgate_node::{Author, ChangeError, Clock, Entropy, Label, Node};
use tollgate_upstreams::Tenant;

use crate::ApiService;

/// Minimum interval between updates of a token's last-use time, in milliseconds. Each update needs a commit.
const USE_INTERVAL_MS: i64 = 3_600_000;

const FIRST_TOKEN_HINT: &str = "; the first admin token is the file admin.token, in one node's data directory or among \
    the keys of Helm or Compose, and every node prints its location at startup";

/// Authenticates clients and throttles failed attempts.
pub struct AccessControl {
    anonymous: AnonymousAccess,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    failures: Mutex<FailedAttempts>,
    /// When each token's use was last submitted. Prevents duplicates while the commit is in flight.
    noted: Mutex<BTreeMap<String, i64>>,
}

/// Sender of a request.
#[derive(Clone, Copy, Debug)]
pub enum Caller<'a> {
    /// A user of the admin socket, who already has access to the data directory.
    Operator,
    /// A network client.
    Client {
        /// The credential that the client sent, if any.
        credential: Option<&'a str>,
        /// The client's IP address.
        address: IpAddr,
    },
}

/// An authentication or authorization error.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum AccessError {
    /// The token is unknown or has expired.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The client's address has failed authentication too often.
    #[error("too many failed authentication attempts from this address")]
    TooManyFailures(Duration),
    /// The request has no token.
    #[error(
        "a token with the scope `{scope}` is required: send `Authorization: Bearer tg_…`, or set TOLLGATE_TOKEN for the CLI{}",
        if *.has_first_token { FIRST_TOKEN_HINT } else { "" }
    )]
    TokenRequired {
        /// The scope that the request needs.
        scope: Scope,
        /// Whether the cluster's generated first token is still valid, so that the message says where it is.
        has_first_token: bool,
    },
    /// An anonymous client would bypass the budgets of the cluster's keys.
    #[error(
        "this cluster has keys, so LLM calls and batches need one: use it as the API key, or set TOLLGATE_TOKEN for the CLI; `tollgate keys create` issues one"
    )]
    KeyRequired,
    /// No admin token exists yet.
    #[error(
        "changes over the network require an admin token; to create the first, run `tollgate tokens create --name admin --scope admin --url unix:<data directory>/admin.sock` on the node's machine"
    )]
    NoTokenYet,
    /// The node has no lease, so it cannot confirm that the caller is still authorized.
    #[error("this node is cut off from the cluster and cannot accept changes")]
    CutOff,
    /// The token lacks the required scope.
    #[error("the token does not have the scope `{0}`")]
    Scope(Scope),
    /// The token is bound to other prefixes or labels.
    #[error(
        "the token is bound to prefixes or labels that do not cover this request; see `tollgate tokens list`, and `--prefix` of `tollgate tokens create`"
    )]
    Bound,
    /// A label would charge the request to the limits of a provider, or to the budget of another token.
    #[error(
        "the label `{0}` selects the limits of a {0} in this cluster, which only the LLM proxy may do; use another label"
    )]
    ProxyLabel(&'static str),
    /// The label `team` would charge the request to the budget of a team that the caller does not belong to.
    #[error(
        "the label `team` selects a team's budget on `llm/` endpoints, so it must come from the token; use a key of that team, or another label"
    )]
    TeamLabel,
}

/// The label that carries the token's name on LLM calls.
pub const TOKEN_LABEL: &str = "token";

/// The permissions of an authorized request.
#[derive(Clone, Debug, Default)]
pub struct Permissions {
    token: Option<Arc<Token>>,
    /// Whether a network client sent no token. The operator has none either.
    is_anonymous: bool,
    /// Version of the token set at the time of authorization.
    version: u64,
}

impl Permissions {
    /// Returns the author to record in the audit log.
    pub fn author(&self, caller: Caller<'_>) -> Author {
        let (address, credential) = match caller {
            Caller::Operator => return Author { name: "operator".to_owned(), address: None, token: None },
            Caller::Client { credential, address } => (Some(address.to_string()), credential),
        };
        let id = credential.and_then(Credential::parse).map(|credential| credential.id);
        match (&self.token, id) {
            (Some(token), Some(id)) => {
                Author { name: format!("{} ({id})", token.name), address, token: Some(id.to_owned()) }
            }
            _ => Author { name: "anonymous".to_owned(), address, token: None },
        }
    }

    /// The tenant whose share of bounded tables the request uses: all tokens with the same binding. `None` if unbound.
    pub fn tenant(&self) -> Option<TenantId> {
        self.token.as_ref().filter(|token| token.is_bound()).map(|token| TenantId::of((&token.prefixes, &token.labels)))
    }

    /// The labels that the token sets.
    pub fn bound_labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.token.iter().flat_map(|token| &token.labels)
    }

    /// Returns whether [`ApiService::bind`] would do nothing to such a request but add [`Permissions::bound_labels`].
    #[inline]
    pub fn binds_plainly(&self, prefix: &str, endpoint: &str, labels: &[Label<'_>]) -> bool {
        let is_plain = |name: &str| {
            name != PROVIDER_LABEL
                && name != TOKEN_LABEL
                && (name != TEAM_LABEL || !is_llm_endpoint(endpoint))
                && self.token.as_ref().is_none_or(|token| !token.labels.contains_key(name))
        };
        self.token.as_ref().is_none_or(|token| token.covers(prefix)) && labels.iter().all(|(name, _)| is_plain(name))
    }

    /// Returns the prefix for requests whose format cannot specify one.
    pub fn prefix(&self) -> &str {
        let bound_to = self.token.as_ref().and_then(|token| token.prefixes.first());
        bound_to.map_or(DEFAULT_PREFIX, String::as_str)
    }

    /// Returns the labels for the caller's LLM calls: the token's name and its bound labels.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let Some(token) = &self.token else { return BTreeMap::new() };
        let name = [(TOKEN_LABEL.to_owned(), token.name.clone())];
        let own = token.labels.iter().map(|(name, value)| (name.clone(), value.clone()));
        name.into_iter().chain(own).collect()
    }

    /// Returns whether the caller's binding covers this prefix and these labels.
    pub fn sees(&self, prefix: &str, labels: &BTreeMap<String, String>) -> bool {
        self.covers(prefix) && self.bound_labels().all(|(name, value)| labels.get(name) == Some(value))
    }

    /// Returns whether the caller may read and change a submission with this prefix and these labels. A key's name
    /// identifies it, so it keeps its submissions when a rotation changes its models.
    pub fn owns(&self, prefix: &str, labels: &BTreeMap<String, String>) -> bool {
        let is_key = self.bound_labels().any(|(name, _)| name == TOKEN_LABEL);
        let mut identity = self.bound_labels().filter(|(name, _)| !is_key || *name != ALLOWED_MODELS_LABEL);
        self.covers(prefix) && identity.all(|(name, value)| labels.get(name) == Some(value))
    }

    /// Returns whether the caller may use every model that a submission with these labels may use.
    pub fn has_models_of(&self, labels: &BTreeMap<String, String>) -> bool {
        let Some(own) = self.token.as_ref().and_then(|token| token.labels.get(ALLOWED_MODELS_LABEL)) else {
            return true;
        };
        let patterns = labels.get(ALLOWED_MODELS_LABEL).map_or("*", String::as_str);
        patterns == own || patterns.split(',').all(|pattern| allows_model(own, pattern.trim()))
    }

    fn covers(&self, prefix: &str) -> bool {
        self.token.as_ref().is_none_or(|token| token.covers(prefix))
    }

    /// Authorizes an operation that affects all prefixes and labels.
    ///
    /// # Errors
    /// Fails if the token is bound.
    pub fn check_unbound(&self) -> Result<(), AccessError> {
        if self.is_bound() { Err(AccessError::Bound) } else { Ok(()) }
    }

    /// Returns the caller's token, if any.
    pub fn token(&self) -> Option<&Token> {
        self.token.as_deref()
    }

    pub(crate) fn shared_token(&self) -> Option<Arc<Token>> {
        self.token.clone()
    }

    /// Returns the name of the caller's token, if any.
    pub fn token_name(&self) -> Option<&str> {
        self.token.as_ref().map(|token| token.name.as_str())
    }

    /// Identifies the token among those with the same name; empty without a token.
    pub fn token_fingerprint(&self) -> String {
        self.token.as_deref().map(Token::fingerprint).unwrap_or_default()
    }

    /// Returns whether the caller is restricted to certain prefixes or labels.
    pub fn is_bound(&self) -> bool {
        self.token.as_ref().is_some_and(|token| token.is_bound())
    }

    /// Sets the token's labels on a request, and checks its prefix.
    pub(crate) fn bind(&self, prefix: &str, labels: &mut Labels<'_>) -> Result<(), AccessError> {
        let Some(token) = &self.token else { return Ok(()) };
        token.labels.iter().for_each(|(name, value)| labels.set(name, value));
        if token.covers(prefix) { Ok(()) } else { Err(AccessError::Bound) }
    }

    /// A limit as it applies to this token; `None` if no request with the token can match it.
    ///
    /// The labels that the token sets are removed from `match`, `except` and `by`. They are constant for its requests, a
    /// client's fallback does not know them, and their patterns may name other tenants.
    /// `replaces` keeps only the names of the `limits` that the token can match, and `rate_by` only the token's value.
    pub fn view_of(&self, limit: &Limit, limits: &Limits) -> Option<Limit> {
        let mut view = limit.clone();
        let Some(token) = self.restricted_token() else { return Some(view) };
        view.selectors = open_conditions(token, &limit.selectors, Selector::takes).filter(|_| self.can_match(limit))?;
        view.exceptions = limit.exceptions.iter().filter_map(|exception| open_exception(token, exception)).collect();
        view.replaces.retain(|name| limits.get(name.as_str()).is_some_and(|(_, other)| self.can_match(other)));
        view.by.retain(|entry| !token.labels.contains_key(Grouping::new(entry).label));
        if let Some(by) = view.rate_by.as_deref_mut().filter(|by| by.values.is_some())
            && let Some(own) = token.labels.get(&by.label)
        {
            by.values = Some([(own.clone(), by.quota_of(own).unwrap_or(by.fallback))].into());
        }
        Some(view)
    }

    /// Returns whether a request with this token can match a limit. A token that may read all limits can match each.
    pub fn can_match(&self, limit: &Limit) -> bool {
        let Some(token) = self.restricted_token() else { return true };
        let is_exempt = |exception: &Vec<_>| open_exception(token, exception).is_some_and(|open| open.is_empty());
        limit.prefix.as_ref().is_none_or(|prefix| token.covers(prefix))
            && open_conditions(token, &limit.selectors, Selector::takes).is_some()
            && !limit.exceptions.iter().any(is_exempt)
    }

    fn restricted_token(&self) -> Option<&Token> {
        self.token().filter(|token| token.is_bound() || !token.scopes.allow(Scope::Read))
    }

    /// Authorizes reading a bucket.
    ///
    /// # Errors
    /// Fails if no request with this token could use the bucket.
    pub fn check_bucket(
        &self,
        limit: &Limit,
        prefix: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), AccessError> {
        let Some(token) = &self.token else { return Ok(()) };
        let is_other = |(name, value): (&String, &String)| {
            let is_counted_apart = limit.counts_by(name) && labels.get(name) != Some(value);
            is_counted_apart || limit.selectors.iter().any(|selector| selector.label == *name && !selector.takes(value))
        };
        let is_exempt = limit.exception_for(|name| token.labels.get(name).map(String::as_str)).is_some();
        let is_own = token.covers(prefix) && !is_exempt && !token.labels.iter().any(is_other);
        if is_own { Ok(()) } else { Err(AccessError::Bound) }
    }
}

/// Returns whether an endpoint can match the limits of LLM calls. Limits ignore leading slashes.
fn is_llm_endpoint(endpoint: &str) -> bool {
    endpoint.trim_start_matches('/').starts_with("llm/")
}

/// Returns the conditions that depend on more than the token, or `None` if no request with it satisfies them all.
fn open_conditions(token: &Token, selectors: &[Selector], takes: fn(&Selector, &str) -> bool) -> Option<Vec<Selector>> {
    // Only calls to providers have the labels `token` and `provider`.
    let calls_providers = token.scopes.allow(Scope::Llm) || token.scopes.allow(Scope::Jobs);
    let mut open = Vec::new();
    for selector in selectors {
        match (token.labels.get(&selector.label), selector.label.as_str()) {
            (Some(value), _) if takes(selector, value) => {}
            (None, TOKEN_LABEL) if calls_providers && selector.takes(&token.name) => {
                open.push(Selector { label: TOKEN_LABEL.to_owned(), any_of: vec![Pattern::new(&token.name)].into() });
            }
            (None, PROVIDER_LABEL) if calls_providers => open.push(selector.clone()),
            (Some(_), _) | (None, TOKEN_LABEL | PROVIDER_LABEL) => return None,
            (None, _) => open.push(selector.clone()),
        }
    }
    Some(open)
}

/// Like [`open_conditions`], for an entry of `except`.
fn open_exception(token: &Token, exception: &[Selector]) -> Option<Vec<Selector>> {
    open_conditions(token, exception, Selector::takes_as_written)
}

impl AccessControl {
    /// Creates access control with `anonymous` as the policy for clients without a token.
    pub fn new(anonymous: AnonymousAccess, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        Self { anonymous, clock, entropy, failures: Mutex::default(), noted: Mutex::default() }
    }

    /// Returns this node's wall clock time, in Unix milliseconds.
    fn now_ms(&self) -> i64 {
        self.clock.wall_ms()
    }

    fn judge(&self, node: &Arc<Node>, text: &str, address: IpAddr, scope: Scope) -> Result<Permissions, AccessError> {
        let tokens = node.tokens();
        let now_ms = self.now_ms();
        let token = match tokens.judge(text, node.token_key(), now_ms) {
            Ok(token) => token,
            Err(rejection) => {
                let now = Duration::from_nanos(u64::try_from(self.clock.mono_ns()).unwrap_or(0));
                let counted = self.failures.lock().add(address, now);
                counted.map_err(AccessError::TooManyFailures)?;
                tracing::warn!(%address, %rejection, "rejected token");
                return Err(rejection.into());
            }
        };

        if !token.scopes.allow(scope) {
            return Err(AccessError::Scope(scope));
        }
        if token.last_used_ms.is_none_or(|used| used + USE_INTERVAL_MS <= now_ms) {
            self.note_use(node, text, now_ms);
        }
        Ok(Permissions { token: Some(Arc::clone(token)), is_anonymous: false, version: tokens.version() })
    }

    /// Commits a token's last-use time in the background, at most once an hour.
    fn note_use(&self, node: &Arc<Node>, text: &str, now_ms: i64) {
        let Some(Credential { id, .. }) = Credential::parse(text) else { return };
        {
            let mut noted = self.noted.lock();
            noted.retain(|_, at_ms| *at_ms + USE_INTERVAL_MS > now_ms);
            if noted.contains_key(id) {
                return;
            }
            noted.insert(id.to_owned(), now_ms);
        }
        let (node, id) = (Arc::clone(node), id.to_owned());
        tokio::spawn(async move {
            if let Err(error) = node.token_admin().record_use(id, now_ms).await {
                tracing::debug!(%error, "failed to record token use");
            }
        });
    }
}

impl ApiService {
    /// Returns this node's wall clock time, in Unix milliseconds.
    pub fn wall_ms(&self) -> i64 {
        self.access.now_ms()
    }

    /// Creates a token, whose bindings and expiry `set` can adjust. Returns the credential, the ID and the stored
    /// token. The credential cannot be retrieved later.
    ///
    /// # Errors
    /// Fails if there are too many tokens or the change cannot be committed.
    pub async fn make_token(
        &self,
        name: String,
        scopes: Scopes,
        set: impl FnOnce(&mut Token),
    ) -> Result<(String, String, Token), ChangeError> {
        let text = Credential::generate(|| self.access.entropy.bits());
        let credential = Credential::parse(&text).expect("a generated credential is well-formed");
        let now_ms = self.access.now_ms();
        let mut token = Token::new(name, scopes, now_ms, &credential, self.node.token_key());
        set(&mut token);
        let id = credential.id.to_owned();
        self.node.token_admin().add(id.clone(), token.clone()).await?;
        Ok((text, id, token))
    }

    /// Generates a credential for a restored token. Returns `None` if the ID is malformed.
    pub fn new_credential(&self, id: &str) -> Option<String> {
        Credential::regenerate(id, || self.access.entropy.bits())
    }

    /// Checks the prefix and labels that a client sent, and adds the labels of its token. `endpoint` is empty for a
    /// request that matches no limits.
    ///
    /// # Errors
    /// A prefix that the token does not cover, or a label that only the LLM proxy may set.
    pub fn bind(
        &self,
        permissions: &Permissions,
        prefix: &str,
        endpoint: &str,
        labels: &mut Labels<'_>,
    ) -> Result<(), AccessError> {
        permissions.bind(prefix, labels)?;

        // Other values match none of the proxy's limits, so applications can use them for their own.
        let sent =
            |label: &str| labels.get(label).filter(|_| permissions.bound_labels().all(|(bound, _)| bound != label));
        if let Some(value) = sent(PROVIDER_LABEL) {
            let catalog = self.node.catalog();
            let is_for_providers = |selector: &Selector| catalog.providers().keys().any(|id| selector.takes(id));
            if catalog.provider(value).is_some()
                || permissions.is_bound() && self.joins_bucket(prefix, (PROVIDER_LABEL, value), &is_for_providers)
            {
                return Err(AccessError::ProxyLabel(PROVIDER_LABEL));
            }
        }
        if let Some(value) = sent(TOKEN_LABEL).filter(|value| permissions.token_name() != Some(value)) {
            let is_for_tokens = |selector: &Selector| {
                self.node.tokens().iter().any(|(_, token)| token.covers(prefix) && selector.takes(&token.name))
            };
            if self.is_other_token(permissions, prefix, value)
                || permissions.is_bound() && self.joins_bucket(prefix, (TOKEN_LABEL, value), &is_for_tokens)
            {
                return Err(AccessError::ProxyLabel(TOKEN_LABEL));
            }
        }

        // Every value counts, because a team's budget needs no key, and outlasts its keys.
        if sent(TEAM_LABEL).is_some() && is_llm_endpoint(endpoint) && !self.is_admin(permissions) {
            return Err(AccessError::TeamLabel);
        }
        Ok(())
    }

    /// Returns whether the caller has the scope `admin`.
    pub fn is_admin(&self, permissions: &Permissions) -> bool {
        match permissions.token() {
            Some(token) => token.scopes.allow(Scope::Admin),
            None => !permissions.is_anonymous || self.open_scopes().allow(Scope::Admin),
        }
    }

    /// Returns whether a label value would share a bucket or a privilege with other tokens or providers. That happens if it
    /// matches their pattern in an exception, in a limit that replaces others, or in one that is not keyed by the label.
    fn joins_bucket(
        &self,
        prefix: &str,
        (label, value): (&str, &str),
        is_for_others: &dyn Fn(&Selector) -> bool,
    ) -> bool {
        self.node.limits().mentioning(label).iter().any(|limit| {
            let is_joined =
                |selector: &Selector| selector.label == label && selector.takes(value) && is_for_others(selector);
            let is_separate = limit.counts_by(label) && limit.replaces.is_empty();
            limit.prefix.as_deref().is_none_or(|own| own == prefix)
                && (!is_separate && limit.selectors.iter().any(is_joined)
                    || limit.exceptions.iter().flatten().any(is_joined))
        })
    }

    /// Returns whether `name` is that of another token whose calls can have this prefix.
    pub fn is_other_token(&self, permissions: &Permissions, prefix: &str, name: &str) -> bool {
        permissions.token_name() != Some(name)
            && self.node.tokens().iter().any(|(_, token)| token.name == name && token.covers(prefix))
    }

    /// Returns the tenant for job quotas and fair scheduling: `prefix`, or `prefix@id` for a token with labels.
    pub fn job_tenant(&self, permissions: &Permissions) -> String {
        let mut labels =
            permissions.bound_labels().flat_map(|(name, value)| [name.as_str(), value.as_str()]).peekable();
        if labels.peek().is_none() {
            return permissions.prefix().to_owned();
        }
        format!("{}@{}", permissions.prefix(), Tenant::new(labels).id())
    }

    /// Returns the scopes that anonymous clients currently have.
    pub fn open_scopes(&self) -> Scopes {
        self.access.anonymous.scopes(&self.node.tokens())
    }

    /// Returns whether a client without a token can currently call providers, directly or with a batch.
    pub fn is_spending_open(&self) -> bool {
        let (open, tokens) = (self.open_scopes(), self.node.tokens());
        (open.allow(Scope::Llm) || open.allow(Scope::Jobs)) && !self.access.anonymous.requires_key(&tokens)
    }

    /// Authorizes calling providers, directly or with a batch.
    ///
    /// # Errors
    /// Fails for an anonymous client once the cluster has keys.
    pub fn check_spending(&self, permissions: &Permissions) -> Result<(), AccessError> {
        if permissions.is_anonymous && !self.is_spending_open() { Err(AccessError::KeyRequired) } else { Ok(()) }
    }

    /// Checks that this node can authorize a change to the cluster.
    ///
    /// # Errors
    /// Fails for network clients if the node has no lease, because it may have missed new or revoked tokens.
    pub fn check_contact(&self, caller: Caller<'_>) -> Result<(), AccessError> {
        let may_be_late = !matches!(caller, Caller::Operator) && !self.node.has_lease();
        if may_be_late { Err(AccessError::CutOff) } else { Ok(()) }
    }

    /// Prechecks the credential of a partially received request. Does not count failures or check a token's scopes.
    pub fn may_open(&self, credential: Option<&str>, scope: Scope) -> bool {
        let tokens = self.node.tokens();
        match credential.filter(|text| Credential::is_claimed(text)) {
            Some(text) => tokens.judge(text, self.node.token_key(), self.access.now_ms()).is_ok(),
            None => self.access.anonymous.scopes(&tokens).allow(scope),
        }
    }

    /// Authorizes a request for `scope`.
    ///
    /// A Tollgate token is always verified. Any other credential counts as anonymous, because provider SDKs must send
    /// an API key.
    ///
    /// # Errors
    /// Fails if the token is invalid or the caller lacks the scope.
    pub fn authorize(&self, caller: Caller<'_>, scope: Scope) -> Result<Permissions, AccessError> {
        self.authorize_on_port(None, caller, scope)
    }

    /// Like [`ApiService::authorize`], for a port that may open its own `anonymous` scopes instead of the node's.
    ///
    /// # Errors
    /// Fails if the token is invalid or the caller lacks the scope.
    pub fn authorize_on_port(
        &self,
        anonymous: Option<Scopes>,
        caller: Caller<'_>,
        scope: Scope,
    ) -> Result<Permissions, AccessError> {
        let Caller::Client { credential, address } = caller else { return Ok(Permissions::default()) };

        if let Some(text) = credential.filter(|text| Credential::is_claimed(text)) {
            return self.access.judge(&self.node, text, address, scope);
        }

        let tokens = self.node.tokens();
        let open = anonymous.unwrap_or_else(|| self.access.anonymous.scopes(&tokens));
        if open.allow(scope) {
            Ok(Permissions { token: None, is_anonymous: true, version: tokens.version() })
        } else if scope == Scope::Admin && !tokens.is_closed() {
            Err(AccessError::NoTokenYet)
        } else {
            Err(AccessError::TokenRequired { scope, has_first_token: tokens.has(FIRST_TOKEN_ID) })
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tollgate_auth::TokenKey;
    use tollgate_limiter::{Algorithm, LimitName, Pace, Selector};

    use super::*;

    pub(crate) fn permissions(prefixes: &[&str], labels: &[(&str, &str)]) -> Permissions {
        let text = Credential::generate(|| 7);
        let credential = Credential::parse(&text).expect("it is one");
        let mut token = Token::new("ci".to_owned(), Scopes::NONE, 0, &credential, &TokenKey::new(&[0; 32]));
        token.prefixes = prefixes.iter().map(|prefix| (*prefix).to_owned()).collect();
        token.labels = map(labels);
        Permissions { token: Some(Arc::new(token)), ..Permissions::default() }
    }

    fn map(labels: &[(&str, &str)]) -> BTreeMap<String, String> {
        labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_request_has_the_labels_of_its_token_whatever_it_says() {
        let mut labels = Labels::from(map(&[("tier", "enterprise"), ("user", "42")]));
        let permissions = permissions(&["app"], &[("tier", "free")]);
        assert_eq!(permissions.bind("other", &mut labels.clone()), Err(AccessError::Bound));
        assert_eq!(permissions.bind("app", &mut labels), Ok(()));
        assert_eq!(labels, Labels::from(map(&[("tier", "free"), ("user", "42")])));
    }

    fn limit(by: &str, selected: Option<(&str, &str)>) -> Limit {
        let selector =
            |(label, value): (&str, _)| Selector { label: label.to_owned(), any_of: vec![Pattern::new(value)].into() };
        Limit {
            selectors: selected.map(selector).into_iter().collect(),
            by: vec![by.to_owned()],
            ..Limit::new(
                LimitName::new("a").expect("a valid name"),
                Algorithm::TokenBucket(Pace::new(1, 1_000, 1).expect("a legal pace")),
            )
        }
    }

    #[test]
    fn a_token_shows_no_bucket_from_which_it_could_not_take() {
        let permissions = permissions(&["app"], &[("tier", "free")]);
        for (prefix, limit, labels, expected) in [
            ("app", limit("user", None), &[("user", "42")][..], Ok(())),
            ("app", limit("user", Some(("tier", "fr*"))), &[("user", "42")], Ok(())),
            ("app", limit("user", Some(("tier", "pro"))), &[("user", "42")], Err(AccessError::Bound)),
            ("app", limit("tier", None), &[("tier", "free")], Ok(())),
            ("app", limit("tier", None), &[("tier", "pro")], Err(AccessError::Bound)),
            ("app", limit("tier", None), &[], Err(AccessError::Bound)),
            ("other", limit("user", None), &[], Err(AccessError::Bound)),
        ] {
            let checked = permissions.check_bucket(&limit, prefix, &map(labels));
            assert_eq!(checked, expected, "{prefix} {limit:?} {labels:?}");
        }
    }
}
