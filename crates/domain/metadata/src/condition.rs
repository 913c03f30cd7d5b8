//! The condition of a conditional change, which the metadata leader checks just before it proposes the change.

use serde::{Deserialize, Serialize};
use tollgate_limiter::{Limit, LimitName};

use crate::state::ClusterState;

/// Requires a limit to be as the caller has read it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Unchanged {
    /// The limit's name.
    pub name: LimitName,
    /// Its definition; `None` if it must not exist.
    pub limit: Option<Limit>,
}

impl Unchanged {
    /// Returns whether the condition holds. Scaling by the mode or the load is no change.
    pub fn holds(&self, state: &ClusterState) -> bool {
        let unscaled = |limit: &Limit| limit.clone().at_load(1_000);
        state.limits().get(self.name.as_str()).map(|(_, limit)| unscaled(limit)) == self.limit.as_ref().map(unscaled)
    }
}
