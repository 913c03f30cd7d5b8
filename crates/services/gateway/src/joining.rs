//! Tokens by which nodes join the cluster.

use futures::future::BoxFuture;
use tollgate_api::JoinTokenAnswer;
use tollgate_node::ChangeError;

use crate::Gateway;

/// Makes join tokens.
pub trait JoinTokens: Send + Sync + 'static {
    /// A new token for one node, with its number. A node that was alone until now opens its port for others.
    fn make(&self) -> BoxFuture<'_, Result<(u128, JoinTokenAnswer), JoinTokenError>>;
}

/// Why there is no join token.
#[derive(Debug, thiserror::Error)]
pub enum JoinTokenError {
    /// Nodes show certificates.
    #[error("nodes of this cluster know each other by certificates: one that has a certificate joins without a token")]
    ByCertificates,
    /// The cluster has no key: a token would open nothing.
    #[error(
        "the nodes of this cluster have no key (`cluster.key_file`), and work together on one machine only: there a node joins without a token"
    )]
    WithoutKey,
    /// It could not be written down that there is one.
    #[error(transparent)]
    NotNoted(#[from] ChangeError),
    /// The node cannot be reached by others.
    #[error("cannot listen for other nodes on {peer}, which `cluster.peer` names: {problem}")]
    CannotOpen {
        /// Where it was to listen.
        peer: String,
        /// The system's error.
        problem: String,
    },
}

impl Gateway {
    /// Makes a token by which one node can join.
    ///
    /// # Errors
    /// A cluster without a key, and a node that cannot listen for others.
    pub async fn make_join_token(&self) -> Result<JoinTokenAnswer, JoinTokenError> {
        match &self.join_tokens {
            Some(tokens) => {
                let (number, answer) = tokens.make().await?;
                self.node.note_join_token(number).await?;
                Ok(answer)
            }
            None => Err(JoinTokenError::WithoutKey),
        }
    }
}
