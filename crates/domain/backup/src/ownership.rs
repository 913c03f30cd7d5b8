//! Decides from two manifests whether their backups are of the same cluster.

use crate::{MAX_EARLIER, Manifest};

/// Whose backup a file is, as seen from a later backup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Owner {
    /// The same cluster's.
    Same,
    /// That of a cluster from which this one was recovered or restored. It may hold data that this one lacks.
    Predecessor,
    /// Another cluster's.
    Other,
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
            // One of them names no founding. A cluster with the same founders can only have come before this one.
            _ if !is_recorded && self.first_change_ms.is_some_and(|first_ms| other.taken_ms < first_ms) => Owner::Other,
            _ => Owner::Same,
        }
    }

    /// Returns whether this backup continues from the state in an `older` one. A restored copy does not continue from
    /// what its original did afterwards.
    pub fn continues(&self, older: &Self) -> bool {
        match self.owner_of(older) {
            Owner::Same => true,
            // A cluster that has taken a full list of backups since is no drill.
            Owner::Predecessor if self.earlier_ms.len() == MAX_EARLIER => {
                self.earlier_ms.contains(&older.taken_ms) || self.earlier_ms.iter().all(|ms| older.taken_ms < *ms)
            }
            Owner::Predecessor => self.earlier_ms.contains(&older.taken_ms),
            Owner::Other => false,
        }
    }
}
