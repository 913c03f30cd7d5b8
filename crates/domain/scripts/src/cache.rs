//! The sources that clients can name by their digests, and the changes by which the caches of nodes converge.
//!
//! # Invariants
//!
//! - A tenant sees only its own scripts.
//! - A new script evicts its own tenant's least recently used ones. Only if the whole cache is full does it evict those
//!   of the tenant that holds the most.
//! - A flush starts a new *generation* of its tenant's scripts. No script of an earlier generation is merged.
//! - Merging is no use of a script, so caches that exchange their changes come to rest, even if they are full.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tollgate_counters::Script;
use tollgate_limiter::TenantId;

use crate::Digest;

/// Maximum size of one tenant's scripts. It fits about a thousand scripts of rate limit libraries.
const MAX_TENANT_BYTES: usize = 1 << 20;

/// Maximum size of all scripts.
const MAX_BYTES: usize = 32 << 20;

/// What a script counts beside its source. It also bounds the number of entries that an eviction scans.
const ENTRY_BYTES: usize = 512;

/// Maximum number of tenants whose generation is recorded. A node that misses the flush of a further tenant can undo it.
const MAX_GENERATIONS: usize = 16_384;

/// The size at which a [`Page`] ends, so that it does not delay other messages between nodes.
const PAGE_BYTES: usize = 512 << 10;

/// A node's scripts, by tenant. Callers whose tokens are not bound share the tenant `None`.
#[derive(Debug, Default)]
pub struct ScriptCache {
    tenants: BTreeMap<Option<TenantId>, TenantScripts>,
    /// The generation of each tenant that has flushed, and the revision at which it began.
    generations: BTreeMap<Option<TenantId>, (u64, u64)>,
    bytes: usize,
    /// A Lamport clock that orders the uses of scripts on all nodes.
    clock: u64,
    /// The number of changes so far.
    revision: u64,
    /// The revision at which the latest script was added.
    added_at: u64,
}

#[derive(Debug, Default)]
struct TenantScripts {
    scripts: BTreeMap<Digest, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    script: Script,
    /// The clock at its last use.
    last_use: u64,
    /// The revision at which it was last reported as a change.
    revision: u64,
}

/// What one cache reports to another about a tenant.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Change {
    tenant: Option<TenantId>,
    generation: u64,
    /// A script of that generation and its last use, or `None` if only the generation has changed.
    script: Option<(Script, u64)>,
}

/// Consecutive changes of a cache.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Page {
    /// The changes, oldest first.
    pub changes: Vec<Change>,
    /// The revision after which the next page starts.
    pub revision: u64,
    /// True if the next page has changes already.
    pub has_more: bool,
}

impl ScriptCache {
    /// Returns a script, and marks it as used.
    pub fn get(&mut self, tenant: Option<TenantId>, digest: Digest) -> Option<Script> {
        let entry = self.tenants.get_mut(&tenant)?.scripts.get_mut(&digest)?;
        self.clock += 1;
        entry.last_use = self.clock;

        // Only an added script evicts others, so other caches need to learn of only one use after each.
        if entry.revision <= self.added_at {
            self.revision += 1;
            entry.revision = self.revision;
        }
        Some(entry.script.clone())
    }

    /// Stores a script under its digest, and marks it as used.
    pub fn insert(&mut self, tenant: Option<TenantId>, script: Script) {
        self.store(tenant, script, self.clock + 1);
    }

    /// Returns the generation of a tenant's scripts, which is 0 until their first flush.
    pub fn generation(&self, tenant: Option<TenantId>) -> u64 {
        self.generations.get(&tenant).map_or(0, |(generation, _)| *generation)
    }

    /// Removes all scripts of a tenant, and starts `generation` if it is later than the tenant's.
    pub fn flush(&mut self, tenant: Option<TenantId>, generation: u64) {
        self.observe(tenant, generation);
        self.clear(tenant);
    }

    /// Takes note of a generation that another cache has reached. Returns false if it has ended here.
    pub fn observe(&mut self, tenant: Option<TenantId>, generation: u64) -> bool {
        let current = self.generation(tenant);
        if generation > current && (current > 0 || self.generations.len() < MAX_GENERATIONS) {
            self.revision += 1;
            self.generations.insert(tenant, (generation, self.revision));
            self.clear(tenant);
        }
        generation >= current
    }

    /// Returns the first changes after a revision. Those after 0 make up the whole cache.
    pub fn changes(&self, after: u64) -> Page {
        let mut page = Page { revision: self.revision, ..Page::default() };
        if after == self.revision {
            return page;
        }

        let flushes = self.generations.iter().map(|(tenant, (_, revision))| (*revision, *tenant, None));
        let scripts = self
            .tenants
            .iter()
            .flat_map(|(tenant, own)| own.scripts.values().map(move |entry| (entry.revision, *tenant, Some(entry))));
        let mut pending: Vec<_> = flushes.chain(scripts).filter(|(revision, ..)| *revision > after).collect();
        pending.sort_unstable_by_key(|(revision, ..)| *revision);

        let mut bytes = 0;
        for (revision, tenant, entry) in pending {
            if bytes >= PAGE_BYTES {
                return Page { revision: revision - 1, has_more: true, ..page };
            }
            bytes += entry.map_or(ENTRY_BYTES, |entry| size(&entry.script));
            let script = entry.map(|entry| (entry.script.clone(), entry.last_use));
            page.changes.push(Change { tenant, generation: self.generation(tenant), script });
        }
        page
    }

    /// Applies a change of another cache. Their order does not matter.
    pub fn merge(&mut self, Change { tenant, generation, script }: Change) {
        if self.observe(tenant, generation)
            && let Some((script, last_use)) = script
        {
            self.store(tenant, script, last_use);
        }
    }

    fn store(&mut self, tenant: Option<TenantId>, script: Script, last_use: u64) {
        let (own, digest) = (self.tenants.entry(tenant).or_default(), Digest::of(&script.source));
        self.clock = self.clock.max(last_use);
        if let Some(entry) = own.scripts.get_mut(&digest) {
            entry.last_use = entry.last_use.max(last_use);
            return;
        }

        own.bytes += size(&script);
        self.bytes += size(&script);
        self.revision += 1;
        self.added_at = self.revision;
        own.scripts.insert(digest, Entry { script, last_use, revision: self.revision });

        while self.tenants.get(&tenant).is_some_and(|own| own.bytes > MAX_TENANT_BYTES) {
            self.evict(tenant);
        }
        while self.bytes > MAX_BYTES
            && let Some((&largest, _)) = self.tenants.iter().max_by_key(|(_, own)| own.bytes)
        {
            self.evict(largest);
        }
    }

    fn clear(&mut self, tenant: Option<TenantId>) {
        self.bytes -= self.tenants.remove(&tenant).map_or(0, |own| own.bytes);
    }

    /// Removes a tenant's least recently used script.
    fn evict(&mut self, tenant: Option<TenantId>) {
        let Some(own) = self.tenants.get_mut(&tenant) else { return };
        let oldest = own.scripts.iter().min_by_key(|(_, entry)| entry.last_use).map(|(digest, _)| *digest);
        if let Some(Entry { script, .. }) = oldest.and_then(|digest| own.scripts.remove(&digest)) {
            own.bytes -= size(&script);
            self.bytes -= size(&script);
        }
        if own.scripts.is_empty() {
            self.tenants.remove(&tenant);
        }
    }
}

fn size(script: &Script) -> usize {
    script.source.len() + ENTRY_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores a script that counts 16 KiB.
    fn insert(cache: &mut ScriptCache, tenant: u32, number: u32) -> Digest {
        let source = format!("return {number:<0$}", (16 << 10) - ENTRY_BYTES - "return ".len());
        let digest = Digest::of(source.as_bytes());
        cache.insert(Some(TenantId::of(tenant)), Script { source: source.into() });
        digest
    }

    fn has(cache: &mut ScriptCache, tenant: u32, digest: Digest) -> bool {
        cache.get(Some(TenantId::of(tenant)), digest).is_some()
    }

    fn flush(cache: &mut ScriptCache, tenant: u32) {
        let tenant = Some(TenantId::of(tenant));
        cache.flush(tenant, cache.generation(tenant) + 1);
    }

    /// Two caches, each with the revision of the other that it has merged.
    #[derive(Default)]
    struct Pair {
        caches: [ScriptCache; 2],
        merged: [u64; 2],
    }

    impl Pair {
        /// Exchanges pages in both directions at once, until neither cache has changes. Returns their number.
        fn exchange(&mut self) -> usize {
            let mut count = 0;
            for _ in 0..100 {
                let pages = [0, 1].map(|own| self.caches[1 - own].changes(self.merged[own]));
                if pages.iter().all(|page| page.changes.is_empty()) {
                    return count;
                }
                for (own, page) in pages.into_iter().enumerate() {
                    assert!(page.changes.len() <= PAGE_BYTES / ENTRY_BYTES);
                    (count, self.merged[own]) = (count + page.changes.len(), page.revision);
                    page.changes.into_iter().for_each(|change| self.caches[own].merge(change));
                }
            }
            panic!("the caches do not come to rest");
        }

        fn have(&mut self, tenant: u32, digest: Digest) -> [bool; 2] {
            self.caches.each_mut().map(|cache| has(cache, tenant, digest))
        }
    }

    #[test]
    fn a_tenant_evicts_only_its_own_least_recently_used_scripts() {
        let cache = &mut ScriptCache::default();
        let (other, used, unused) = (insert(cache, 1, 0), insert(cache, 2, 1), insert(cache, 2, 2));
        for number in 3..200 {
            insert(cache, 2, number);
            assert!(has(cache, 2, used));
        }
        assert!(has(cache, 1, other) && !has(cache, 2, unused));
        assert_eq!(cache.bytes, MAX_TENANT_BYTES + (16 << 10));
    }

    #[test]
    fn a_full_cache_evicts_from_the_largest_tenant() {
        let cache = &mut ScriptCache::default();
        let small = insert(cache, 0, 0);
        for (tenant, number) in (1..40).flat_map(|tenant| (0..64).map(move |number| (tenant, number))) {
            insert(cache, tenant, number);
        }
        assert!(has(cache, 0, small));
        assert_eq!(cache.bytes, MAX_BYTES);
    }

    #[test]
    fn a_tenant_neither_sees_nor_flushes_the_scripts_of_another() {
        let cache = &mut ScriptCache::default();
        let (first, _, second) = (insert(cache, 1, 1), insert(cache, 1, 1), insert(cache, 2, 2));
        assert!(!has(cache, 2, first));
        flush(cache, 1);
        assert!(!has(cache, 1, first) && has(cache, 2, second));
        assert_eq!(cache.bytes, 16 << 10);
    }

    #[test]
    fn an_empty_cache_gets_every_script_in_pages_and_later_uses_cause_no_traffic() {
        let mut pair = Pair::default();
        let digests: Vec<_> = (0..100).map(|number| insert(&mut pair.caches[0], number % 2, number)).collect();
        assert!(pair.caches[0].changes(0).has_more);
        for is_at_rest in [false, false, true] {
            assert_eq!(pair.exchange() == 0, is_at_rest);
            assert!((0..).zip(&digests).all(|(number, digest)| pair.have(number % 2, *digest) == [true; 2]));
        }
    }

    #[test]
    fn full_caches_agree_on_their_scripts() {
        let mut pair = Pair::default();
        let digests: Vec<_> = (0..128).map(|number| insert(&mut pair.caches[number as usize % 2], 1, number)).collect();
        pair.exchange();
        for (number, digest) in digests.into_iter().enumerate() {
            assert_eq!(pair.have(1, digest), [number >= 64; 2], "script {number}");
        }
    }

    #[test]
    fn a_script_that_is_used_through_one_cache_stays_in_the_other() {
        let mut pair = Pair::default();
        let used = insert(&mut pair.caches[0], 1, 0);
        for number in 1..200 {
            insert(&mut pair.caches[1], 1, number);
            assert!(has(&mut pair.caches[0], 1, used));
            pair.exchange();
        }
        assert_eq!(pair.have(1, used), [true; 2]);
    }

    #[test]
    fn a_cache_that_missed_a_flush_applies_it_and_does_not_undo_it() {
        let mut pair = Pair::default();
        let (flushed, other) = (insert(&mut pair.caches[0], 1, 1), insert(&mut pair.caches[0], 2, 1));
        flush(&mut pair.caches[1], 1);
        let later = insert(&mut pair.caches[1], 1, 2);
        pair.exchange();
        assert_eq!(
            [pair.have(1, flushed), pair.have(1, later), pair.have(2, other)],
            [[false; 2], [true; 2], [true; 2]]
        );

        insert(&mut pair.caches[0], 1, 1);
        pair.exchange();
        assert_eq!(pair.have(1, flushed), [true; 2], "it can be loaded again");
    }

    #[test]
    fn a_flush_beyond_the_recorded_generations_still_removes_scripts() {
        let (cache, further) = (&mut ScriptCache::default(), MAX_GENERATIONS as u32);
        let digest = insert(cache, further, 0);
        (0..=further).for_each(|tenant| flush(cache, tenant));
        assert!(!has(cache, further, digest));
        assert_eq!(cache.generations.len(), MAX_GENERATIONS);
    }
}
