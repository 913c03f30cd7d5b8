//! Serves the requests of peers. A request for a component that has not started gets an empty response or an error.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use futures::future::BoxFuture;
use ractor::ActorRef;
use serde::Serialize;
use tokio::sync::oneshot;
use tollgate_limiter::ShardId;
use tollgate_metadata::GroupNumber;
use tollgate_metadata::change::ChangeFailure;
use tollgate_peers::census::Census;
use tollgate_peers::groups::{find_shard, seen_time};
use tollgate_peers::messaging::wire::{JobFailure, JobRequest, JobResponse, LeaseGrant, MoveFailure, Pong, Request};
use tollgate_raft::codec::encode;
use tollgate_raft::{HostedGroups, NodeId};

use super::{LocalServices, RpcDispatcher, ready};
use crate::metadata::msg::{MetaMsg, Proposal};
use crate::node::supervisor_msg::SupervisorMsg;

impl RpcDispatcher {
    /// Handles a peer's request and returns the encoded response.
    pub(super) fn request(&self, from: NodeId, request: Request) -> BoxFuture<'static, Vec<u8>> {
        match request {
            Request::Raft(call) if self.census.may_replicate_with(from) => self.groups.handle(from, call),
            // The peer has not checked in: respond as if no group were open yet.
            Request::Raft(call) => HostedGroups::default().handle(from, call),
            Request::CheckIn(check_in, version) => ready(&self.census.respond(from, &check_in, version)),
            Request::Ping => ready(&Pong { formed: self.was_member || self.services.get().is_some() }),
            Request::Version => ready(&self.census.supported_version()),
            Request::ProbeDisk => probe_disk(Arc::clone(&self.census)).boxed(),
            Request::OwedShards => ready(&self.census.owed_shards()),
            Request::BudgetHolds => {
                ready(&self.services.get().map(|services| services.budget_holds.report()).unwrap_or_default())
            }
            // A starting node must not claim to have no receivers, so its response fails to decode.
            Request::AlertOptions => self.services.get().map_or_else(|| ready(&()), |all| ready(&all.relay.options())),
            Request::Notify(delivery) => {
                self.services.get().map_or_else(|| ready(&None::<()>), |all| all.relay.notify(*delivery))
            }
            Request::IsVoter => ready(&self.groups.replica(0).map(|meta| meta.voters().contains(&from))),
            Request::IsMember => {
                ready(&self.services.get().map(|services| services.view.load().nodes.contains_key(&from)))
            }
            Request::Leader => call_actor(&self.meta, MetaMsg::Leader, || None::<(NodeId, String)>),
            Request::Lease { version } => self.lease(from, version),
            Request::Change(id, change, condition) => self.change(Proposal { id, change: *change, condition }),
            Request::ClusterName => {
                ready(&self.services.get().and_then(|services| services.cluster_name.borrow().clone()))
            }
            Request::FixedSettings => ready(&self.services.get().map(|services| services.fixed_settings)),

            // Any replica that has observed the shard's clock can respond.
            Request::ShardTime(shard) => {
                let hosted = find_shard(self.shard_groups.lock().values(), shard);
                ready(&hosted.map(|hosted| seen_time(&hosted.state, &*self.clock)))
            }
            Request::Remainder(query) => ready(&query.read(self.shard_groups.lock().values(), &*self.clock)),
            Request::Import(import) => {
                call_actor(&self.supervisor, |reply| SupervisorMsg::Import(import, reply), || None)
            }
            Request::Move(group, replicas) => self.move_group(group, replicas),
            Request::Jobs(group, request) => self.jobs(group, *request),
            Request::Export(request) => self.serve(|services| Arc::clone(&services.exports).page(request)),
            Request::WatchBudget(key, id, step) => {
                self.serve(|services| Arc::clone(&services.budget_holds).watch(key, id, step))
            }
            Request::InvalidateDenial(bucket) => {
                self.services.get().inspect(|services| services.slices.revoke(bucket));
                self.invalidate_denial(bucket);
                ready(&())
            }
        }
    }

    /// Runs a request in a service. Responds with `None` while the node starts.
    fn serve<T: Serialize, F: Future<Output = Option<T>> + Send + 'static>(
        &self,
        serve: impl FnOnce(&LocalServices) -> F,
    ) -> BoxFuture<'static, Vec<u8>> {
        self.services
            .get()
            .map_or_else(|| ready(&None::<T>), |services| serve(services).map(|done| encode(&done)).boxed())
    }

    fn change(&self, proposal: Proposal) -> BoxFuture<'static, Vec<u8>> {
        call_actor(&self.meta, |reply| MetaMsg::Change(Box::new(proposal), reply), || Err(ChangeFailure::NotRunning))
    }

    fn jobs(&self, group: ShardId, request: JobRequest) -> BoxFuture<'static, Vec<u8>> {
        let Some(jobs) = self.services.get().map(|services| Arc::clone(&services.jobs)) else {
            return ready(&Err::<JobResponse, _>(JobFailure::NotLed));
        };
        async move { encode(&jobs.serve(group, request).await) }.boxed()
    }

    fn move_group(&self, group: GroupNumber, replicas: BTreeSet<NodeId>) -> BoxFuture<'static, Vec<u8>> {
        let not_running = || Err::<(), _>(MoveFailure::NotRunning);
        call_actor(&self.supervisor, |reply| SupervisorMsg::Move(group, replicas, reply), not_running)
    }

    fn lease(&self, from: NodeId, version: u64) -> BoxFuture<'static, Vec<u8>> {
        call_actor(&self.meta, |reply| MetaMsg::Lease(from, version, reply), || None::<LeaseGrant>)
    }
}

async fn probe_disk(census: Arc<Census>) -> Vec<u8> {
    encode(&census.probe_disk().await)
}

/// Calls an actor, and responds with `otherwise` if it is not running.
fn call_actor<M: ractor::Message, T: Serialize + Send + 'static>(
    actor: &OnceLock<ActorRef<M>>,
    message: impl FnOnce(oneshot::Sender<T>) -> M,
    otherwise: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, Vec<u8>> {
    let Some(actor) = actor.get() else { return ready(&otherwise()) };
    let (reply, response) = oneshot::channel();
    drop(actor.cast(message(reply)));
    async move { encode(&response.await.unwrap_or_else(|_| otherwise())) }.boxed()
}
