//! Creates the tokens that let nodes join the cluster.

use futures::future::BoxFuture;
use tollgate_api::JoinTokenAnswer;
use tollgate_node::ChangeError;

use crate::ApiService;

/// A backend that creates join tokens.
pub trait JoinTokens: Send + Sync + 'static {
    /// Creates a token for one node, and returns it with its ID. A standalone node opens its peer port.
    fn make(&self) -> BoxFuture<'_, Result<(u128, JoinTokenAnswer), JoinTokenError>>;
}

/// The reason why a join token could not be created.
#[derive(Debug, thiserror::Error)]
pub enum JoinTokenError {
    /// Nodes authenticate with certificates.
    #[error("this cluster authenticates nodes with certificates; a node with a certificate joins without a token")]
    ByCertificates,
    /// The cluster has no key, so it does not use join tokens.
    #[error(
        "this cluster has no key (`cluster.key_file`), so it is limited to one machine, where nodes join without a token"
    )]
    WithoutKey,
    /// The token could not be committed.
    #[error(transparent)]
    NotNoted(#[from] ChangeError),
    /// The node cannot open its peer port.
    #[error("cannot listen for other nodes on {peer} (`cluster.peer`): {problem}")]
    CannotOpen {
        /// The listen address.
        peer: String,
        /// The operating system error.
        problem: String,
    },
}

impl ApiService {
    /// Creates a token that lets one node join.
    ///
    /// # Errors
    /// Fails if the cluster does not use join tokens, the peer port cannot be opened or the commit fails.
    pub async fn make_join_token(&self) -> Result<JoinTokenAnswer, JoinTokenError> {
        match &self.join_tokens {
            Some(tokens) => {
                let (number, answer) = tokens.make().await?;
                self.node.membership().record_join_token(number).await?;
                Ok(answer)
            }
            None => Err(JoinTokenError::WithoutKey),
        }
    }
}
