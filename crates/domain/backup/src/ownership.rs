//! Decides from two manifests whether their backups are of the same cluster.

use crate::Manifest;

/// Whose backup a file is, as seen from a later backup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Owner {
    /// The same cluster's.
    Same,
    /// That of a cluster from which this one was recovered or restored. It may hold data that this one lacks.
    Predecessor,
    /// Another cluster's.
    Other,
    /// The cluster IDs are equal, but a release without founding IDs took it, and the cluster has no record of it.
    Uncertain,
}

impl Manifest {
    /// Returns whose backup `other` is.
    pub fn owner_of(&self, other: &Self) -> Owner {
        let is_recorded = self.earlier_ms.contains(&other.taken_ms);
        if self.cluster != other.cluster {
            let precedes = is_recorded || self.predecessor.as_ref() == Some(&other.cluster);
            return if precedes { Owner::Predecessor } else { Owner::Other };
        }
        match (&self.founding, &other.founding) {
            (Some(own), Some(other)) if own == other => Owner::Same,
            (Some(_), Some(_)) => Owner::Other,
            _ if is_recorded => Owner::Same,
            _ => Owner::Uncertain,
        }
    }

    /// Returns whether `other` is a backup of the same cluster, as far as the node that took this one could tell. A node
    /// of an earlier release provides only the cluster ID.
    pub fn follows(&self, other: &Self) -> bool {
        match self.owner_of(other) {
            Owner::Same => true,
            Owner::Uncertain => self.founding.is_none() && other.founding.is_none(),
            Owner::Predecessor | Owner::Other => false,
        }
    }
}
