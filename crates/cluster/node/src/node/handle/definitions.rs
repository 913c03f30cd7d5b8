//! Takes a consistent snapshot of the definitions in the metadata group.

use tollgate_auth::Tokens;
use tollgate_limiter::Limits;
use tollgate_llm::Catalog;

use super::Node;
use crate::NotReady;

/// Limits, tokens, providers and routes at one position of the metadata log.
pub struct Definitions {
    /// Time of the snapshot, in Unix milliseconds.
    pub at_ms: i64,
    /// The limits, including those that providers define.
    pub limits: Limits,
    /// The API tokens.
    pub tokens: Tokens,
    /// The LLM providers and routes.
    pub catalog: Catalog,
}

impl Node {
    /// Returns the definitions, including every change acknowledged before this call. A change is acknowledged only
    /// after all lease holders have applied it.
    ///
    /// # Errors
    /// Fails if the node has no lease, because its copy may be stale.
    pub fn definitions(&self) -> Result<Definitions, NotReady> {
        if !self.has_lease() {
            return Err(NotReady::NoLease);
        }
        Ok(self.meta.state().read(|state| Definitions {
            at_ms: self.environment.clock.wall_ms(),
            limits: state.limits().clone(),
            tokens: state.tokens().clone(),
            catalog: state.catalog().clone(),
        }))
    }
}
