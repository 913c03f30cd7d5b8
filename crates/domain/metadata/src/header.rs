//! The facts about a cluster as a whole: its version, identity, topology, sharing of groups, history and pause.

use serde::{Deserialize, Serialize};
use tollgate_alerts::WarningId;

use crate::history::History;
use crate::identity::Identity;
use crate::pause::Pause;
use crate::sharing::Sharing;
use crate::topology::Topology;

/// The first field of the metadata.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Header {
    /// The [cluster version](crate::version); 0 until the cluster is founded. It comes first, because it determines the
    /// form in which the rest is stored.
    pub version: u32,
    /// `None` until the cluster is founded.
    pub identity: Option<Identity>,
    pub topology: Topology,
    pub sharing: Sharing,
    pub history: History,
    /// `None` unless the cluster or a predecessor was restored from a backup.
    pub pause: Option<Pause>,
    /// The last quota warning that has moved from the usage ledger to the alerts' outbox.
    pub last_warning: Option<WarningId>,
}
