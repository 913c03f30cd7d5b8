//! Node startup, group hosting, supervision and the public handle.

pub(crate) mod author;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod components;
pub(crate) mod dispatcher;
pub(crate) mod fixed_settings;
pub(crate) mod handle;
pub(crate) mod heartbeat;
pub(crate) mod hosting;
pub(crate) mod identity;
pub(crate) mod lasting;
pub(crate) mod leader_actor;
pub(crate) mod leaderships;
pub(crate) mod migration;
pub(crate) mod msg;
pub(crate) mod options;
pub(crate) mod own_clock;
pub(crate) mod peer_calls;
pub(crate) mod replica;
pub(crate) mod replicas;
pub(crate) mod report;
pub(crate) mod shard_move;
pub(crate) mod startup;
pub(crate) mod status;
pub(crate) mod stored;
pub(crate) mod supervisor;
