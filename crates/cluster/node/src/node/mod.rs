//! Node startup, group hosting, supervision and the public handle.

pub(crate) mod author;
pub(crate) mod bootstrap;
pub(crate) mod change_client;
pub(crate) mod components;
pub(crate) mod condition_timers;
pub(crate) mod dispatcher;
pub(crate) mod fixed_settings;
pub(crate) mod handle;
pub(crate) mod heartbeat;
pub(crate) mod hosting;
pub(crate) mod identity;
pub(crate) mod instance_clock;
pub(crate) mod leader_actor;
pub(crate) mod leaderships;
pub(crate) mod migration;
pub(crate) mod options;
pub(crate) mod peer_calls;
pub(crate) mod replica_actor;
pub(crate) mod replicas;
pub(crate) mod shard_move;
pub(crate) mod startup;
pub(crate) mod status;
pub(crate) mod status_reporter;
pub(crate) mod stored_cluster;
pub(crate) mod supervisor;
pub(crate) mod supervisor_msg;
