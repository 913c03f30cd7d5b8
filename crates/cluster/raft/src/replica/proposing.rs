//! Proposes commands under a given leadership.

use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;

use super::Replica;
use crate::errors::ProposeError;
use crate::state_machine::StateBackend;
use crate::type_config::{LeaderId, Payload};

/// Maximum attempts for a proposal made right after an election, before Raft recognizes the new leadership.
const PROPOSAL_ATTEMPTS: u32 = 50;

/// The same between regions, where one retransmission can delay the acknowledgement that Raft needs to accept writes.
const CROSS_REGION_PROPOSAL_ATTEMPTS: u32 = 250;

/// The delay between those attempts.
const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(2);

impl Replica {
    /// Proposes `command` only if the leadership `leader` is current, and waits until the command is applied.
    pub(crate) fn propose(&self, leader: LeaderId, command: Payload) -> BoxFuture<'_, Result<Payload, ProposeError>> {
        Box::pin(async move {
            let command = match &self.backend {
                StateBackend::InMemory(backend) => backend.state.prepare(command).ok_or(ProposeError::Unreadable)?,
                StateBackend::InRecords(_) => command,
            };
            let attempts = if self.calls.spans_regions() { CROSS_REGION_PROPOSAL_ATTEMPTS } else { PROPOSAL_ATTEMPTS };
            for _ in 0..attempts {
                match self.propose_once(leader, command.clone()).await {
                    Err(ProposeError::NotLeader) if self.leadership() == Some(leader) => {
                        tokio::time::sleep(PROPOSAL_RETRY_DELAY).await;
                    }
                    result => return result,
                }
            }
            Err(ProposeError::NotLeader)
        })
    }

    async fn propose_once(&self, leader: LeaderId, command: Payload) -> Result<Payload, ProposeError> {
        let (responder, completed) = ProgressResponder::complete_only();
        let stopped = |reason: String| ProposeError::Stopped(reason);
        let write = self.raft.write(command).with_leader(leader).responder(responder);
        write.await.map_err(|fatal| stopped(fatal.to_string()))?;
        match completed.await {
            Ok(Ok(response)) => Ok(response.data),
            // A later leader may have truncated the entry. Only the leadership has ended: the group is still running.
            Ok(Err(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_))) => {
                Err(ProposeError::NotLeader)
            }
            Ok(Err(error)) => Err(stopped(error.to_string())),
            Err(_) => Err(stopped("Raft dropped the proposal".to_owned())),
        }
    }
}
