//! Join tokens: makes them, and lets nodes in that have one.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tollgate_api::JoinTokenAnswer;
use tollgate_config::Address;
use tollgate_gateway::{JoinTokenError, JoinTokens};
use tollgate_node::{Clock, Entropy, Node};
use tollgate_transport::{ClusterKey, ClusterKeys, Gatekeeper, HelloRefusal, Instance, PeerTrust, TcpTransport};

use crate::trust;

/// Time for which a join token is good.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// The way in for other nodes.
pub(crate) struct Invitations {
    pub(crate) transport: Arc<TcpTransport>,
    /// Where the node is to listen for others, should it be alone yet.
    pub(crate) listens_at: Address,
    /// Where others reach it then.
    pub(crate) advertised: String,
    pub(crate) data: PathBuf,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// The key is in the data directory, and not in a file of the operator's.
    pub(crate) keeps_key: bool,
    /// Held while a cluster gets its first key.
    pub(crate) opening: Mutex<()>,
}

impl Invitations {
    async fn make_token(&self) -> Result<(u128, JoinTokenAnswer), JoinTokenError> {
        let keys = self.keys().await?;
        let now = self.clock.read().since_epoch();
        let (number, until) = (self.entropy.bits(), now + LIFETIME);
        let token = keys.first().join_token(number, until.as_secs());
        let until_ms = i64::try_from(until.as_secs()).unwrap_or(i64::MAX).saturating_mul(1_000);
        Ok((number, JoinTokenAnswer { token: token.expose(), until_ms, peer: self.advertised.clone() }))
    }

    /// The cluster's keys. A node that was alone until now gets one, and opens its port. Whatever fails is done again by the next token.
    async fn keys(&self) -> Result<ClusterKeys, JoinTokenError> {
        let _one = self.opening.lock().await;
        let listens = self.transport.local_address().is_some();
        let keys = match self.transport.trust() {
            PeerTrust::Certificates(_) => return Err(JoinTokenError::ByCertificates),
            PeerTrust::Everybody if listens => return Err(JoinTokenError::WithoutKey),
            PeerTrust::Everybody => ClusterKeys::from(self.new_key()),
            PeerTrust::Keys(keys) => keys,
        };

        let failed = |problem: String| JoinTokenError::CannotOpen { peer: self.listens_at.to_string(), problem };
        if !listens {
            let listen = self.listens_at.resolve().await.map_err(|error| failed(error.to_string()))?;
            if listen.port() == 0 {
                return Err(failed("its port is 0, by which no other node finds it".to_owned()));
            }

            // The key first: nobody is to find a port that is open to everybody.
            self.transport.set_trust(PeerTrust::Keys(keys.clone()));
            self.transport.listen(listen).await.map_err(|error| failed(error.to_string()))?;
            tracing::info!(peer = self.advertised, "listening for other nodes from now on");
        }

        // Only a node that could listen is to listen after a restart.
        if self.keeps_key && !trust::is_kept(&self.data) {
            trust::keep(&self.data, &keys).map_err(|error| failed(format!("the key cannot be kept: {error}")))?;
        }
        Ok(keys)
    }

    fn new_key(&self) -> ClusterKey {
        let mut key = [0; 32];
        key[..16].copy_from_slice(&self.entropy.bits().to_le_bytes());
        key[16..].copy_from_slice(&self.entropy.bits().to_le_bytes());
        ClusterKey::new(key)
    }
}

impl JoinTokens for Invitations {
    fn make(&self) -> BoxFuture<'_, Result<(u128, JoinTokenAnswer), JoinTokenError>> {
        self.make_token().boxed()
    }
}

/// Has the cluster decide who joins. The node outlives no connection for it.
pub(crate) struct Gate(pub(crate) Weak<Node>);

impl Gatekeeper for Gate {
    fn admit(
        &self,
        token: u128,
        expires_s: u64,
        instance: Instance,
    ) -> BoxFuture<'_, Option<Result<(), HelloRefusal>>> {
        let node = self.0.upgrade();
        async move {
            match node?.use_join_token(token, expires_s, instance.0).await {
                Ok(true) => Some(Ok(())),
                Ok(false) => Some(Err(HelloRefusal::TokenSpent)),
                Err(error) => {
                    tracing::warn!(%error, "cannot decide whether a node may join");
                    None
                }
            }
        }
        .boxed()
    }
}
