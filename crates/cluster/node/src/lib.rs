//! A cluster node: hosts Raft groups, and supervises the actors that serve requests.
//!
//! A request goes to the [router](Node::router), which matches its limits and has each bucket's shard decide it,
//! here or on the node that leads the shard. A shard's leader decides in memory (`tollgate_limiter`), within grants
//! that its group has committed. Clocks, randomness, storage and observers are injected as an [`Environment`], and the
//! network as a [`Link`].
//!
//! | Module | Subject |
//! | --- | --- |
//! | `node` | Startup, the supervisor, replicas and leaderships, the handling of peers' messages, and [`Node`] |
//! | `metadata` | The metadata group's actor: changes, leases and the rebalancing of replicas |
//! | `forwarding` | One actor for each peer, which sends forwarded requests and their responses |
//! | `alerts` | The evaluation of alert rules, and the delivery of notifications |
//! | `jobs` | The leaders of job groups, and the routing of requests to them |
//! | `meter` | The sums for `record`, and the keys that reach `warn_at` |
//! | `spend_ledger` | The writers and the readers of LLM spend and recorded usage |
//! | `backup` | Full backups |
//!
//! # Invariants
//!
//! - A data directory belongs to one node number and one cluster. It is rejected once its node has been removed.
//! - A restarted node exchanges no Raft messages with a peer until the two have checked in.
//! - A shard has at most one bucket actor on a node, and that actor serves one leadership.
//! - A node gets a lease only for the latest limits. A change of limits returns only when no node has a lease for older
//!   ones.
//! - A metadata change keeps its ID across retries, so it is applied once.
//! - A peer's batch of forwarded requests is handled at most once.

mod alerts;
mod backup;
mod forwarding;
mod jobs;
mod metadata;
mod meter;
mod node;
mod spend_ledger;

pub use alerts::breakers::PROVIDER_PREFIX;
pub use alerts::budget_holds::{BudgetHold, BudgetHolds};
pub use alerts::budget_labels::shown_value;
pub use alerts::test_messages::AlreadyTested;
pub use backup::attempts::BackupAttempt;
pub use backup::stream::{BackupError, FullBackup};
pub use jobs::client::{JobError, Jobs};
pub use meter::{DEFAULT_USAGE_TERMS, Meter, RecordedUnits, SettledUnits, usage_terms};
pub use node::author::{acting_for, configuration_author};
pub use node::dispatcher::PeerService;
pub use node::fixed_settings::FixedSettings;
pub use node::handle::{
    Alerts, BucketReading, Buckets, BudgetUsage, CorrectionError, Definitions, Guards, LimitAdmin, Membership, Node,
    Providers, Slice, TokenAdmin,
};
pub use node::identity::{IdentityError, NodeIdentity, cluster_of};
pub use node::ignored_limits::IgnoredLimits;
pub use node::layout::Layout;
pub use node::options::{Bootstrap, Link, MAX_JOB_GROUPS, NodeOptions};
pub use node::origin::Origin;
pub use node::peer_calls::{PeerCalls, PeerMessage};
pub use node::readiness::NotReady;
pub use node::start_error::StartError;
pub use node::startup::{AppliedConfig, FileReview, Startup, StartupWait};
pub use node::status::{ClusterStatus, Fingerprint, NodeStatus, ShardStatus};
pub use node::stored_cluster::StoredCluster;
pub use spend_ledger::client::LedgerError;
pub use spend_ledger::usage_writer::UsageWriter;
pub use spend_ledger::writer::LedgerWriter;
pub use tollgate_ledger::{
    LedgerBatch, OTHER as FOLDED_LABEL, Subject as UsageSubject, UsageAmount, UsageBatch, UsageDetail, UsagePage,
    UsageQuery, UsageSlot,
};
pub use tollgate_metadata::audit::{AuditEntry, AuditEvent, Author, BucketCorrection, BucketName};
pub use tollgate_metadata::change::{ChangeError, ChangeFailure};
pub use tollgate_metadata::condition::Unchanged;
pub use tollgate_metadata::disk_fault::DiskFault;
pub use tollgate_metadata::file_review;
pub use tollgate_metadata::guard::{
    BreakerRecord, Guard, GuardChange, GuardEntry, GuardSubject, MAX_BREAKERS, ModeChoice, ModeRecord,
};
pub use tollgate_metadata::history::{History, MAX_REPLICATION};
pub use tollgate_metadata::limit_files::LimitFile;
pub use tollgate_metadata::location::Location;
pub use tollgate_metadata::removal::RemovalRisk;
pub use tollgate_metadata::renames::renames;
pub use tollgate_metadata::size_overrides::{MAX_BOUNDED_LANES, SizeBounds};
pub use tollgate_metadata::state::{Duty, MAX_LIMITS, MAX_NODES};
pub use tollgate_metadata::survival::Survival;
pub use tollgate_metadata::version::{CLUSTER_VERSION, Obstacle, TooOld};
pub use tollgate_migration::offline::is_unmigrated_cluster;
pub use tollgate_migration::{provider_json, route_json};
pub use tollgate_peers::census::OutdatedData;
pub use tollgate_peers::environment::{Clock, Entropy, Environment, Event, Events, Notifier};
pub use tollgate_peers::founding::FoundingQuorum;
pub use tollgate_peers::messaging::queue_fill::QueueFill;
pub use tollgate_peers::messaging::wire::PeerPart;
pub use tollgate_peers::timeouts::MAX_ROUND_TRIP;
pub use tollgate_raft::codec::{VERSION as ENCODING_VERSION, decode, decode_next, encode, encoded_bytes};
pub use tollgate_raft::{NodeId, SNAPSHOT_LOG_BYTES};
pub use tollgate_router::direct::{Decisions, Deferred};
pub use tollgate_router::outage::local_fallback::journal::Journal as FallbackJournal;
pub use tollgate_router::request::KeyedBucket;
pub use tollgate_router::request::{Alias, InlineLimit, Label, Request, ReserveOptions};
pub use tollgate_router::reservation::Reservation;
pub use tollgate_router::settlement::renewer::RenewError;
pub use tollgate_router::settlement::settler::{SettleReservationError, Settled, Unrefunded};
pub use tollgate_router::token::MAX_MATCHED;
pub use tollgate_router::turns;
pub use tollgate_router::verdict::{AcquireError, LimitVerdict, Verdict, VerdictView};
pub use tollgate_router::wait::{Attempt, IsAbandoned, Wait};
pub use tollgate_router::yielding::{Yielder, join_all_yielding};
