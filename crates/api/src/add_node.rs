//! The request to add a node to a cluster.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{FieldError, integer, port_of_address};

/// The body of `POST /v1/cluster/nodes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct AddNodeRequest {
    /// ID of the new node, at least 1.
    #[serde(deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, format = "uint64"))]
    pub id: u64,
    /// Address at which the other nodes reach the new node, as `host:port`.
    #[cfg_attr(feature = "openapi", schema(example = "127.0.0.1:9104"))]
    pub peer: String,
}

impl AddNodeRequest {
    /// Checks that the ID is at least 1, and that the address has a specific host and a nonzero port.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.id == 0 {
            return Err(FieldError::new("id", "must be at least 1"));
        }
        match port_of_address(&self.peer) {
            Some(0) => Err(FieldError::new("peer", "must have a port other than 0")),
            Some(_) if self.peer.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified()) => {
                Err(FieldError::new("peer", "must be reachable by the other nodes, not a wildcard address"))
            }
            Some(_) => Ok(()),
            None => Err(FieldError::new("peer", "must be an address such as `127.0.0.1:9101` or `host:9101`")),
        }
    }
}
