//! Divides a list of limits or tokens into changes of the metadata.

use serde::Serialize;
use tollgate_raft::codec::encode;

use super::Node;

/// Maximum encoded size of a list in one change. It is half of the largest frame between nodes, and holds the cluster's
/// maximum of limits or tokens at 800 bytes each.
const MAX_LIST_BYTES: usize = 8 << 20;

impl Node {
    /// Returns the parts of `list` that each fit into one change. That is the whole list, unless it exceeds 8 MiB or the
    /// cluster's version has no lists yet.
    pub fn in_changes<'a, T: Serialize>(&self, list: &'a [T]) -> Vec<&'a [T]> {
        parts(list, if self.is_finalized() { MAX_LIST_BYTES } else { 0 })
    }
}

/// Splits a list into parts of at most `max_bytes`. A larger item is a part by itself.
fn parts<T: Serialize>(mut list: &[T], max_bytes: usize) -> Vec<&[T]> {
    let mut parts = Vec::new();
    while !list.is_empty() {
        let mut bytes = 0;
        let fitting = list.iter().take_while(|item| {
            bytes += encode(item).len();
            bytes <= max_bytes
        });
        let (part, rest) = list.split_at(fitting.count().max(1));
        parts.push(part);
        list = rest;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_split_only_beyond_the_maximum_size() {
        for (max_bytes, expected) in [(5, &[5][..]), (2, &[2, 2, 1]), (0, &[1; 5])] {
            assert_eq!(
                Vec::from_iter(parts(&[7_u8; 5], max_bytes * encode(&7_u8).len()).into_iter().map(<[u8]>::len)),
                expected
            );
        }
    }
}
