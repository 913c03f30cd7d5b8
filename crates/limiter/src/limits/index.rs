//! An index that finds the candidate limits for a request without scanning all limits.
//!
//! Each limit is indexed by its rarest condition: its prefix or one of its selectors. A pattern is indexed by its text
//! before the first `*`, and a network by its first address. Candidates still need a full check.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use smallvec::SmallVec;

use crate::labels::{ENDPOINT_LABEL, IP_LABEL, Network, Selector, address_of, endpoint_of_route, unrooted};
use crate::limit::Limit;

/// Indices into the list of limits, in ascending order.
type Candidates = SmallVec<u32, 16>;

/// Sorted pairs of a text's hash and a limit's index.
type Postings = Vec<(u64, u32)>;

#[derive(Debug, Default)]
pub(super) struct Index {
    /// The limits without an indexable condition.
    unindexed: Vec<u32>,
    indexed: Vec<(RequestPart<String>, Postings)>,
}

/// A part of a request that is looked up.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct RequestPart<Name> {
    /// `None` for the prefix.
    label: Option<Name>,
    extent: Extent,
}

/// How much of a value is looked up.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Extent {
    /// The whole text.
    Whole,
    /// This many leading bytes of the text.
    Bytes(usize),
    /// This many leading bits of an address.
    Bits(u32),
}

impl Extent {
    /// Hashes this part of a value, if the value has it.
    fn hash(self, value: &str) -> Option<u64> {
        match self {
            Self::Whole => Some(hash(value.as_bytes())),
            Self::Bytes(bytes) => value.as_bytes().get(..bytes).map(hash),
            Self::Bits(bits) => address_of(value).map(|address| hash_network(Network::around(address, bits))),
        }
    }
}

/// An indexed condition. A matching request has one of these hashes.
type Condition<'a> = Vec<(RequestPart<&'a str>, u64)>;

impl Index {
    pub(super) fn of<'a>(limits: impl Iterator<Item = &'a Limit>) -> Self {
        let conditions: Vec<_> = limits.map(conditions).collect();
        let mut uses: BTreeMap<u64, usize> = BTreeMap::new();
        conditions.iter().flatten().flatten().for_each(|(_, hash)| *uses.entry(*hash).or_default() += 1);

        let (mut index, mut indexed) = (Self::default(), BTreeMap::<_, Vec<_>>::new());
        for (place, own) in (0..).zip(&conditions) {
            match own.iter().min_by_key(|condition| condition.iter().map(|(_, hash)| uses[hash]).max()) {
                Some(rarest) => {
                    rarest.iter().for_each(|(part, hash)| indexed.entry(*part).or_default().push((*hash, place)))
                }
                None => index.unindexed.push(place),
            }
        }
        for (RequestPart { label, extent }, mut postings) in indexed {
            postings.sort_unstable();
            index.indexed.push((RequestPart { label: label.map(str::to_owned), extent }, postings));
        }
        index
    }

    pub(super) fn candidates<'a>(&self, prefix: &'a str, label: &dyn Fn(&str) -> Option<&'a str>) -> Candidates {
        let mut candidates = Candidates::from(&self.unindexed[..]);
        for (part, postings) in &self.indexed {
            let value = match part.label.as_deref() {
                None => Some(prefix),
                Some(ENDPOINT_LABEL) => label(ENDPOINT_LABEL).map(unrooted),
                Some(name) => label(name),
            };
            let Some(sought) = value.and_then(|value| part.extent.hash(value)) else { continue };
            let first = postings.partition_point(|(hash, _)| *hash < sought);
            postings[first..]
                .iter()
                .take_while(|(hash, _)| *hash == sought)
                .for_each(|(_, place)| candidates.push(*place));
        }
        if !candidates.is_sorted_by(|left, right| left < right) {
            candidates.sort_unstable();
            candidates.dedup();
        }
        candidates
    }
}

fn conditions(limit: &Limit) -> Vec<Condition<'_>> {
    let whole_prefix = RequestPart { label: None, extent: Extent::Whole };
    let prefix = limit.prefix.as_deref().map(|prefix| vec![(whole_prefix, hash(prefix.as_bytes()))]);
    limit.selectors.iter().filter_map(condition).chain(prefix).collect()
}

/// Covers each way in which [`Selector::takes`] reads a pattern. Returns `None` if the selector cannot be indexed.
fn condition(Selector { label, any_of }: &Selector) -> Option<Condition<'_>> {
    let mut keys = Vec::new();
    for pattern in any_of.iter().map(crate::Pattern::as_str) {
        match (label.as_str(), address_of(pattern)) {
            (ENDPOINT_LABEL, _) => keys.extend([text_key(unrooted(pattern)), text_key(&endpoint_of_route(pattern))]),
            // An address has many spellings, and a wildcard can match its normal form.
            (IP_LABEL, Some(address)) => keys.push(network_key(Network::around(address, Ipv6Addr::BITS))),
            (IP_LABEL, None) if pattern.contains('*') => return None,
            _ => keys.extend([text_key(pattern)].into_iter().chain(Network::parse(pattern).map(network_key))),
        }
    }
    keys.dedup();
    Some(keys.into_iter().map(|(extent, hash)| (RequestPart { label: Some(label.as_str()), extent }, hash)).collect())
}

fn text_key(pattern: &str) -> (Extent, u64) {
    match pattern.split_once('*') {
        Some((start, _)) => (Extent::Bytes(start.len()), hash(start.as_bytes())),
        None => (Extent::Whole, hash(pattern.as_bytes())),
    }
}

fn network_key(network: Network) -> (Extent, u64) {
    (Extent::Bits(network.bits), hash_network(network))
}

fn hash_network(network: Network) -> u64 {
    match network.first {
        IpAddr::V4(address) => hash(&address.octets()),
        IpAddr::V6(address) => hash(&address.octets()),
    }
}

/// FNV-1a. A collision only adds a candidate.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
