//! Matches requests to limits, has the leaders of their shards decide them, and combines the responses into a verdict.
//!
//! Every node has one [`Router`](router::Router). It resolves a [`request`] to one bucket for each matching limit, and
//! returns a [`verdict`]. To follow a request through the code, start at `router::acquiring`.
//!
//! # Three ways to decide a request
//!
//! | Way | When | How | Module |
//! | --- | --- | --- | --- |
//! | Directly | This node leads all its shards, and it need not queue. | Its thread locks the shards, checks all buckets, and charges all. | [`direct`] |
//! | Forwarded whole | Its buckets are in one shard. | That shard's leader charges all or none, in one round trip. | `all_or_none::single_shard`, or [`leaders::bucket_client`] for one limit |
//! | Across shards | Otherwise. | The leaders *hold* its units. The router confirms all holds, or releases them. | `all_or_none::attempt` |
//!
//! The router tries the first way, and *defers* what it cannot decide. `router::forwarding` sends deferred requests
//! to their [`leaders`], which may include this node.
//!
//! # In front of the leaders
//!
//! A deferred request passes these steps first. Each can decide it, or one of its limits, without a round trip.
//!
//! 1. `router::plan` rejects a request that can never pass. A node without a lease sends nothing to a leader.
//! 2. This node's [`slices`] supply the units of the limits that enable them. Only the other limits need a leader.
//! 3. A ban denies, and the [`denial_cache`] repeats a remote leader's denial until its `retry_after`.
//!
//! # Other modules
//!
//! - `router::counting` sends commands on counters to their shard's leader. They match no limits, and [`wait`] for a
//!   leader.
//! - [`outage`] applies `on_unavailable` while a shard has no quorum, and charges that usage afterwards.
//! - [`refunds`] returns the units of denied and cancelled requests.
//! - A [`reservation`] travels with its client as a signed [`token`], and ends in a [`settlement`].
//! - [`limit_changes`] restarts a queued request whose limits have changed.
//! - [`yielding`] keeps a long list from occupying its thread.
//!
//! # Invariants
//!
//! - A request is allowed only if all its enforced limits admit it. Otherwise its units are refunded. A shadow limit
//!   never denies a request.
//! - A lost refund leaves its units spent, so it can only make a limit stricter. A refund is sent again only if no
//!   leader has processed it, or if a duplicate has no effect.
//! - The router decides directly, uses a slice or a cached denial, and sends an acquire only under a valid lease.
//! - An acquire that may have been admitted is not retried, unless its leader rejects it after a failed commit, or
//!   is lost. It may then be charged twice, but is admitted once.
//! - At each bucket, the requests of a list that do not queue are decided in their order.
//! - `on_unavailable` applies only if a quorum is absent, or if a node has no capacity for the bucket. A quorum that
//!   is merely slow causes an error.
//! - Dropping a request's future cancels it. The router refunds its units and releases its permits.

mod all_or_none;
pub mod denial_cache;
pub mod direct;
pub mod leaders;
pub mod limit_changes;
pub mod locality;
pub mod outage;
pub mod refunds;
pub mod request;
pub mod reservation;
pub mod router;
pub mod settlement;
pub mod slices;
pub mod token;
pub mod turns;
pub mod verdict;
pub mod wait;
pub mod yielding;

use tollgate_peers::sync;
