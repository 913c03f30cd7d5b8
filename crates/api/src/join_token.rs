//! Join tokens, which authorize a node to join a cluster.

use serde::{Deserialize, Serialize};

/// The response to `POST /v1/cluster/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinTokenAnswer {
    /// A secret that lets one node join. Save it to a file for `tollgate serve --join-token-file`.
    pub token: String,
    /// Expiry time of the token, in Unix milliseconds.
    pub until_ms: i64,
    /// Peer address of the responding node. Pass it to `tollgate serve --join`.
    #[cfg_attr(feature = "openapi", schema(example = "10.0.0.1:9101"))]
    pub peer: String,
}
