//! Checks the keys of a map in a rules file, and reads its values by type.

use serde_json::{Map, Value as Json};
use tollgate_yaml::{Node, Value};

use super::values::{shown, text_of, to_json};

/// A kind of map, and the keys that it takes.
pub(super) struct Section {
    place: &'static str,
    keys: &'static [&'static str],
}

pub(super) const ROOT: Section = Section { place: "at the top level", keys: &["domain", "descriptors"] };
pub(super) const DESCRIPTOR: Section = Section {
    place: "in a descriptor",
    keys: &[
        "key",
        "value",
        "rate_limit",
        "descriptors",
        "shadow_mode",
        "quota_mode",
        "detailed_metric",
        "value_to_metric",
        "share_threshold",
        "metadata",
    ],
};
pub(super) const RATE_LIMIT: Section = Section {
    place: "under rate_limit",
    keys: &["unit", "requests_per_unit", "unlimited", "name", "replaces", "algorithm", "burst_limit", "count_denied"],
};
pub(super) const REPLACES: Section = Section { place: "under replaces", keys: &["name"] };

/// The reference service ignores a known key in the wrong section. Ignoring one of these would drop or change a limit.
const NEVER_IGNORED: [&str; 7] =
    ["descriptors", "rate_limit", "unit", "requests_per_unit", "algorithm", "burst_limit", "count_denied"];

/// A map whose keys are valid.
pub(super) struct Fields<'a>(&'a Node);

impl<'a> Fields<'a> {
    /// Checks `node` as a map of `section`, and adds a warning for each key that has no effect there.
    pub(super) fn new(node: &'a Node, section: &Section, warnings: &mut Vec<String>) -> Result<Self, String> {
        let Value::Map(entries) = &node.value else {
            return Err(format!(
                "error loading config file: expected a map {}, found '{}'",
                section.place,
                shown(node)
            ));
        };
        for key in entries.iter().map(|(key, _)| key.as_str()) {
            if section.keys.contains(&key) {
                continue;
            }

            let home = [DESCRIPTOR, RATE_LIMIT, ROOT].into_iter().find(|home| home.keys.contains(&key));
            let home = home.ok_or_else(|| format!("config error, unknown key '{key}'"))?;
            let misplaced = format!("key '{key}' has no effect {}: it belongs {}", section.place, home.place);
            if NEVER_IGNORED.contains(&key) {
                return Err(format!("config error, {misplaced}"));
            }
            if !warnings.contains(&misplaced) {
                warnings.push(misplaced);
            }
        }
        Ok(Self(node))
    }

    /// Returns the value of `key`, unless it is missing or null.
    pub(super) fn get(&self, key: &str) -> Option<&'a Node> {
        self.0.get(key).filter(|node| !matches!(node.value, Value::Null))
    }

    /// Returns whether `key` is present, even without a value.
    pub(super) fn has(&self, key: &str) -> bool {
        self.0.get(key).is_some()
    }

    pub(super) fn text(&self, key: &str) -> Result<&'a str, String> {
        self.get(key).map_or(Ok(""), |node| text_of(node).ok_or_else(|| wrong_type(key, "a string", node)))
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, String> {
        let Some(node) = self.get(key) else { return Ok(false) };
        to_json(node).as_bool().ok_or_else(|| wrong_type(key, "true or false", node))
    }

    pub(super) fn count(&self, key: &str) -> Result<Option<u32>, String> {
        let Some(node) = self.get(key) else { return Ok(None) };
        let count = to_json(node).as_u64().and_then(|count| u32::try_from(count).ok());
        count.map(Some).ok_or_else(|| wrong_type(key, "an unquoted integer from 0 to 4294967295", node))
    }

    pub(super) fn object(&self, key: &str) -> Result<Map<String, Json>, String> {
        let Some(node) = self.get(key) else { return Ok(Map::new()) };
        if let Json::Object(object) = to_json(node) { Ok(object) } else { Err(wrong_type(key, "a map", node)) }
    }

    pub(super) fn maps(&self, key: &str) -> Result<&'a [Node], String> {
        let Some(node) = self.get(key) else { return Ok(&[]) };
        let Value::List(items) = &node.value else { return Err(wrong_type(key, "a list", node)) };
        match items.iter().find(|item| !matches!(item.value, Value::Map(_))) {
            Some(item) => Err(format!("config error, yaml file contains list of type other than map: {}", shown(item))),
            None => Ok(items),
        }
    }
}

fn wrong_type(key: &str, expected: &str, found: &Node) -> String {
    format!("error loading config file: '{key}' must be {expected}, found '{}'", shown(found))
}
