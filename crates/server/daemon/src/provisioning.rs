//! Applies the configured LLM providers and routes to the cluster.
//!
//! As with limits, a node applies only the entries that changed since it last applied its configuration. Its first
//! configuration overwrites nothing. Changes made through the API therefore survive a restart. An edit is ignored if
//! the cluster has applied a newer, different file.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tollgate_api_service::{ApiService, ProviderError, ProviderSecrets};
use tollgate_config::{Config, ConfiguredCatalog, ConfiguredProvider};
use tollgate_limiter::Limit;
use tollgate_llm::{Catalog, Configured, Route};
use tollgate_node::file_review::{Entry, Section};
use tollgate_node::{AppliedConfig, ChangeError, ChangeFailure, Node, acting_for, configuration_author};

use crate::config_review::{ConfigState, ConfigStatus};

/// Initial and maximum retry backoff. The delay doubles after each attempt.
const PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// A change to commit.
#[derive(Debug, PartialEq)]
enum Step {
    PutProvider(Box<ConfiguredProvider>),
    PutRoute(String, Route),
    DeleteRoute(String),
    DeleteProvider(String),
    /// Records the fingerprints of the configured entries.
    Note(Configured),
}

/// Returns the providers and routes of a node's last applied configuration that still exist.
pub(crate) fn applied_entries(AppliedConfig { node, joined_as, catalog, .. }: &AppliedConfig) -> Vec<Entry> {
    // The only node of a recovered cluster has not joined it, but continues from a record that may be a joiner's.
    let is_own = |record: &&Configured| joined_as.is_none() || record.get(INSTANCE).copied() == *joined_as;
    let record = catalog.configured_by(*node).filter(is_own);
    let entry = |(key, _): (&String, _)| match key.strip_prefix(ROUTE) {
        Some(name) => catalog.routes().contains_key(name).then(|| (Section::Routes, name.to_owned())),
        None => key
            .strip_prefix(PROVIDER)
            .filter(|id| catalog.provider(id).is_some())
            .map(|id| (Section::Providers, id.to_owned())),
    };
    record.into_iter().flat_map(entries).filter_map(entry).collect()
}

/// The task that applies a node's latest accepted configuration.
pub(crate) struct Provisioning {
    task: Mutex<AbortOnDropHandle<()>>,
    pub(crate) state: ConfigState,
}

impl Provisioning {
    /// Applies the startup configuration once `state` reports it as accepted.
    pub(crate) fn start(api_service: &Arc<ApiService>, config: &Config, state: ConfigState) -> Self {
        Self { task: Mutex::new(follow(api_service, config, state.status.subscribe())), state }
    }

    /// Applies a reloaded configuration.
    pub(crate) fn accept(&self, api_service: &Arc<ApiService>, config: &Config) {
        // The task of an earlier, rejected configuration must be gone before the status changes.
        *self.task.lock() = follow(api_service, config, self.state.status.subscribe());
        self.state.accept(config);
    }
}

/// Spawns a task that applies the configuration once it is accepted. Dropping the handle cancels it.
fn follow(
    api_service: &Arc<ApiService>,
    config: &Config,
    mut status: watch::Receiver<ConfigStatus>,
) -> AbortOnDropHandle<()> {
    let now_ms = api_service.wall_ms();
    let (api_service, wanted) = (Arc::clone(api_service), config.catalog.clone());
    let age = config.modified_ms.map(|modified_ms| modified_ms.min(now_ms)..=now_ms);
    let me = api_service.node().number();
    let author = configuration_author(me);
    AbortOnDropHandle::new(tokio::spawn(acting_for(author, async move {
        if status.wait_for(|status| *status == ConfigStatus::Accepted).await.is_err() {
            return;
        }

        // The last applied configuration is in the metadata, which is current only under a lease.
        while !api_service.node().has_lease() {
            tokio::time::sleep(PAUSE).await;
        }
        // A joining node records its first configuration without applying it. An existing record may belong to an
        // earlier node with the same ID.
        let joined_as = api_service.node().joined_as();
        let recorded_as =
            api_service.node().catalog().configured_by(me).and_then(|record| record.get(INSTANCE).copied());
        let is_joining = joined_as.is_some() && joined_as != recorded_as;
        let age = age.filter(|_| !is_joining);

        let fingerprint = |text: &[u8]| api_service.node().token_key().fingerprint(text);
        let Some((mut steps, mut configured)) = plan(wanted, age, me, &api_service.node().catalog(), fingerprint)
        else {
            tracing::warn!(
                "the configuration file is older than one that the cluster has applied, so its providers and routes are ignored: update or touch it, or start with --force"
            );
            return update_all_limits(api_service.node()).await;
        };
        configured.extend(joined_as.map(|instance| (INSTANCE.to_owned(), instance)));
        if is_joining {
            for step in steps.drain(..) {
                tracing::warn!(
                    name = name_of(&step),
                    "the configuration of a joining node does not change this entry; change it through the API, or edit it and reload"
                );
            }
        }

        for step in steps {
            let name = name_of(&step);
            if let Err(error) = until_taken(&api_service, step).await {
                tracing::error!(name, %error, "failed to apply configured provider or route");
                configured.remove(&name);
            }
        }
        if api_service.node().catalog().configured_by(me).cloned().unwrap_or_default() != configured {
            match until_taken(&api_service, Step::Note(configured)).await {
                Ok(()) => tracing::info!("applied configured providers and routes"),
                Err(error) => tracing::error!(%error, "failed to record applied providers and routes"),
            }
        }
        update_all_limits(api_service.node()).await;
    })))
}

/// Gives every provider the limits that this version derives, once the whole cluster can read them.
async fn update_all_limits(node: &Node) {
    while !node.is_finalized() {
        tokio::time::sleep(PAUSE).await;
    }
    for id in node.catalog().providers().keys() {
        while matches!(update_limits(node, id).await, Err(ChangeError::Unavailable(_))) {
            tokio::time::sleep(LONGEST_PAUSE).await;
        }
    }
}

/// Derives a provider's limits again if they have an earlier default for the algorithm or for `on_unavailable`.
async fn update_limits(node: &Node, id: &str) -> Result<(), ChangeError> {
    let Some(provider) = node.catalog().provider(id).cloned() else { return Ok(()) };
    let (limits, stored) = (provider.limits(id).unwrap_or_default(), node.limits());
    let is_outdated = |limit: &Limit| {
        let differs =
            |stored: &Limit| (stored.algorithm, stored.on_unavailable) != (limit.algorithm, limit.on_unavailable);
        stored.get(limit.name.as_str()).is_none_or(|(_, stored)| differs(stored))
    };
    if !limits.iter().any(is_outdated) {
        return Ok(());
    }
    node.providers().put(id.to_owned(), (Some(provider.clone()), provider), limits).await
}

/// Returns the changes to apply and the fingerprints to record, or `None` if the file is stale. Routes are created
/// after their providers, and deleted before them.
///
/// `age` runs from the file's modification time to now, in Unix milliseconds. `None` skips the staleness check.
fn plan(
    wanted: ConfiguredCatalog,
    age: Option<RangeInclusive<i64>>,
    node: u64,
    catalog: &Catalog,
    fingerprint: impl Fn(&[u8]) -> u128,
) -> Option<(Vec<Step>, Configured)> {
    let before = catalog.configured_by(node);
    let mut configured = Configured::new();

    // Records an entry's fingerprint, and returns true if the entry is new or changed.
    let mut has_changed = |step: &Step, text: Vec<u8>, exists: bool| {
        let (name, fingerprint) = (name_of(step), fingerprint(&text));
        let known = before.and_then(|before| before.get(&name)).copied();
        configured.insert(name, fingerprint);
        known != Some(fingerprint) && (before.is_some() || !exists)
    };
    let mut steps = Vec::new();
    for provider in wanted.providers {
        let mut text = tollgate_node::provider_json(&provider.provider);
        text.extend(provider.api_key.iter().flat_map(|key| key.expose().bytes()));
        text.extend(provider.proxy_credentials.iter().flat_map(|secret| " ".bytes().chain(secret.expose().bytes())));
        let exists = catalog.providers().contains_key(&provider.id);
        let step = Step::PutProvider(Box::new(provider));
        steps.extend(has_changed(&step, text, exists).then_some(step));
    }
    for (name, route) in wanted.routes {
        let text = tollgate_node::route_json(&route);
        let exists = catalog.routes().contains_key(&name);
        let step = Step::PutRoute(name, route);
        steps.extend(has_changed(&step, text, exists).then_some(step));
    }

    // Touching or copying a file is not an edit, so keep the recorded time.
    if entries(&configured).eq(before.into_iter().flat_map(entries)) {
        return Some((steps, before.cloned().unwrap_or_default()));
    }
    if let Some(age) = age {
        if before.is_some_and(|before| is_outdated(&configured, &age, before, catalog)) {
            return None;
        }
        configured.insert(MODIFIED.to_owned(), u128::try_from(*age.start()).unwrap_or(0));
    }

    let gone = before.into_iter().flat_map(entries).map(|(name, _)| name);
    let gone = gone.filter(|name| !configured.contains_key(*name));
    let (routes, providers): (Vec<&str>, Vec<&str>) =
        gone.map(String::as_str).partition(|name| name.starts_with(ROUTE));
    steps.extend(routes.iter().map(|name| Step::DeleteRoute(name[ROUTE.len()..].to_owned())));
    steps.extend(providers.iter().map(|name| Step::DeleteProvider(name[PROVIDER.len()..].to_owned())));
    Some((steps, configured))
}

/// True if a node has applied different entries from a newer file. Ignores future timestamps, which would make every
/// edit look stale.
fn is_outdated(edit: &Configured, age: &RangeInclusive<i64>, before: &Configured, catalog: &Catalog) -> bool {
    let modified_ms = |configured: &Configured| i64::try_from(*configured.get(MODIFIED)?).ok();
    let is_later = |other: &&Configured| modified_ms(other).is_some_and(|ms| ms != *age.start() && age.contains(&ms));

    // The same file may come with other environment variables, such as a new key.
    modified_ms(before) != Some(*age.start())
        && catalog.all_configured().filter(is_later).any(|other| entries(other).ne(entries(edit)))
}

/// Returns the provider and route entries of a record.
fn entries(configured: &Configured) -> impl Iterator<Item = (&String, &u128)> {
    configured.iter().filter(|(name, _)| *name != MODIFIED && *name != INSTANCE)
}

/// Record key for the time of the last edit.
const MODIFIED: &str = "modification time";

/// Record key for a joining node's instance ID.
const INSTANCE: &str = "instance of the node";

/// Prefixes of the record keys.
const PROVIDER: &str = "provider ";
const ROUTE: &str = "route ";

fn name_of(step: &Step) -> String {
    match step {
        Step::PutProvider(provider) => format!("{PROVIDER}{}", provider.id),
        Step::DeleteProvider(id) => format!("{PROVIDER}{id}"),
        Step::PutRoute(name, _) | Step::DeleteRoute(name) => format!("{ROUTE}{name}"),
        Step::Note(_) => String::new(),
    }
}

/// Retries a change until it commits or fails permanently.
async fn until_taken(api_service: &ApiService, step: Step) -> Result<(), ProviderError> {
    let mut pause = PAUSE;
    loop {
        match make(api_service, &step).await {
            Err(ProviderError::Change(ChangeError::UnknownProvider | ChangeError::UnknownRoute)) => return Ok(()),
            Err(ProviderError::Change(ChangeError::Unavailable(reason @ ChangeFailure::UpgradePending))) => {
                tracing::warn!(name = name_of(&step), %reason, "deferring configured provider or route");
            }
            // Retry: the cluster may have no leader, or another node may have applied the same change first.
            Err(ProviderError::Change(ChangeError::Unavailable(_) | ChangeError::Superseded)) => {}
            made => return made,
        }
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(LONGEST_PAUSE);
    }
}

async fn make(api_service: &ApiService, step: &Step) -> Result<(), ProviderError> {
    let node = api_service.node();
    match step {
        Step::PutProvider(wanted) => {
            let ConfiguredProvider { id, provider, api_key, proxy_credentials } = &**wanted;
            let secrets = ProviderSecrets { api_key: api_key.as_ref(), proxy_credentials: proxy_credentials.as_ref() };
            if api_service.apply_provider(id, provider, secrets).await? {
                tracing::info!(provider = id, "applied configured provider");
            }
        }
        Step::PutRoute(name, route) => {
            if node.catalog().routes().get(name) != Some(route) {
                node.providers().put_route(name.clone(), route.clone()).await?;
            }
        }
        Step::DeleteRoute(name) => node.providers().delete_route(name.clone()).await?,
        Step::DeleteProvider(id) => node.providers().delete(id.clone()).await?,
        Step::Note(configured) => node.providers().record_configured(configured.clone()).await?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tollgate_config::{Config, Flags};

    use super::*;

    fn wanted(providers: &str, routes: &str) -> ConfiguredCatalog {
        let variables = [("TOLLGATE_PROVIDERS", providers), ("TOLLGATE_ROUTES", routes)];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        Config::load(&Flags::default(), variables).expect("it is a configuration").catalog
    }

    /// The steps of a node that applies `wanted`, and whose changes the catalog then has.
    fn steps(catalog: &mut Catalog, node: u64, wanted: ConfiguredCatalog, age: Option<RangeInclusive<i64>>) -> String {
        let fingerprint = |text: &[u8]| text.iter().fold(0, |sum: u128, byte| sum.wrapping_mul(31) + u128::from(*byte));
        let Some((steps, configured)) = plan(wanted, age, node, catalog, fingerprint) else { return "outdated".into() };
        catalog.note_configured(node, configured);
        let made = steps.into_iter().map(|step| match step {
            Step::PutProvider(provider) => {
                catalog.put_provider(&provider.id, provider.provider).expect("there is room");
                format!("+{}", provider.id)
            }
            Step::PutRoute(name, route) => {
                catalog.put_route(&name, route).expect("there is room");
                format!("+{name}")
            }
            Step::DeleteRoute(name) => format!("-{name} {}", catalog.remove_route(&name)),
            Step::DeleteProvider(id) => format!("-{id} {}", catalog.remove_provider(&id).is_some()),
            Step::Note(_) => unreachable!("it is noted in the end"),
        });
        made.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn what_has_changed_in_the_configuration_is_applied_and_nothing_else() {
        let mut catalog = Catalog::default();
        let both =
            || wanted("[{kind: openai, api_key: a}, {kind: anthropic}]", "[{name: a, providers: [{id: anthropic}]}]");
        let one = || wanted("[{kind: openai, api_key: b}]", "[{name: b, providers: [{id: openai}]}]");
        for (claim, node, configuration, expected) in [
            ("the first", 1, both(), "+openai +anthropic +a"),
            ("a restart", 1, both(), ""),
            ("another node, which has the same", 2, both(), ""),
            ("another key, and fewer", 1, one(), "+openai +b -a true -anthropic true"),
            ("the other node", 2, one(), "+openai +b -a false -anthropic false"),
            ("one that names nothing", 1, ConfiguredCatalog::default(), "-b true -openai true"),
        ] {
            assert_eq!(steps(&mut catalog, node, configuration, None), expected, "{claim}");
        }
    }

    #[test]
    fn a_provider_follows_its_proxy_password() {
        let mut catalog = Catalog::default();
        let routes = "[{name: a, providers: [{id: openai}]}, {name: b, providers: [{id: gemini}]}]";
        for (password, expected) in [("x", "+openai +gemini +a +b"), ("x", ""), ("y", "+openai")] {
            let providers = format!("[{{kind: openai, proxy: 'http://u:{password}@localhost'}}, {{kind: gemini}}]");
            assert_eq!(steps(&mut catalog, 1, wanted(&providers, routes), None), expected);
        }
    }

    #[test]
    fn an_edit_that_is_older_than_a_different_one_changes_nothing() {
        let mut catalog = Catalog::default();
        for (claim, node, key, age, expected) in [
            ("the first", 1, "a", Some(10..=99), "+openai"),
            ("the first of another node", 2, "a", Some(5..=99), ""),
            ("an edit", 1, "c", Some(30..=99), "+openai"),
            ("the file of before", 1, "a", Some(10..=99), "outdated"),
            ("an edit in between, at the other node", 2, "b", Some(20..=99), "outdated"),
            ("a touch is no edit", 2, "a", Some(90..=99), ""),
            ("an earlier copy of the last edit", 2, "c", Some(29..=99), "+openai"),
            ("the same file with other variables", 2, "d", Some(29..=99), "+openai"),
            ("by force", 1, "a", None, "+openai"),
            ("by a clock that is far ahead", 1, "e", Some(900..=900), "+openai"),
            ("when it is set right", 1, "f", Some(40..=99), "+openai"),
        ] {
            let configuration = wanted(&format!("[{{kind: openai, api_key: {key}}}]"), "[]");
            assert_eq!(steps(&mut catalog, node, configuration, age), expected, "{claim}");
        }
    }
}
