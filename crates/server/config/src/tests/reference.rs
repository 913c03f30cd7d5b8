//! Generates the configuration reference, and checks the defaults that it states.

mod keys;

use serde_json::Value;
use tollgate_alerts::Signal;
use tollgate_test_support::generated::{assert_page, code_list, table};

use self::keys::Key;
use super::Files;
use crate::{Config, Flags, environment, legacy_optimizer_variables};

/// A configuration that has each optional section, with only its required keys. Every chosen name is `a`.
const SECTIONS: &str = "
rate_limits: {a: {requests_per_minute: 60}}
limits: [{name: b, rate: 1000, per: 1s, slices: {}}]
providers: [{kind: openai}]
routes: [{name: a, providers: [{id: openai}]}]
redis: {url: 'redis://localhost'}
resp: {address: 'localhost:6380'}
rls: {address: 'localhost:8081'}
tracing: {endpoint: 'http://localhost'}
load: {signal: processor, from: 50, to: 90}
alerts:
  receivers:
    pagerduty: {routing_key: a}
    email: {smtp: 'smtp://localhost', from: a@example.org, to: [b@example.org]}
  rules: {a: {metric: redis_latency, fire: 9}}
";

#[test]
fn the_reference_is_current() {
    let root = keys::root();
    let (general, sections): (Vec<_>, Vec<_>) = root.nested.iter().partition(|key| key.nested.is_empty());
    let mut blocks = vec!["## General".to_owned(), key_table(&general)];
    for section in sections {
        blocks.extend([format!("## `{}`", section.path), section.description.clone()]);
        blocks.extend(section.default.iter().map(|default| format!("Default: `{default}`.")));
        blocks.push(key_table(&section.descendants()));
        if section.path == "alerts" {
            blocks.push(format!("The alert metrics are {}.", code_list(Signal::ALL.map(Signal::name))));
        }
    }

    let aliases = environment::ALIASES.map(|(name, path)| (name.to_owned(), path));
    let legacy = legacy_optimizer_variables::KEYS
        .map(|(name, path, _)| (format!("{}{name}", legacy_optimizer_variables::PREFIX), path));
    let rows =
        aliases.into_iter().chain(legacy).map(|(name, path)| [format!("`{name}`"), format!("`{}`", path.join("."))]);
    blocks.extend(["## Variable aliases".to_owned(), table(["Variable", "Key"], rows)]);
    assert_page("configuration", &blocks);
}

fn key_table(keys: &[&Key]) -> String {
    let row = |key: &&Key| {
        let default = match &key.default {
            Some(value) => format!("`{value}`"),
            // The API can take a name from the URL path, so its type does not require one.
            None if key.is_required || key.path.ends_with("[].name") => "required".to_owned(),
            None => String::new(),
        };
        [format!("`{}`", key.path), key.type_name.clone(), default, key.description.replace(" Required.", "")]
    };
    table(["Key", "Type", "Default", "Description"], keys.iter().map(row))
}

#[test]
fn setting_a_documented_default_changes_nothing() {
    let files = Files::new();
    let load = |document: &Value| {
        let flags = Flags { config: Some(files.write("t.yaml", document.to_string())), ..Flags::default() };
        Config::load(&flags, []).map(|config| {
            format!("{:?}", Config { modified_ms: None, provenance: crate::Provenance::default(), ..config })
        })
    };

    let root = keys::root();
    let mut wrong = Vec::new();
    let defaults: Vec<_> =
        root.descendants().into_iter().filter_map(|key| Some((&key.path, key.default.as_ref()?))).collect();
    // The proxy applies the default of `attempts`, so a loaded configuration does not show it.
    for (path, default) in defaults.iter().filter(|(path, _)| *path != "routes[].attempts") {
        let mut document = yaml(if path.contains('.') { SECTIONS } else { "{}" });
        let implicit = load(&document).expect("the configuration is valid");
        *value_at(&mut document, path) = yaml(default);
        match load(&document) {
            Ok(explicit) if explicit == implicit => {}
            Ok(_) => wrong.push(format!("the default of {path} is not {default}")),
            Err(error) => wrong.push(format!("{path}: {error}")),
        }
    }
    assert!(!defaults.is_empty() && wrong.is_empty(), "{wrong:#?}");
}

fn value_at<'a>(document: &'a mut Value, path: &str) -> &'a mut Value {
    path.replace("<name>", "a").split('.').fold(document, |value, key| match key.strip_suffix("[]") {
        Some(list) => &mut value[list][0],
        None => &mut value[key],
    })
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}
