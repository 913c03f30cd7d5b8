//! Builds rules from the text of their files.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use tollgate_yaml::{Node, SourceError};

use super::fields::{DESCRIPTOR, Fields, RATE_LIMIT, REPLACES, ROOT};
use super::rate::{Rate, TimeUnit};
use super::rules::{Descriptor, Domain, Level, Rule, Rules};

const EMPTY_DOMAIN: &str = "config file cannot have empty domain";

/// The policy for a domain that several files define.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RepeatedDomains {
    /// The second definition is an error.
    Reject,
    /// The domain has the top-level descriptors of all its files.
    Merge,
}

/// An invalid rules file.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{file}: {message}")]
pub struct RulesError {
    /// The file's name, with the line and column of a syntax error.
    file: String,
    message: String,
}

impl Rules {
    /// Parses files, each given as its name and its text.
    ///
    /// # Errors
    /// Returns the first error in the first invalid file.
    pub(crate) fn parse(files: &[(String, String)], repeated: RepeatedDomains) -> Result<Self, RulesError> {
        let mut rules = Self::default();
        for (file, text) in files {
            let documents = tollgate_yaml::read_documents(&Arc::new(PathBuf::from(file)), text)
                .map_err(|SourceError { place, problem }| RulesError { file: place.to_string(), message: problem })?;
            let warnings =
                rules.add_file(&documents, repeated).map_err(|message| RulesError { file: file.clone(), message })?;
            rules.warnings.extend(warnings.iter().map(|warning| format!("{file}: {warning}")));
        }

        // Any file can supply the limits of a merged domain.
        let limited: BTreeSet<_> =
            rules.all.iter().filter(|rule| rule.rate.is_some()).map(|rule| &rule.domain).collect();
        let unlimited = rules.domains.keys().filter(|name| !limited.contains(name));
        rules
            .warnings
            .extend(unlimited.map(|name| format!("domain '{name}' has no limits, so its rules deny nothing")));
        Ok(rules)
    }

    /// Adds the domains of a file, and returns its warnings.
    fn add_file(&mut self, documents: &[Node], repeated: RepeatedDomains) -> Result<Vec<String>, String> {
        if documents.is_empty() {
            return Err(EMPTY_DOMAIN.to_owned());
        }

        let mut warnings = Vec::new();
        for document in documents {
            let root = Fields::new(document, &ROOT, &mut warnings)?;
            let name = root.text("domain")?;
            if name.is_empty() {
                return Err(EMPTY_DOMAIN.to_owned());
            }
            if repeated == RepeatedDomains::Reject && self.domains.contains_key(name) {
                return Err(format!("duplicate domain '{name}' in config file"));
            }
            let empty = || Domain { name: name.to_owned(), top: Level::default() };
            let domain = self.domains.entry(name.to_owned()).or_insert_with(empty);
            Builder { domain: name, rules: &mut self.all, warnings: &mut warnings }.add_descriptors(
                &mut domain.top,
                &root,
                "",
            )?;
        }
        Ok(warnings)
    }
}

/// Collects the rules and warnings of one domain.
struct Builder<'a> {
    domain: &'a str,
    rules: &'a mut Vec<Rule>,
    warnings: &'a mut Vec<String>,
}

impl Builder<'_> {
    /// Adds the descriptors of `parent` to `level`. `path` leads to the level, and is empty or ends with a dot.
    fn add_descriptors(&mut self, level: &mut Level, parent: &Fields<'_>, path: &str) -> Result<(), String> {
        for node in parent.maps("descriptors")? {
            let fields = Fields::new(node, &DESCRIPTOR, self.warnings)?;
            let composite = match (fields.text("key")?, fields.text("value")?) {
                ("", _) => return Err("descriptor has empty key".to_owned()),
                (key, "") => key.to_owned(),
                (key, value) => format!("{key}_{value}"),
            };
            if level.get(composite.as_bytes()).is_some() {
                return Err(format!("duplicate descriptor composite key '{}.{path}{composite}'", self.domain));
            }

            let rule = self.add_rule(&fields, format!("{path}{composite}"))?;
            let share_threshold = fields.flag("share_threshold")?;
            if share_threshold && !composite.contains('*') {
                return Err(format!(
                    "share_threshold can only be used with wildcard values (containing '*'), but found key '{composite}'"
                ));
            }

            let mut children = Level::default();
            self.add_descriptors(&mut children, &fields, &format!("{path}{composite}."))?;
            let (detailed_metric, value_to_metric) = (fields.flag("detailed_metric")?, fields.flag("value_to_metric")?);
            level.add(Descriptor { composite, rule, detailed_metric, share_threshold, value_to_metric, children });
        }
        Ok(())
    }

    /// Adds the descriptor's rule, if it has one, and returns its index.
    fn add_rule(&mut self, descriptor: &Fields<'_>, path: String) -> Result<Option<usize>, String> {
        let (shadow_mode, quota_mode) = (descriptor.flag("shadow_mode")?, descriptor.flag("quota_mode")?);
        let metadata = descriptor.object("metadata")?;
        let Some(node) = descriptor.get("rate_limit") else {
            if descriptor.has("rate_limit") {
                self.warnings.push(format!("'{path}' has an empty rate_limit, so it is not limited"));
            } else if shadow_mode || quota_mode {
                self.warnings
                    .push(format!("'{path}' has no rate_limit, so its shadow_mode or quota_mode has no effect"));
            }
            return Ok(None);
        };

        let limit = Fields::new(node, &RATE_LIMIT, self.warnings)?;
        let (rate, name) = (rate(&limit)?, limit.text("name")?);
        let replaced = |node: &Node| match Fields::new(node, &REPLACES, self.warnings)?.text("name")? {
            "" => Err("should not have an empty replaces entry".to_owned()),
            other if other == name => Err("replaces should not contain name of same descriptor".to_owned()),
            other => Ok(other.to_owned()),
        };
        let replaces = limit.maps("replaces")?.iter().map(replaced).collect::<Result<_, _>>()?;
        let (domain, name) = (self.domain.to_owned(), name.to_owned());
        let count_denied = limit.get("count_denied").is_none() || limit.flag("count_denied")?;
        self.rules.push(Rule { domain, path, rate, name, replaces, shadow_mode, quota_mode, count_denied, metadata });
        Ok(Some(self.rules.len() - 1))
    }
}

/// Returns the rate of a `rate_limit` section, or `None` if it is unlimited.
fn rate(limit: &Fields<'_>) -> Result<Option<Rate>, String> {
    let (unit, requests) = (limit.text("unit")?, limit.count("requests_per_unit")?.unwrap_or(0));
    let (algorithm, burst) = (limit.text("algorithm")?, limit.count("burst_limit")?);
    match (limit.flag("unlimited")?, TimeUnit::from_name(unit)) {
        (true, Some(_)) => Err("should not specify rate limit unit when unlimited".to_owned()),
        (true, None) if algorithm.is_empty() && burst.is_none() => Ok(None),
        (true, None) => Err("should not specify algorithm or burst_limit when unlimited".to_owned()),
        (false, None) => Err(format!("invalid rate limit unit '{unit}'")),
        (false, Some(unit)) => Rate::new(requests, unit, algorithm, burst).map(Some),
    }
}
