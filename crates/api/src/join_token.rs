//! Tokens by which nodes join a cluster.

use serde::{Deserialize, Serialize};

/// Answer to `POST /v1/cluster/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JoinTokenAnswer {
    /// A secret that lets one node join: `tollgate serve --join-token-file` reads it.
    pub token: String,
    /// End of the token, in milliseconds since 1970.
    pub until_ms: i64,
    /// Where the node that joins reaches this one: `tollgate serve --join` takes it.
    #[cfg_attr(feature = "openapi", schema(example = "10.0.0.1:9101"))]
    pub peer: String,
}
