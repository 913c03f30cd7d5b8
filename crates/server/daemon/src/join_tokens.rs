//! Issues join tokens and admits the nodes that present them.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tollgate_api::JoinTokenAnswer;
use tollgate_api_service::{JoinTokenError, JoinTokens};
use tollgate_config::Address;
use tollgate_node::{Clock, Entropy, Node};
use tollgate_transport::{ClusterKeys, Gatekeeper, HelloRejection, Instance, PeerTrust, TcpTransport};

use crate::lost_member::CallerWatch;
use crate::trust;

/// How long a join token is valid.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// Issues join tokens.
pub(crate) struct JoinTokenIssuer {
    pub(crate) transport: Arc<TcpTransport>,
    /// May hold the peer port of a new standalone node.
    pub(crate) callers: Arc<CallerWatch>,
    /// The peer address to bind if the node is still standalone.
    pub(crate) listens_at: Address,
    /// The address that peers connect to.
    pub(crate) advertised: String,
    pub(crate) data: PathBuf,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// True if the key is stored in the data directory instead of `cluster.key_file`.
    pub(crate) keeps_key: bool,
    /// Serializes the creation of the cluster's first key.
    pub(crate) opening: Mutex<()>,
}

impl JoinTokenIssuer {
    async fn make_token(&self) -> Result<(u128, JoinTokenAnswer), JoinTokenError> {
        let keys = self.keys().await?;
        let now = self.clock.read().since_epoch();
        let (number, until) = (self.entropy.bits(), now + LIFETIME);
        let token = keys.first().join_token(number, until.as_secs());
        let until_ms = i64::try_from(until.as_secs()).unwrap_or(i64::MAX).saturating_mul(1_000);
        Ok((number, JoinTokenAnswer { token: token.expose(), until_ms, peer: self.advertised.clone() }))
    }

    /// Returns the cluster keys. A standalone node first generates a key and opens its peer port. The next token
    /// request retries any failed step.
    async fn keys(&self) -> Result<ClusterKeys, JoinTokenError> {
        let _one = self.opening.lock().await;
        let listens = self.transport.local_address().is_some();
        let keys = match self.transport.trust() {
            PeerTrust::Certificates(_) => return Err(JoinTokenError::ByCertificates),
            PeerTrust::Everybody if listens => return Err(JoinTokenError::WithoutKey),
            PeerTrust::Everybody => ClusterKeys::from(trust::random_key(&*self.entropy)),
            PeerTrust::Keys(keys) => keys,
        };

        let failed = |problem: String| JoinTokenError::CannotOpen { peer: self.listens_at.to_string(), problem };
        if !listens {
            let listen = self.listens_at.resolve().await.map_err(|error| failed(error.to_string()))?;
            if listen.port() == 0 {
                return Err(failed("peers cannot connect to port 0; set a fixed port".to_owned()));
            }

            // Set the key first, so that the port is never open without authentication.
            self.transport.set_trust(PeerTrust::Keys(keys.clone()));
            self.callers.close().await;
            self.transport.listen(listen).await.map_err(|error| failed(error.to_string()))?;
            tracing::info!(peer = self.advertised, "listening for peers");
        }

        // Persist the key only after binding succeeds, because a node with a key binds the port at startup.
        if self.keeps_key && !trust::is_kept(&self.data) {
            trust::keep(&self.data, &keys)
                .map_err(|error| failed(format!("failed to store the cluster key: {error}")))?;
        }
        Ok(keys)
    }
}

impl JoinTokens for JoinTokenIssuer {
    fn make(&self) -> BoxFuture<'_, Result<(u128, JoinTokenAnswer), JoinTokenError>> {
        self.make_token().boxed()
    }
}

/// Redeems join tokens through the cluster. The weak reference keeps connections from holding the node alive.
pub(crate) struct Gate(pub(crate) Weak<Node>);

impl Gatekeeper for Gate {
    fn admit(
        &self,
        token: u128,
        expires_s: u64,
        instance: Instance,
    ) -> BoxFuture<'_, Option<Result<(), HelloRejection>>> {
        let node = self.0.upgrade();
        async move {
            match node?.membership().use_join_token(token, expires_s, instance.0).await {
                Ok(true) => Some(Ok(())),
                Ok(false) => Some(Err(HelloRejection::TokenSpent)),
                Err(error) => {
                    tracing::warn!(%error, "failed to redeem join token");
                    None
                }
            }
        }
        .boxed()
    }
}
