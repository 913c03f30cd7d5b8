//! Parses the file of `limits put` and `what-if`, and locates errors in it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Map, Value as Json};
use tollgate_api::{Algorithm, FieldError, LimitDocument, LimitSource, Problem, integer};
use tollgate_yaml::{Node, SourceError, Value};

use super::{Failure, limit_file};
use crate::Error;

/// The keys of a file with several limits.
const LIST_KEYS: [&str; 2] = ["limits", "rate_limits"];

const BOOLEAN_FIELDS: [&str; 4] = ["shadow", "adaptive", "shared_strict", "record"];

/// The limits of a file.
pub(super) struct LimitFile {
    /// Each limit comes after those that it replaces.
    pub(super) entries: Vec<Entry>,
    /// True if the file has `limits` or `rate_limits`, and false if it is one limit.
    pub(super) is_list: bool,
    name: Arc<PathBuf>,
    text: String,
}

/// One limit of a file.
pub(super) struct Entry {
    pub(super) document: LimitDocument,
    /// The field that holds it, such as `limits[2]`. It is empty for a single limit.
    place: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default)]
    limits: Vec<LimitDocument>,
    #[serde(default)]
    rate_limits: BTreeMap<String, Tier>,
}

/// A tier, as in the configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a tier: requests_per_minute and burst_limit")]
struct Tier {
    #[serde(deserialize_with = "integer::whole")]
    requests_per_minute: u64,
    #[serde(default, deserialize_with = "integer::some_whole")]
    burst_limit: Option<u64>,
    #[serde(default)]
    adaptive: bool,
}

impl LimitFile {
    /// Reads a YAML or JSON file, or standard input for `-`.
    ///
    /// # Errors
    /// [`Failure::Unreadable`] and [`Failure::NotALimit`].
    pub(super) fn read(file: &str) -> Result<Self, Failure> {
        let text =
            limit_file::read_text(file).map_err(|source| Failure::Unreadable { file: file.to_owned(), source })?;
        Self::parse(if file == limit_file::STANDARD_INPUT { "<stdin>" } else { file }, text).map_err(not_a_limit)
    }

    fn parse(file: &str, text: String) -> Result<Self, SourceError> {
        let name = Arc::new(PathBuf::from(file));

        // The largest lists that `tollgate limits --json` prints exceed the YAML parser's budget.
        let printed = serde_json::from_str::<List>(&text).ok();
        if let Some(list) = printed.filter(|list| !list.limits.is_empty() && list.rate_limits.is_empty()) {
            return Ok(Self { entries: list.entries(), is_list: true, name, text });
        }

        let tree = tollgate_yaml::read_file(&name, &text)?;
        let is_list = LIST_KEYS.iter().any(|key| tree.get(key).is_some());
        let entries = if is_list { list(&tree)? } else { vec![single(&tree, &text)?] };
        Ok(Self { entries, is_list, name, text })
    }

    /// The limits that can be saved. A printed list also has those of providers.
    pub(super) fn own_entries(&self) -> Vec<&Entry> {
        let is_of_provider =
            |limit: &LimitDocument| limit.source == Some(LimitSource::Provider) && limit.name.contains('/');
        self.entries.iter().filter(|entry| !(self.is_list && is_of_provider(&entry.document))).collect()
    }

    /// Creates an error about the file as a whole.
    pub(super) fn failure(&self, problem: &str) -> Failure {
        Failure::NotALimit { file: self.name.display().to_string(), problem: problem.to_owned() }
    }

    /// Adds the line to a node's rejection of a limit. `find` maps the start of its field, such as `limits[2]`, to the
    /// limit that was sent there, and returns the rest.
    pub(super) fn locate<'a>(&self, error: Error, find: impl Fn(&str) -> Option<(&'a Entry, &str)>) -> Failure {
        let locate = || {
            let Error::Refused(Problem { status: status @ (400 | 409), field: Some(field), detail, .. }) = &error
            else {
                return None;
            };
            let (entry, rest) = find(field)?;
            let problem =
                detail.strip_prefix(field.as_str()).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(detail);
            let advice = if *status == 409 { "; nothing was saved: if you mean that, pass --force" } else { "" };
            let own = FieldError::new(rest.trim_start_matches('.'), format!("{problem}{advice}"));
            let tree = tollgate_yaml::read_file(&self.name, &self.text).ok()?;
            Some(tree.locate(if entry.place.is_empty() { own } else { own.within(&entry.place) }))
        };
        locate().map_or(Failure::Call(error), not_a_limit)
    }
}

/// Splits a field such as `limits[2].rate` into the entry at that index of the list `key`, and the rest.
pub(super) fn indexed<'a, 'f>(entries: &[&'a Entry], key: &str, field: &'f str) -> Option<(&'a Entry, &'f str)> {
    let (index, rest) = field.strip_prefix(key)?.strip_prefix('[')?.split_once(']')?;
    Some((entries.get(index.parse::<usize>().ok()?)?, rest))
}

fn not_a_limit(SourceError { place, problem }: SourceError) -> Failure {
    Failure::NotALimit { file: place.to_string(), problem }
}

fn single(tree: &Node, text: &str) -> Result<Entry, SourceError> {
    if matches!(tree.value, Value::List(_)) {
        return Err(tree.locate(FieldError::new("", "is a list: write the key `limits:` above it")));
    }
    let document: LimitDocument = tree.read().or_else(|error| {
        let is_of_type = ["must be a string", "must be true or false"].iter().any(|it| error.problem.contains(it));
        is_of_type.then(|| leniently(text)).flatten().ok_or(error)
    })?;
    if document.name.is_empty() {
        return Err(tree.locate(FieldError::new("", "the limit needs a `name`")));
    }
    Ok(Entry { document, place: String::new() })
}

/// A single limit may have a number for a string, and `yes` or `no` in a boolean field.
fn leniently(text: &str) -> Option<LimitDocument> {
    let strict = || serde_saphyr::options! { strict_booleans: true };
    serde_saphyr::from_str_with_options(text, strict()).ok().or_else(|| {
        let lenient: Map<String, Json> = serde_saphyr::from_str(text).ok()?;
        let mut fields: Map<String, Json> = serde_saphyr::from_str_with_options(text, strict()).ok()?;
        fields.extend(lenient.into_iter().filter(|(name, _)| BOOLEAN_FIELDS.contains(&name.as_str())));
        serde_json::from_value(fields.into()).ok()
    })
}

fn list(tree: &Node) -> Result<Vec<Entry>, SourceError> {
    if let Value::Map(fields) = &tree.value
        && let Some((other, _)) = fields.iter().find(|(key, _)| !LIST_KEYS.contains(&key.as_str()))
    {
        let advice = match tree.get("taken_ms") {
            Some(_) => "for a backup, use `tollgate restore`",
            None => "copy those to a file of their own, or send SIGHUP to the node that this file configures",
        };
        let problem = format!("a list of limits can have only `limits` and `rate_limits`; {advice}");
        return Err(tree.locate(FieldError::new(other, problem)));
    }
    Ok(tree.read::<List>()?.entries())
}

impl List {
    fn entries(self) -> Vec<Entry> {
        let tier = |(name, Tier { requests_per_minute, burst_limit, adaptive }): (String, Tier)| Entry {
            place: format!("rate_limits.{name}"),
            document: LimitDocument {
                matches: [("tier".to_owned(), name.clone().into())].into(),
                by: vec!["user".to_owned()],
                algorithm: Some(Algorithm::TokenBucket),
                requests_per_minute: Some(requests_per_minute),
                name,
                burst_limit,
                adaptive: Some(adaptive),
                ..LimitDocument::default()
            },
        };
        let limit = |(index, document)| Entry { document, place: format!("limits[{index}]") };
        let limits = self.limits.into_iter().enumerate().map(limit);
        replaced_first(self.rate_limits.into_iter().map(tier).chain(limits).collect())
    }
}

/// Moves each limit behind those that it replaces. The members of a cycle come last, and the node rejects them.
fn replaced_first(entries: Vec<Entry>) -> Vec<Entry> {
    let places: BTreeMap<_, _> = entries.iter().zip(0..).map(|(entry, place)| (&entry.document.name, place)).collect();
    let (mut waiting, mut replacers) = (vec![0_usize; entries.len()], vec![Vec::new(); entries.len()]);
    for (place, entry) in entries.iter().enumerate() {
        for replaced in entry.document.replaced().iter().filter_map(|name| places.get(name)) {
            waiting[place] += 1;
            Vec::push(&mut replacers[*replaced], place);
        }
    }

    let mut order: Vec<_> = (0..entries.len()).filter(|place| waiting[*place] == 0).collect();
    let mut next = 0;
    while let Some(&placed) = order.get(next) {
        for &replacer in &replacers[placed] {
            waiting[replacer] -= 1;
            order.extend((waiting[replacer] == 0).then_some(replacer));
        }
        next += 1;
    }
    order.extend((0..entries.len()).filter(|place| waiting[*place] > 0));

    let mut entries: Vec<_> = entries.into_iter().map(Some).collect();
    order.into_iter().filter_map(|place| entries[place].take()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> String {
        let file = LimitFile::parse("limits.yaml", text.to_owned()).expect(text);
        file.entries.iter().map(|entry| entry.document.name.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_limit_comes_after_those_that_it_replaces() {
        for (limits, expected) in [
            ("{name: b}, {name: a}", "b a"),
            ("{name: vip, replaces: [pro, all]}, {name: pro, replaces: all}, {name: all}", "all pro vip"),
            ("{name: vip, replaces: stored}, {name: a}", "vip a"),
            ("{name: a, replaces: b}, {name: b, replaces: a}, {name: c}", "c a b"),
        ] {
            assert_eq!(names(&format!("limits: [{limits}]")), expected);
        }
    }

    #[test]
    fn only_a_backup_is_referred_to_restore() {
        for (text, expected) in [("{taken_ms: 1, limits: []}", "tollgate restore"), ("{data: d, limits: []}", "SIGHUP")]
        {
            let error = LimitFile::parse("limits.yaml", text.to_owned()).err().expect(text);
            assert!(error.problem.contains(expected), "{}", error.problem);
        }
    }

    #[test]
    fn a_single_limit_may_have_numbers_for_strings() {
        assert_eq!(names("{name: 2025, match: {user: [1, 2]}}"), "2025");
        assert_eq!(names("{name: a, shadow: yes}"), "a");
    }
}
