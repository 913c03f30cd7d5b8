//! Stores a cluster's limits and matches requests against them.

mod index;
mod replacement;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use self::index::Index;
use crate::{
    Algorithm, BucketId, Costs, Entitlement, Grouping, Key, Limit, LimitId, LimitName, Planted, Region, Selector,
};

/// Maximum number of limits in a cluster.
pub const MAX_LIMITS: usize = 10_000;

/// Number of changes to retain. A shard that is further behind receives all limits.
const RETAINED_CHANGES: usize = 1_024;

/// Number of requests to match before building an index, so that rapid limit changes do not waste builds.
const UNINDEXED_REQUESTS: u32 = 64;

/// Up to this many limits, a linear scan is faster than a lookup.
const MAX_UNINDEXED: usize = 4;

/// All limits, at one version.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Limits {
    version: u64,
    next_id: u64,
    by_name: BTreeMap<LimitName, (LimitId, Arc<Limit>)>,
    /// The limit that each recent version changed, with its new definition. Not persisted.
    #[serde(skip)]
    changes: VecDeque<(LimitId, Option<Arc<Limit>>)>,
    #[serde(skip)]
    compiled: Arc<Compiled>,
    /// The earlier names from which limits still derive their keys. Unlike `compiled`, this cache outlives most changes.
    #[serde(skip)]
    first_names: Arc<OnceLock<BTreeSet<LimitName>>>,
    /// The region of the node that matches requests; `None` outside a cluster.
    #[serde(skip)]
    region: Option<Arc<OnceLock<Region>>>,
}

/// Lazily computed caches for one version of the limits. Results do not depend on when they are filled.
#[derive(Debug, Default)]
struct Compiled {
    listed: OnceLock<Vec<Listed>>,
    by_id: OnceLock<BTreeMap<LimitId, Arc<Limit>>>,
    by_label: OnceLock<BTreeMap<String, Vec<Arc<Limit>>>>,
    has_shared: OnceLock<bool>,
    has_budget: OnceLock<bool>,
    has_regional: OnceLock<bool>,
    requests: AtomicU32,
    index: OnceLock<Index>,
}

#[derive(Debug)]
struct Listed {
    id: LimitId,
    limit: Arc<Limit>,
    /// For a limit without `by`, the first matched prefix and its cached key.
    only_key: OnceLock<(String, Key)>,
    /// The places in the list of the limits that this one [lifts](Limit::lifts).
    lifts: Vec<usize>,
    /// True if any limit lifts this one.
    can_be_replaced: bool,
}

impl Listed {
    #[inline]
    fn key<'a>(&self, prefix: &str, label: impl Fn(&str) -> Option<&'a str> + Copy) -> Key {
        let Self { id, limit, only_key, .. } = self;
        if limit.by.is_empty() {
            let (known, key) = only_key.get_or_init(|| (prefix.to_owned(), limit.key_with_id(*id, prefix, |_| None)));
            if known == prefix {
                return *key;
            }
        }
        limit.key_with_id(*id, prefix, label)
    }
}

/// A limit that matches a request. [`Limits::bucket`] finds the request's bucket.
#[derive(Clone, Copy, Debug)]
pub struct Selected<'a> {
    listed: &'a Listed,
    /// Cost of the request in the limit's unit.
    pub cost: u64,
}

impl<'a> Selected<'a> {
    /// The limit.
    #[inline]
    pub fn limit(self) -> &'a Arc<Limit> {
        &self.listed.limit
    }
}

/// A limit that matches a request, with the request's bucket and cost.
#[derive(Clone, Debug)]
pub struct Matched {
    /// The bucket.
    pub bucket: BucketId,
    /// The limit.
    pub limit: Arc<Limit>,
    /// Cost of the request in the limit's unit.
    pub cost: u64,
    /// What the request's labels select for the bucket.
    pub entitlement: Entitlement,
}

impl Matched {
    /// Creates the match of a request with these labels.
    pub fn new<'a>(bucket: BucketId, limit: Arc<Limit>, cost: u64, label: impl Fn(&str) -> Option<&'a str>) -> Self {
        Self { bucket, entitlement: limit.entitlement(label), limit, cost }
    }

    /// The capacity of the bucket, without top-ups.
    pub fn capacity(&self) -> u64 {
        self.entitlement.quota.unwrap_or(self.limit.algorithm.capacity())
    }

    /// The base key of the bucket, if the limit is inline: see [`Limit::toggle_variant`].
    pub fn base_key(&self) -> Option<Key> {
        self.bucket.limit.is_inline().then(|| self.limit.toggle_variant(self.bucket.key))
    }

    /// Algorithm of the limit, if it is inline.
    pub fn inline(&self) -> Option<Algorithm> {
        self.bucket.limit.is_inline().then_some(self.limit.algorithm)
    }
}

impl Limits {
    /// Returns the version, which each change increments. Within a cluster, equal versions have equal limits.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Makes regional limits match the buckets of `region`. Until it is set, they match [`Key::UNPLACED`].
    #[must_use]
    pub fn in_region(self, region: Arc<OnceLock<Region>>) -> Self {
        Self { region: Some(region), ..self }
    }

    /// Converts the result of [`Limit::key_with_id`] to the key that requests match.
    #[inline]
    pub fn placed(&self, limit: &Limit, key: Key) -> Key {
        if limit.is_regional() { self.regional_key(key) } else { key }
    }

    fn regional_key(&self, key: Key) -> Key {
        match self.region.as_deref().map(OnceLock::get) {
            Some(Some(region)) => region.place(key),
            Some(None) if !Planted::PendingRegionIsUnnamed.is_made() => Key::UNPLACED,
            Some(None) | None => key,
        }
    }

    /// The limit called `name`.
    pub fn get(&self, name: &str) -> Option<(LimitId, &Arc<Limit>)> {
        self.by_name.get(name).map(|(id, limit)| (*id, limit))
    }

    /// Returns the limit with this ID.
    pub fn with_id(&self, id: LimitId) -> Option<&Arc<Limit>> {
        let by_id = self.compiled.by_id.get_or_init(|| self.by_name.values().cloned().collect());
        by_id.get(&id)
    }

    /// All limits in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (LimitId, &Arc<Limit>)> {
        self.by_name.values().map(|(id, limit)| (*id, limit))
    }

    /// Returns the limits that have `label` in `match`, `except`, `by`, `rate_by` or `anchor`, in the order of their names.
    pub fn mentioning(&self, label: &str) -> &[Arc<Limit>] {
        let by_label = self.compiled.by_label.get_or_init(|| {
            let mut by_label = BTreeMap::<_, Vec<_>>::new();
            for (_, limit) in self.iter() {
                let labels = limit.conditions().map(|it| it.label.as_str()).chain(limit.groupings().map(|by| by.label));
                for label in BTreeSet::from_iter(labels.chain(limit.entitling_labels())) {
                    by_label.entry(label.to_owned()).or_default().push(Arc::clone(limit));
                }
            }
            by_label
        });
        by_label.get(label).map_or(&[], Vec::as_slice)
    }

    /// Number of limits.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns whether there are no limits.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Creates or replaces a limit. A replaced limit keeps its id and its buckets. For bans, see
    /// [`Limit::in_place_of`].
    pub fn put(&mut self, limit: Limit) {
        let fresh = LimitId(self.next_id);
        let is_reused = !self.by_name.contains_key(&limit.name) && self.first_names().contains(&limit.name);
        let limit = if is_reused { limit.keyed_by(fresh) } else { limit };
        let entry = self.by_name.entry(limit.name.clone());
        let (id, present) = entry.or_insert_with(|| (fresh, Arc::new(limit.clone())));
        if *id == fresh {
            self.next_id += 1;
        } else {
            *present = Arc::new(limit.in_place_of(present));
        }
        debug_assert!(id.0 < self.next_id, "{id:?} was never assigned");
        let (id, limit) = (*id, Arc::clone(present));
        self.note_change(id, Some(limit));
    }

    /// Gives a limit a name that no other has. It keeps its id and its buckets.
    pub fn rename(&mut self, old: &LimitName, new: &LimitName) {
        debug_assert!(!self.by_name.contains_key(new), "{new} exists");
        let Some((id, present)) = self.by_name.remove(old) else { return };
        let limit = Arc::new(Limit { name: new.clone(), ..Limit::clone(&present) }.with_origin_in(&present));
        self.by_name.insert(new.clone(), (id, Arc::clone(&limit)));
        self.first_names = Arc::default();
        self.note_change(id, Some(limit));
    }

    fn first_names(&self) -> &BTreeSet<LimitName> {
        self.first_names.get_or_init(|| {
            let renamed = self.iter().filter(|(_, limit)| limit.is_renamed());
            renamed.map(|(_, limit)| limit.key_name().clone()).collect()
        })
    }

    /// Makes the limits that are created from now on [colocated](LimitId::is_colocated). Existing limits keep their keys,
    /// even if they are replaced.
    pub fn colocate_new_limits(&mut self) {
        self.next_id = self.next_id.max(LimitId::FIRST_COLOCATED);
    }

    /// Raises the version above `version`, so that a shard which has applied that one loads all limits again.
    pub fn supersede(&mut self, version: u64) {
        self.version = self.version.max(version) + 1;
        self.changes.clear();
    }

    /// Removes a limit. Returns `false` if it does not exist.
    pub fn remove(&mut self, name: &LimitName) -> bool {
        let Some((id, limit)) = self.by_name.remove(name) else { return false };
        if limit.is_renamed() {
            self.first_names = Arc::default();
        }
        self.note_change(id, None);
        true
    }

    fn note_change(&mut self, id: LimitId, limit: Option<Arc<Limit>>) {
        self.version += 1;
        self.compiled = Arc::default();
        if self.changes.len() == RETAINED_CHANGES {
            self.changes.pop_front();
        }
        self.changes.push_back((id, limit));
    }

    /// Returns the limits changed since `version`, where removed ones map to `None`. Returns `None` if `version` is
    /// outside the retained history.
    pub fn changed_since(&self, version: u64) -> Option<BTreeMap<LimitId, Option<&Limit>>> {
        let count = usize::try_from(self.version.checked_sub(version)?).ok()?;
        let changes = self.changes.range(self.changes.len().checked_sub(count)?..);
        Some(changes.map(|(id, limit)| (*id, limit.as_deref())).collect())
    }

    /// Returns the limits that match a request's prefix, costs and labels, ordered by name. Omits those that another
    /// matching limit [replaces](Limit::lifts).
    ///
    /// `label` looks up a label's value, including `endpoint`. A missing `by` label counts as a distinct value, so
    /// omitting it does not evade the limit.
    pub fn matching<'a>(
        &'a self,
        prefix: &'a str,
        costs: Costs<'a>,
        label: impl Fn(&str) -> Option<&'a str> + Copy + 'a,
    ) -> impl Iterator<Item = Matched> + 'a {
        let mut matched = SmallVec::<_, MAX_UNINDEXED>::new();
        self.select(prefix, costs, label, |selected| {
            let bucket = self.bucket(selected, prefix, label);
            matched.push(Matched::new(bucket, Arc::clone(selected.limit()), selected.cost, label));
        });
        matched.into_iter()
    }

    /// Like [`Limits::matching`], but passes each limit to `visit`, without computing its bucket.
    #[inline]
    pub fn select<'a>(
        &'a self,
        prefix: &'a str,
        costs: Costs<'a>,
        label: impl Fn(&str) -> Option<&'a str> + Copy,
        mut visit: impl FnMut(Selected<'a>),
    ) {
        let all = self.listed();
        let candidates = self.index().map(|index| index.candidates(prefix, &label));
        let candidates = candidates.as_deref();
        let places = (0..candidates.map_or(all.len(), <[u32]>::len))
            .map(|number| candidates.map_or(number, |candidates| candidates[number] as usize));

        let mut replaced = None;
        for place in places.clone() {
            let listed @ Listed { limit, .. } = &all[place];
            let Some(cost) = costs.of(&limit.unit).filter(|_| limit.matches(prefix, label)) else { continue };
            let find_replaced = || replacement::replaced(places.clone().map(|place| &all[place]), prefix, label);
            if listed.can_be_replaced && replaced.get_or_insert_with(find_replaced).binary_search(&place).is_ok() {
                continue;
            }
            let cost = if Planted::EveryUnitIsRequests.is_made() { costs.requests() } else { cost };
            visit(Selected { listed, cost });
        }
    }

    #[inline]
    fn listed(&self) -> &[Listed] {
        self.compiled.listed.get_or_init(|| self.list())
    }

    /// Lists the limits in the order of their names.
    fn list(&self) -> Vec<Listed> {
        let listed = |(id, limit)| {
            let (limit, only_key) = (Arc::clone(limit), OnceLock::new());
            Listed { id, limit, only_key, lifts: Vec::new(), can_be_replaced: false }
        };
        let mut all: Vec<_> = self.iter().map(listed).collect();
        replacement::link(&mut all);
        all
    }

    /// Returns the bucket of a request that matches a limit.
    #[inline]
    pub fn bucket<'a>(
        &self,
        Selected { listed, .. }: Selected<'_>,
        prefix: &str,
        label: impl Fn(&str) -> Option<&'a str> + Copy,
    ) -> BucketId {
        BucketId::new(listed.id, self.placed(&listed.limit, listed.key(prefix, label)))
    }

    /// Returns the index, or `None` if a request must scan all limits.
    #[inline]
    fn index(&self) -> Option<&Index> {
        let Compiled { requests, index, .. } = &*self.compiled;
        if self.len() <= MAX_UNINDEXED {
            return None;
        }
        if index.get().is_none() && requests.fetch_add(1, Ordering::Relaxed) == UNINDEXED_REQUESTS {
            index.get_or_init(|| Index::of(self.iter().map(|(_, limit)| &**limit)));
        }
        index.get()
    }

    /// Returns whether any limit has buckets in each region.
    pub fn has_regional(&self) -> bool {
        *self.compiled.has_regional.get_or_init(|| self.iter().any(|(_, limit)| limit.is_regional()))
    }

    /// Returns whether any limit is a [budget](Limit::is_budget).
    pub fn has_budget(&self) -> bool {
        *self.compiled.has_budget.get_or_init(|| self.iter().any(|(_, limit)| limit.is_budget()))
    }

    /// Returns whether any limit is shared with limiters outside the cluster.
    pub fn has_shared(&self) -> bool {
        *self.compiled.has_shared.get_or_init(|| self.iter().any(|(_, limit)| limit.is_shared))
    }
}

impl Limit {
    /// Returns whether the prefix and labels match, and no exception does. For the limit to apply, the request must also
    /// have a cost in its unit, and no other limit may replace it.
    #[inline]
    pub fn matches<'a>(&self, prefix: &str, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.prefix.as_deref().is_none_or(|only| only == prefix)
            && satisfies(&self.selectors, &label, Selector::takes)
            && self.exception_for(&label).is_none()
    }

    /// Returns the first exception whose conditions the labels satisfy as written. A missing label satisfies none.
    #[inline]
    pub fn exception_for<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> Option<&[Selector]> {
        self.exceptions
            .iter()
            .map(Vec::as_slice)
            .find(|exception| satisfies(exception, &label, Selector::takes_as_written))
    }

    /// Returns the conditions of `match`, then those of all exceptions.
    pub fn conditions(&self) -> impl Iterator<Item = &Selector> {
        self.selectors.iter().chain(self.exceptions.iter().flatten())
    }

    /// Returns the bucket key for a request's prefix and labels, if the limit has this `id`. A regional limit's key must
    /// then be [placed](Limits::placed).
    pub fn key_with_id<'a>(&self, id: LimitId, prefix: &str, label: impl Fn(&str) -> Option<&'a str>) -> Key {
        // Limits without `by` have no caller. Together in one shard, they would all load one leader.
        let key = if id.is_colocated() && !self.by.is_empty() {
            Key::of_caller(self.key_prefix(prefix), self.groupings().map(|by| by.value(&label))).for_limit(id)
        } else {
            self.key(prefix, label)
        };
        self.apart_from_origin(key)
    }

    /// Returns the key that hashes the limit's name too. A cluster's buckets have [`Limit::key_with_id`], which differs
    /// for a [colocated](LimitId::is_colocated) limit.
    pub fn key<'a>(&self, prefix: &str, label: impl Fn(&str) -> Option<&'a str>) -> Key {
        Key::of_bucket(self.key_prefix(prefix), self.key_name(), self.groupings().map(|by| by.value(&label)))
    }

    fn key_prefix<'a>(&self, prefix: &'a str) -> &'a str {
        // No request has an empty prefix.
        if self.spans_prefixes { "" } else { prefix }
    }

    /// The entries of `by`.
    pub fn groupings(&self) -> impl Iterator<Item = Grouping<'_>> {
        self.by.iter().map(|entry| Grouping::new(entry))
    }

    /// Returns whether the buckets are keyed by this label.
    pub fn counts_by(&self, label: &str) -> bool {
        self.groupings().any(|by| by.label == label)
    }
}

#[inline]
fn satisfies<'a>(
    selectors: &[Selector],
    label: impl Fn(&str) -> Option<&'a str>,
    takes: impl Fn(&Selector, &str) -> bool,
) -> bool {
    selectors.iter().all(|selector| label(&selector.label).is_some_and(|value| takes(selector, value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Pace, Pattern, Unit};

    fn limit(name: &str, selectors: &[(&str, &[&str])], by: &[&str]) -> Limit {
        let selector = |(label, values): &(&str, &[&str])| Selector {
            label: (*label).to_owned(),
            any_of: values.iter().map(|value| Pattern::new(*value)).collect(),
        };

        Limit {
            selectors: selectors.iter().map(selector).collect(),
            by: by.iter().map(|label| (*label).to_owned()).collect(),
            ..Limit::new(
                LimitName::new(name).expect("a valid name"),
                Algorithm::TokenBucket(Pace::new(1, 1_000, 1).expect("a legal pace")),
            )
        }
    }

    fn sample() -> Limits {
        let mut limits = Limits::default();
        limits.put(limit("global", &[], &[]));
        limits.put(limit("pro", &[("tier", &["pro"])], &["user"]));
        limits.put(limit("reports", &[("endpoint", &["reports/*", "export"])], &["user"]));
        limits.put(Limit { prefix: Some("batch".into()), ..limit("batch", &[], &[]) });
        limits
    }

    fn matched(limits: &Limits, prefix: &str, labels: &[(&str, &str)]) -> Vec<String> {
        let label = |name: &str| labels.iter().find(|(label, _)| *label == name).map(|(_, value)| *value);
        limits.matching(prefix, Costs::of_requests(1), label).map(|matched| matched.limit.name.to_string()).collect()
    }

    #[test]
    fn a_limit_matches_only_requests_with_a_cost_in_its_unit() {
        let mut limits = Limits::default();
        let tokens = Unit::new("tokens").expect("a valid name");
        limits.put(Limit { unit: tokens, ..limit("spent", &[], &[]) });
        limits.put(limit("asked", &[], &[]));
        let tokens = |tokens| [("tokens".into(), tokens)];
        for (costs, expected) in [
            (Costs::of_requests(2), vec![("asked", 2)]),
            (Costs::new(Some(2), &tokens(1_200)), vec![("asked", 2), ("spent", 1_200)]),
            (Costs::new(None, &tokens(0)), vec![("spent", 0)]),
        ] {
            let matching: Vec<_> = limits.matching("app", costs, |_| None).collect();
            let matched: Vec<_> = matching.iter().map(|matched| (matched.limit.name.as_str(), matched.cost)).collect();
            assert_eq!(matched, expected, "{costs:?}");
        }
    }

    #[test]
    fn a_request_matches_a_limit_if_all_selectors_match() {
        type Case = (&'static str, &'static [(&'static str, &'static str)], &'static [&'static str]);
        let cases: [Case; 6] = [
            ("app", &[("endpoint", "users")], &["global"]),
            ("app", &[("endpoint", "users"), ("tier", "pro")], &["global", "pro"]),
            ("app", &[("endpoint", "reports/daily"), ("tier", "pro")], &["global", "pro", "reports"]),
            ("app", &[("endpoint", "export"), ("tier", "basic")], &["global", "reports"]),
            ("app", &[("endpoint", "reports")], &["global"]),
            ("batch", &[("endpoint", "users")], &["batch", "global"]),
        ];
        for (prefix, labels, expected) in cases {
            assert_eq!(matched(&sample(), prefix, labels), expected, "{prefix} {labels:?}");
        }
    }

    #[test]
    fn match_ignores_the_case_of_a_path_and_except_does_not() {
        let mut limits = Limits::default();
        let exceptions = vec![limit("any", &[("path", &["/login/Help"])], &[]).selectors];
        limits.put(Limit { exceptions, ..limit("login", &[("path", &["/login*", "/SignIn"])], &[]) });
        limits.put(limit("others", &[("file", &["/login*"])], &[]));
        for (path, expected) in [
            ("/login", &["login", "others"][..]),
            ("/LOGIN/a", &["login"]),
            ("/signin", &["login"]),
            ("/login/Help", &["others"]),
            ("/login/help", &["login", "others"]),
            ("/logout", &[]),
        ] {
            assert_eq!(matched(&limits, "app", &[("path", path), ("file", path)]), expected, "{path}");
        }
    }

    #[test]
    fn every_case_of_a_path_has_the_stored_key_of_its_lowercase_form() {
        let pages = limit("pages", &[], &["path"]);
        let stored = Key::of_bucket("app", &pages.name, [Some("/caf%C3%A9")]);
        for path in ["/caf%C3%A9", "/CAF%C3%A9", "/Caf%c3%a9"] {
            assert_eq!(pages.key("app", |_| Some(path)), stored, "{path}");
        }
    }

    #[test]
    fn limits_are_found_once_by_each_label_that_they_mention() {
        let mut limits = sample();
        let exceptions = vec![limit("any", &[("user", &["ann"]), ("tier", &["pro"])], &[]).selectors];
        limits.put(Limit { exceptions, ..limit("most", &[], &["user", "ip/64"]) });
        let names = |label| limits.mentioning(label).iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" ");
        assert_eq!(["user", "tier", "ip", "model"].map(names), ["most pro reports", "most pro", "most", ""]);
    }

    #[test]
    fn requests_without_a_by_label_share_one_bucket() {
        let limits = sample();
        let (_, pro) = limits.get("pro").expect("it is in the sample");
        assert_eq!(pro.key("app", |_| None), pro.key("app", |_| None));
        assert_ne!(pro.key("app", |_| None), pro.key("app", |_| Some("")));
    }

    #[test]
    fn a_ban_preserves_the_algorithm_unless_it_is_of_another_kind() {
        let pace = |rate, burst| Pace::new(rate, 60_000, burst).expect("a legal pace");
        let (hundred, one) = (Algorithm::TokenBucket(pace(100, 100)), Algorithm::TokenBucket(pace(1, 1)));
        let leaky = Algorithm::LeakyBucket(pace(1, 1));
        let put = |limits: &mut Limits, algorithm, is_ban| {
            limits.put(Limit { algorithm, is_ban, ..limit("pro", &[], &[]) });
            let (_, limit) = limits.get("pro").expect("it was put");
            (limit.algorithm, limit.is_ban)
        };

        let mut limits = Limits::default();
        assert_eq!(put(&mut limits, one, true), (one, true), "a new one");
        assert_eq!(put(&mut limits, hundred, false), (hundred, false));
        for _again in 0..2 {
            assert_eq!(put(&mut limits, one, true), (hundred, true));
        }

        assert_eq!(put(&mut limits, one, false), (one, false), "a slower limit is no ban");
        assert_eq!(put(&mut limits, leaky, true), (leaky, true));
    }

    #[test]
    fn recent_changes_are_retained() {
        let mut limits = sample();
        limits.put(limit("pro", &[], &[]));
        limits.remove(&LimitName::new("pro").expect("a valid name"));
        let since = |limits: &Limits, version| {
            let changed = limits.changed_since(version)?;
            Some(changed.into_iter().map(|(id, limit)| (id.0, limit.is_some())).collect::<Vec<_>>())
        };
        assert_eq!(since(&limits, 3), Some(vec![(1, false), (3, true)]));
        assert_eq!((since(&limits, 6), since(&limits, 7)), (Some(vec![]), None));

        (0..RETAINED_CHANGES).for_each(|_| limits.put(limit("global", &[], &[])));
        assert_eq!((since(&limits, 5), since(&limits, 6)), (None, Some(vec![(0, true)])));
    }

    #[test]
    fn a_replaced_limit_keeps_its_id_and_a_recreated_one_does_not() {
        let mut limits = sample();
        let id = |limits: &Limits| limits.get("pro").expect("it is there").0;
        let before = id(&limits);
        limits.put(limit("pro", &[], &[]));
        assert_eq!(id(&limits), before);
        assert!(limits.remove(&LimitName::new("pro").expect("a valid name")));
        limits.put(limit("pro", &[], &[]));
        assert_ne!(id(&limits), before);
        assert_eq!(limits.version(), 7);
    }

    #[test]
    fn the_index_finds_exactly_the_limits_that_match() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut pick = |texts: &[&'static str]| texts[random.usize(..texts.len())];
        let names = ["endpoint", "tier", "ip"];
        let texts = ["", "a", "ab", "ä", "b/a", "/", "/a", "b/_c", "::1", "0::1", "10.0.0.1", "10.0.0.0/8"];
        let values = [&texts[..], &["::ffff:10.0.1.1", "[::1]"]].concat();
        let patterns = ["a*", "*a", "ä*", "b/*", "*", "/*", "*/a", "/b/{c}", "10.*", "::*", "10.0.1.0/24", "::/64"];
        let patterns = [&texts[..], &patterns].concat();
        let (mut limits, mut matches) = (Limits::default(), 0);
        for round in 0..300 {
            let mut selector = || {
                let any_of = [(); 2].map(|()| Pattern::new(pick(&patterns)));
                Selector { label: pick(&names).to_owned(), any_of: any_of.into_iter().collect() }
            };
            let selectors = (0..round % 3).map(|_| selector()).collect();
            let prefix = (round % 4 == 0).then(|| pick(&["a", "b"]).to_owned());
            let name = LimitName::new(format!("l{}", round % 41)).expect("a valid name");
            limits.put(Limit {
                prefix,
                selectors,
                ..Limit::new(name, Algorithm::Concurrency { permits: 1, ttl_ns: 1 })
            });

            for _ in 0..3 * UNINDEXED_REQUESTS {
                let (prefix, labels) = (pick(&["a", "b"]), [(); 3].map(|()| (pick(&names), pick(&values))));
                let label = |name: &str| labels.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
                let found: Vec<_> =
                    limits.matching(prefix, Costs::of_requests(1), label).map(|matched| matched.bucket.limit).collect();
                let expected: Vec<_> =
                    limits.iter().filter(|(_, limit)| limit.matches(prefix, label)).map(|(id, _)| id).collect();
                assert_eq!(found, expected, "{prefix} {labels:?}");
                matches += found.len();
            }
            assert_eq!(limits.compiled.index.get().is_some(), limits.len() > MAX_UNINDEXED);
        }
        assert!(matches > 10_000, "{matches}");
    }

    #[test]
    fn new_limits_share_the_shard_of_their_caller_and_older_ones_keep_their_keys() {
        let mut limits = Limits::default();
        limits.put(limit("old", &[], &["user"]));
        limits.colocate_new_limits();
        for name in ["day", "hour", "old"] {
            limits.put(Limit { shadow: true, ..limit(name, &[], &["user"]) });
            limits.colocate_new_limits();
        }

        let mut shards = BTreeMap::new();
        for user in (0..1_600).map(|number| number.to_string()) {
            let label = |_: &str| Some(user.as_str());
            let keys: Vec<_> = limits.matching("app", Costs::of_requests(1), label).map(|one| one.bucket.key).collect();
            let [day, hour, old] = keys[..] else { panic!("three limits match: {keys:?}") };
            assert_eq!(old, limit("old", &[], &["user"]).key("app", label));
            assert!(day != hour && [3, 16, 256].iter().all(|shards| day.shard(*shards) == hour.shard(*shards)));

            let region = Region::new("eu", &[1, 4, 7], 16).expect("a region");
            assert_eq!(region.place(day).shard(16), region.place(hour).shard(16));
            *shards.entry(day.shard(16)).or_insert(0) += 1;
        }
        assert!(shards.len() == 16 && shards.values().all(|users| (60..140).contains(users)), "{shards:?}");
    }

    #[test]
    fn limits_without_a_caller_are_spread_over_the_shards() {
        let mut limits = Limits::default();
        limits.colocate_new_limits();
        (0..200).for_each(|number| limits.put(limit(&format!("total{number}"), &[], &[])));
        let matched = limits.matching("app", Costs::of_requests(1), |_| None);
        let shards: BTreeSet<_> = matched.map(|one| one.bucket.key.shard(16)).collect();
        assert_eq!(shards.len(), 16);
    }
}
