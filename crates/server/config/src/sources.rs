//! Merges defaults, the file, environment variables and flags into one configuration.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use tollgate_api::FieldError;
use tollgate_limiter::{Limit, MAX_LIMITS};
use tollgate_yaml::{Node, Place, SourceError as ConfigError, Value};

use super::document::Document;
use super::environment::Environment;
use super::{
    Config, ConfiguredCatalog, Flags, Lines, LogFormat, Provenance, Rls, legacy_limiter_variables,
    legacy_optimizer_variables, meaning, secret_file, text_file,
};

/// Maximum size of the configuration file. It bounds memory use and is far above any realistic size.
const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// The tiers used if the file omits `rate_limits`. They are part of the tree, so a variable can override one value.
const DEFAULT_TIERS: &str = "
basic: {requests_per_minute: 100, burst_limit: 20}
pro: {requests_per_minute: 500, burst_limit: 100}
enterprise: {requests_per_minute: 1000, burst_limit: 200}
";

/// The sources of a configuration. The file is reread on every load.
#[derive(Clone, Debug)]
pub(super) struct Sources {
    file: Option<Arc<PathBuf>>,
    environment: Environment,
    flags: Flags,
}

impl Sources {
    /// Captures the flags and variables, and selects the configuration file.
    ///
    /// # Errors
    /// Fails if a setting's variable is not UTF-8.
    pub(super) fn new(
        flags: &Flags,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        let environment = Environment::collect(variables)?;
        let file = flags.config.as_ref().or(environment.file.as_ref()).cloned().map(Arc::new);
        Ok(Self { file, environment, flags: flags.clone() })
    }

    /// Loads the configuration.
    ///
    /// # Errors
    /// Returns the first configuration error.
    pub(super) fn read(self, has_run_with: fn(&Config) -> bool) -> Result<Config, ConfigError> {
        let text = self.file_text()?;
        self.parse(text.as_deref(), has_run_with)
    }

    /// Reloads the configuration. Rejects a blank file: writers often truncate a file first, and reloading at that
    /// moment would delete all of its limits.
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the file is blank.
    pub(super) fn reread(mut self) -> Result<Config, ConfigError> {
        self.flags.force = false;
        let text = self.file_text()?;
        match (&self.file, &text) {
            (Some(file), Some(text)) if text.trim_ascii().is_empty() => {
                let problem = "is empty: to use the defaults, add at least a comment";
                Err(ConfigError::new(Place::File(Arc::clone(file)), problem))
            }
            _ => self.parse(text.as_deref(), |_| false),
        }
    }

    /// Finds `log.format` without validating anything else.
    pub(super) fn guess_log_format(&self) -> LogFormat {
        let in_file = || {
            // A pipe cannot be read twice.
            self.file.as_ref().filter(|file| file.is_file())?;
            Some(LogFormat::scan(&self.file_text().ok()??))
        };
        match self.environment.value("TOLLGATE_LOG__FORMAT") {
            Some("json") => LogFormat::Json,
            Some(_) => LogFormat::Text,
            None => in_file().unwrap_or_default(),
        }
    }

    fn file_text(&self) -> Result<Option<String>, ConfigError> {
        let read = |file: &Arc<PathBuf>| {
            text_file::read(file, MAX_FILE_BYTES)
                .map_err(|error| ConfigError::new(Place::of_file(file, None), error.to_string()))
        };
        self.file.as_ref().map(read).transpose()
    }

    fn parse(self, text: Option<&str>, has_run_with: fn(&Config) -> bool) -> Result<Config, ConfigError> {
        let (tree, mut warnings) = self.tree(text)?;
        let provenance = self.provenance(&tree, text);
        let at_its_place = |error: FieldError| tree.locate(error);
        meaning::check_sections(&tree).map_err(at_its_place)?;
        let mut document: Document = tree.read()?;
        let has_number = tree.at(&["cluster", "node"]).is_some();
        document.cluster.number_by_pod(has_number).map_err(|error| at_its_place(error.within("cluster")))?;
        document.check().map_err(at_its_place)?;
        warnings.extend(document.rls.as_ref().and_then(Rls::warning));
        warnings.extend(document.circuit_breaker.warning());
        warnings.extend(document.alerts.warnings());
        warnings.extend(document.batch_scheduling.map(|_| "batch_scheduling has no effect; remove it".to_owned()));
        let limits = document.limits().map_err(at_its_place)?;
        let catalog = document.catalog().map_err(at_its_place)?;
        let total = limits.len() + catalog.limit_count();
        if total > MAX_LIMITS {
            let problem = format!(
                "a cluster can have at most {MAX_LIMITS} limits, but these make {total} with the tiers and the providers' limits"
            );
            return Err(at_its_place(FieldError::new("limits", problem)));
        }

        let listed = document.listed(&limits);
        meaning::check_replacements(listed, &limits).map_err(at_its_place)?;
        if document.jobs.groups == 0 {
            meaning::check_without_jobs(listed).map_err(at_its_place)?;
        }
        let mistakes: Vec<_> = meaning::mistakes(listed).map(at_its_place).collect();
        warnings.extend(meaning::warnings(listed).map(|doubt| at_its_place(doubt).to_string()));

        let config = Config { catalog, provenance, ..self.config(document, limits, warnings) };
        let is_new = |mistake: &ConfigError| !matches!(mistake.place, Place::Line { .. });
        let tolerates = mistakes.is_empty() || has_run_with(&config);
        mistakes.into_iter().find(|mistake| !tolerates || is_new(mistake)).map_or(Ok(config), Err)
    }

    /// Returns the merged tree, and a warning for each setting that has no effect.
    fn tree(&self, text: Option<&str>) -> Result<(Node, Vec<String>), ConfigError> {
        let mut tree = match self.file.as_ref().zip(text) {
            Some((file, text)) => file_tree(file, text)?,
            None => Node::empty(Place::Default),
        };
        for (section, key) in [("log", "filter"), ("resp", "address"), ("rls", "address")] {
            tree.expand(section, key).map_err(|error| tree.locate(error))?;
        }
        let mut warnings = self.environment.warnings.clone();
        warnings.extend(legacy_limiter_variables::set_limit(&self.environment, &mut tree)?);
        set_default_tiers(&mut tree)?;
        legacy_optimizer_variables::set_keys(&self.environment, &mut tree)?;
        self.environment.apply(&mut tree)?;
        legacy_limiter_variables::set_expiry(&self.environment, &mut tree)?;
        self.flags.apply(&mut tree)?;
        secret_file::read_all(&mut tree)?;
        Ok((tree, warnings))
    }

    fn provenance(&self, tree: &Node, text: Option<&str>) -> Provenance {
        let is_stated = |key: &&str| tree.at(&key.split('.').collect::<Vec<_>>()).is_some_and(is_stated);
        let mut defaults = Node::empty(Place::Default);
        let built_in =
            set_default_tiers(&mut defaults).ok().and_then(|()| defaults.read::<Document>().ok()?.limits().ok());
        Provenance {
            file: self.file.as_deref().cloned(),
            lines: Lines::of(text.unwrap_or_default()),
            is_forced: self.flags.force,
            built_in: built_in.expect("the built-in tiers are valid"),
            stated: Provenance::KEYS.into_iter().filter(is_stated).collect(),
        }
    }

    fn modified_ms(&self) -> Option<i64> {
        let file = self.file.as_ref().filter(|_| !self.flags.force)?;
        let modified = file.metadata().and_then(|metadata| metadata.modified()).ok()?;
        Some(jiff::Timestamp::try_from(modified).ok()?.as_millisecond())
    }

    fn config(self, document: Document, limits: Vec<Limit>, warnings: Vec<String>) -> Config {
        Config {
            http: document.http,
            resp: document.resp,
            rls: document.rls,
            hosts: document.hosts,
            cors: document.cors,
            console: document.console,
            scripts: document.scripts,
            trusted_proxies: document.trusted_proxies,
            forward_auth: document.forward_auth,
            connections: document.connections,
            audit: document.audit,
            auth: document.auth,
            tls: document.tls,
            data: document.data,
            cluster: document.cluster,
            max_buckets: document.max_buckets,
            max_memory: document.max_memory.map(|size| size.as_u64()),
            inline_limits: document.inline_limits,
            limits,
            modified_ms: self.modified_ms(),
            provenance: Provenance::default(),
            catalog: ConfiguredCatalog::default(),
            secrets: document.secrets,
            llm: document.llm,
            redis: document.redis,
            circuit_breaker: document.circuit_breaker,
            jobs: document.jobs,
            webhooks: document.webhooks,
            queue: document.queue,
            load: document.load,
            modes: document.modes,
            penalty: document.penalty,
            alerts: document.alerts,
            metrics: document.metrics,
            tracing: document.tracing,
            log: document.log,
            warnings,
            sources: self,
        }
    }
}

/// Returns whether a value, or a part of it, comes from the user. A key without a value may be the end of a cut-off file.
fn is_stated(node: &Node) -> bool {
    match &node.value {
        Value::Null => false,
        Value::Map(entries) if entries.iter().any(|(_, node)| is_stated(node)) => true,
        _ => !matches!(node.place, Place::Default),
    }
}

fn file_tree(file: &Arc<PathBuf>, text: &str) -> Result<Node, ConfigError> {
    let tree = tollgate_yaml::read_file(file, text)?;
    match &tree.value {
        Value::Map(_) => Ok(tree),
        _ => Err(ConfigError::new(tree.place, "must be a map of settings, such as `http: 127.0.0.1:8080`")),
    }
}

fn set_default_tiers(tree: &mut Node) -> Result<(), ConfigError> {
    if tree.get("rate_limits").is_some() {
        return Ok(());
    }
    let tiers = Node::unparsed(Place::Default, DEFAULT_TIERS);
    tree.set(&["rate_limits"], tiers).map_err(|error| ConfigError::of_key(Place::Default, error))
}
