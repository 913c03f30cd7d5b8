//! The tree of descriptors, and how the entries of a request select a rule and a bucket.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use smallvec::SmallVec;
use tollgate_limiter::Grouping;

use super::paths::{is_path_key, spellings};
use super::rate::Rate;
use crate::messages::REMOTE_ADDRESS;

/// The key and the value of a request's descriptor entry. Values come from visitors and need not be UTF-8.
pub(crate) type Entry<'a> = (&'a [u8], &'a [u8]);

/// The name of a bucket or a metric. Typical names need no allocation.
pub(crate) type Name = SmallVec<u8, 128>;

/// The rules of all domains.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub(super) domains: BTreeMap<String, Domain>,
    pub(super) all: Vec<Rule>,
    pub(super) warnings: Vec<String>,
}

impl Rules {
    /// Finds a domain by its name.
    pub(crate) fn domain(&self, name: &str) -> Option<&Domain> {
        self.domains.get(name)
    }

    /// Finds the rule and the bucket of a descriptor. A path gets the rule of another spelling if that is stricter.
    pub(crate) fn find(&self, domain: &Domain, entries: &[Entry<'_>]) -> Option<Match> {
        let mut strictest = domain.find(entries, None);
        let is_path = |(key, value): &Entry<'_>| is_path_key(key) && value.starts_with(b"/");
        let Some(place) = entries.iter().position(is_path) else { return strictest };

        let rule = |found: Option<&Match>| Some(&self.all[found?.rule?]);
        for spelling in spellings(entries[place].1) {
            let other = domain.find(entries, Some((place, spelling.as_bytes())));
            if rule(other.as_ref()).is_some_and(|other| other.is_stricter_than(rule(strictest.as_ref()))) {
                strictest = other;
            }
        }
        strictest
    }

    /// Returns the number of domains.
    pub fn domains(&self) -> usize {
        self.domains.len()
    }

    /// Returns the number of descriptors that have a `rate_limit`.
    pub fn limits(&self) -> usize {
        self.all.len()
    }

    /// Returns all rules, in file order.
    pub(crate) fn all(&self) -> &[Rule] {
        &self.all
    }

    /// Describes the settings that have no effect, but that the reference service accepts.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

/// The limit of a descriptor.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    /// The name of its domain.
    pub(crate) domain: String,
    /// The composite keys that lead to it, joined by dots.
    pub(crate) path: String,
    /// The rate; `None` if the rule is unlimited.
    pub(crate) rate: Option<Rate>,
    /// The name by which other rules replace this one; may be empty.
    pub(crate) name: String,
    /// The names of the rules that do not apply to a request that matches this one.
    pub(crate) replaces: Vec<String>,
    /// The rule counts hits but never denies.
    pub(crate) shadow_mode: bool,
    /// The rule denies a request only if all of the request's quota rules do.
    pub(crate) quota_mode: bool,
    /// The rule counts the hits of a denied request that states its cost.
    pub(crate) count_denied: bool,
    /// Dynamic metadata for requests within the limit.
    pub(crate) metadata: Map<String, Value>,
}

impl Rule {
    /// Returns whether the rule admits fewer hits in the long run than `other`. A shadow rule displaces no enforced one.
    fn is_stricter_than(&self, other: Option<&Self>) -> bool {
        let Some(own) = self.rate else { return false };
        let Some((other, rate)) = other.and_then(|other| Some((other, other.rate?))) else { return true };
        let scaled = |rate: Rate, by: Rate| i128::from(rate.requests_per_unit) * i128::from(by.unit.length_ns());
        (self.shadow_mode, scaled(own, rate)) < (other.shadow_mode, scaled(rate, own))
    }
}

/// The descriptors of one domain.
#[derive(Clone, Debug)]
pub(crate) struct Domain {
    pub(super) name: String,
    pub(super) top: Level,
}

/// The rule and the bucket of a request's descriptor.
#[derive(Debug)]
pub(crate) struct Match {
    /// The index in [`Rules::all`]; `None` if the request carries its own limit.
    pub(crate) rule: Option<usize>,
    /// Identifies the bucket among those of all domains. Usage is stored under its hash, so it must never change.
    pub(crate) bucket: Name,
    /// The name for metrics if it depends on the request. Otherwise it is empty, and [`Rule::path`] is the name.
    pub(crate) metric: Name,
}

impl Domain {
    /// Finds the rule at exactly the depth of `entries`. A match at one level is final: there is no backtracking.
    ///
    /// `respelled` has the place of an entry with a path, and a lowercase spelling to match in its place.
    fn find(&self, entries: &[Entry<'_>], respelled: Option<(usize, &[u8])>) -> Option<Match> {
        let mut path: SmallVec<(&Descriptor, Entry<'_>), 8> = SmallVec::new();
        for (place, &(key, value)) in entries.iter().enumerate() {
            let level = path.last().map_or(&self.top, |(parent, _)| &parent.children);
            path.push(match respelled {
                Some((at, spelling)) if at == place => {
                    let descriptor = level.find_spelling((key, value), spelling)?;
                    (descriptor, (key, descriptor.exact_value(key).unwrap_or(spelling)))
                }
                _ => (level.find((key, value))?, (key, value)),
            });
        }

        let (leaf, _) = path.last()?;
        let mut found = Match::new(&self.name, Some(leaf.rule?));
        let shows_value = |descriptor: &Descriptor| {
            (leaf.detailed_metric || descriptor.value_to_metric) && !descriptor.share_threshold
        };
        let is_detailed = path.iter().any(|(descriptor, _)| shows_value(descriptor));
        for &(descriptor, (key, value)) in &path {
            let configured = descriptor.composite.as_bytes();
            if descriptor.share_threshold {
                found.add_to_bucket(&[b"", configured]);
            } else if descriptor.exact_value(key).is_some() {
                found.add_to_bucket(&[key, value]);
            } else {
                found.add_entry_to_bucket((key, value));
            }
            if is_detailed {
                let text = String::from_utf8_lossy(value);
                let shown = tollgate_text::hide_secret(&String::from_utf8_lossy(key), &text);
                let value = if shown == text { value } else { shown.as_bytes() };
                let entry: Entry<'_> = if shows_value(descriptor) { (key, value) } else { (configured, b"") };
                add_to_metric(&mut found.metric, entry);
            }
        }
        Some(found)
    }

    /// Returns the bucket of a descriptor that carries its own limit, and the name of its metric without any value.
    ///
    /// As in the reference service, [`Match::metric`] has the values. No rule opts in to that, so it omits secrets.
    pub(crate) fn overridden(&self, entries: &[Entry<'_>]) -> (Match, Name) {
        let (mut found, mut keys) = (Match::new(&self.name, None), Name::new());
        for &(key, value) in entries {
            found.add_entry_to_bucket((key, value));
            let is_secret = tollgate_text::is_secret(&String::from_utf8_lossy(key), &String::from_utf8_lossy(value));
            add_to_metric(&mut found.metric, (key, if is_secret { b"".as_slice() } else { value }));
            add_to_metric(&mut keys, (key, b""));
        }
        (found, keys)
    }
}

impl Match {
    fn new(domain: &str, rule: Option<usize>) -> Self {
        let mut found = Self { rule, bucket: Name::new(), metric: Name::new() };
        found.add_to_bucket(&[domain.as_bytes()]);
        found
    }

    /// An IPv6 address counts as its /64 network, because a subscriber can use any address of it.
    fn add_entry_to_bucket(&mut self, (key, value): Entry<'_>) {
        if key == REMOTE_ADDRESS
            && let Ok(address) = str::from_utf8(value)
        {
            self.add_to_bucket(&[key, Grouping::new("ip/64").normalised(address).as_bytes()]);
        } else {
            self.add_to_bucket(&[key, value]);
        }
    }

    /// Each part has a length prefix, so that no value can name the bucket of other entries.
    fn add_to_bucket(&mut self, parts: &[&[u8]]) {
        for part in parts {
            self.bucket.extend_from_slice_copy(&(part.len() as u32).to_le_bytes());
            self.bucket.extend_from_slice_copy(part);
        }
    }
}

fn add_to_metric(metric: &mut Name, (key, value): Entry<'_>) {
    if !metric.is_empty() {
        metric.push(b'.');
    }
    metric.extend_from_slice_copy(key);
    if !value.is_empty() {
        metric.push(b'_');
        metric.extend_from_slice_copy(value);
    }
}

/// A configured descriptor.
#[derive(Clone, Debug)]
pub(super) struct Descriptor {
    /// `key_value`, or the key alone.
    pub(super) composite: String,
    pub(super) rule: Option<usize>,
    pub(super) detailed_metric: bool,
    pub(super) share_threshold: bool,
    pub(super) value_to_metric: bool,
    pub(super) children: Level,
}

impl Descriptor {
    /// Returns the only value of `key` that the descriptor matches, or `None` if it matches several.
    fn exact_value(&self, key: &[u8]) -> Option<&[u8]> {
        self.composite.as_bytes().get(key.len() + 1..).filter(|_| !self.composite.contains('*'))
    }
}

/// Sibling descriptors.
#[derive(Clone, Debug, Default)]
pub(super) struct Level {
    descriptors: Vec<Descriptor>,
    as_written: Composites,
    /// The composite keys of paths, in lowercase.
    lowercase_paths: Composites,
}

impl Level {
    pub(super) fn get(&self, composite: &[u8]) -> Option<&Descriptor> {
        self.as_written.places.get(composite).map(|place| &self.descriptors[*place])
    }

    pub(super) fn add(&mut self, descriptor: Descriptor) {
        let (composite, place) = (&descriptor.composite, self.descriptors.len());
        self.as_written.add(composite.as_bytes(), place);
        if composite.split_once('_').is_some_and(|(key, _)| is_path_key(key.as_bytes())) {
            self.lowercase_paths.add(&composite.as_bytes().to_ascii_lowercase(), place);
        }
        self.descriptors.push(descriptor);
    }

    /// Tries the exact value, then the wildcards, then the key alone.
    fn find(&self, entry: Entry<'_>) -> Option<&Descriptor> {
        self.as_written.find(entry).map(|place| &self.descriptors[place]).or_else(|| self.get(entry.0))
    }

    /// Matches a lowercase `spelling` of an entry's path in any case, unless a descriptor names the path or its query as
    /// written.
    fn find_spelling(&self, (key, value): Entry<'_>, spelling: &[u8]) -> Option<&Descriptor> {
        let written = self.find((key, value));
        if written.is_some_and(|written| written.exact_value(key).is_some() || written.composite.contains('?')) {
            return None;
        }
        let descriptor = &self.descriptors[self.lowercase_paths.find((&key.to_ascii_lowercase(), spelling))?];
        descriptor.composite.as_bytes().starts_with(key).then_some(descriptor)
    }
}

/// An index of descriptors by their composite keys.
#[derive(Clone, Debug, Default)]
struct Composites {
    /// The place of each descriptor in its level.
    places: BTreeMap<Box<[u8]>, usize>,
    /// The composite keys that contain `*`, in file order.
    patterns: Vec<Box<[u8]>>,
}

impl Composites {
    fn add(&mut self, composite: &[u8], place: usize) {
        if composite.contains(&b'*') {
            self.patterns.push(composite.into());
        }
        self.places.entry(composite.into()).or_insert(place);
    }

    /// Tries the exact value, and then the wildcards.
    fn find(&self, (key, value): Entry<'_>) -> Option<usize> {
        let mut composite = Name::from(key);
        composite.push(b'_');
        composite.extend_from_slice_copy(value);

        let place = self.places.get(&*composite).or_else(|| {
            self.places.get(self.patterns.iter().find(|pattern| match_wildcards(pattern, &composite).is_some())?)
        });
        place.copied()
    }
}

/// Matches `text` against a pattern with at least one `*`, each of which stands for any number of bytes.
fn match_wildcards(pattern: &[u8], text: &[u8]) -> Option<()> {
    let mut literals = pattern.split(|byte| *byte == b'*');
    let mut rest = text.strip_prefix(literals.next()?)?.strip_suffix(literals.next_back()?)?;
    for literal in literals.filter(|literal| !literal.is_empty()) {
        let start = rest.windows(literal.len()).position(|window| window == literal)?;
        rest = &rest[start + literal.len()..];
    }
    Some(())
}
