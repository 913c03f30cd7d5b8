//! A consistent copy of the definitions that group 0 holds.

use tollgate_auth::Tokens;
use tollgate_limiter::Limits;
use tollgate_llm::Catalog;

use super::Node;
use crate::NotReady;

/// Limits, tokens, providers and routes at one position of group 0's log.
pub struct Definitions {
    /// Time of the copy, in Unix milliseconds.
    pub at_ms: i64,
    /// The limits, with those that providers set.
    pub limits: Limits,
    /// The tokens of clients.
    pub tokens: Tokens,
    /// Providers of AI models, and routes.
    pub catalog: Catalog,
}

impl Node {
    /// The definitions, with every change that was answered before this call: a change is answered only when all nodes with a lease have it.
    ///
    /// # Errors
    /// A node without a lease, whose copy may be stale.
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
