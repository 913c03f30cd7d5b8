//! The nodes that found the job groups of a migrated cluster.
//!
//! Encoding 3 had no job groups, and the cluster's original founders may have left. So the members at the time of the conversion
//! found them. All nodes must always agree on that set, and [`Identity`] has no field for it in the current encoding. It is stored
//! in `founders` under the ID 0, which no node can have, as `node:instance` pairs.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_metadata::NodeId;
use tollgate_metadata::state::Identity;

const JOB_FOUNDERS: NodeId = 0;

/// Records the founders of the job groups, each with the instance of its data directory.
pub(crate) fn record(identity: &mut Identity, founders: &BTreeMap<NodeId, u128>) {
    if !founders.is_empty() {
        let pairs: Vec<_> = founders.iter().map(|(node, instance)| format!("{node}:{instance}")).collect();
        identity.founders.insert(JOB_FOUNDERS, pairs.join(" "));
    }
}

/// Returns the founders of the job groups, each with the instance of its data directory, or `None` if the [`first_members`] found them.
pub fn job_founders(identity: &Identity) -> Option<BTreeMap<NodeId, u128>> {
    let parse = |pair: &str| {
        let (node, instance) = pair.split_once(':')?;
        Some((node.parse().ok()?, instance.parse().ok()?))
    };
    identity.founders.get(&JOB_FOUNDERS)?.split(' ').map(parse).collect()
}

/// Returns the nodes that founded the cluster.
pub fn first_members(identity: &Identity) -> BTreeSet<NodeId> {
    identity.founders.keys().copied().filter(|node| *node != JOB_FOUNDERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_founders_are_stored_apart_from_the_first_members() {
        let founders = BTreeMap::from([(1, "a:9101".to_owned())]);
        let mut identity = Identity { cluster: 1, secret: [0; 32], shards: 1, job_groups: 4, replication: 3, founders };
        record(&mut identity, &BTreeMap::new());
        assert_eq!(job_founders(&identity), None);

        let members = BTreeMap::from([(2, u128::MAX), (3, 7)]);
        record(&mut identity, &members);
        assert_eq!(job_founders(&identity), Some(members));
        assert_eq!(first_members(&identity), BTreeSet::from([1]));
    }
}
