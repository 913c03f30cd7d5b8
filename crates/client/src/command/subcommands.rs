//! Defines the subcommands and maps each to its API call.

use std::path::PathBuf;

use clap::Subcommand;
use tollgate_api::{
    AddNodeRequest, CorrectionRequest, CreditsRequest, ReconcileRequest, ReplicationRequest, TestAlertRequest,
};

use super::arguments::{
    self, AcquireArguments, AlertsArguments, AlertsCommand, AuditArguments, BucketsCommand, ClusterArguments,
    ClusterCommand, LimitsArguments, LimitsCommand, ModeArguments, PeekArguments, RedisCommand, SettleArguments,
    SizingArguments, StatsArguments, TokensArguments, TokensCommand,
};
use super::counters::CountersArguments;
use super::failure::Failure;
use super::job_arguments::{BatchesArguments, QueuesArguments, WorkersArguments};
use super::provider_arguments::{ProvidersArguments, RoutesArguments, SecretsCommand};
use super::{examples, limit_file};
use crate::call::Call;

/// The commands that call a node.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Check a request against its limits and charge its cost
    #[command(after_help = examples::ACQUIRE_EXAMPLES)]
    Acquire(AcquireArguments),
    /// Check a request against its limits without charging it
    #[command(after_help = examples::PEEK_EXAMPLES)]
    Peek(PeekArguments),
    /// Reserve an estimated cost or a concurrency permit
    ///
    /// Run `tollgate settle` afterwards to report the actual usage or release the permit.
    #[command(after_help = examples::RESERVE_EXAMPLES)]
    Reserve(AcquireArguments),
    /// Report a reservation's actual usage
    #[command(after_help = examples::SETTLE_EXAMPLES)]
    Settle(SettleArguments),
    /// Manage limits
    #[command(after_help = examples::LIMITS_EXAMPLES)]
    Limits(LimitsArguments),
    /// Show, reset or correct a bucket, or grant credits
    #[command(subcommand, after_help = examples::BUCKETS_EXAMPLES)]
    Buckets(BucketsCommand),
    /// List, show and delete the counters of Redis clients and Node.js stores
    #[command(after_help = examples::COUNTERS_EXAMPLES)]
    Counters(CountersArguments),
    /// Show cluster status and manage nodes
    #[command(after_help = examples::CLUSTER_EXAMPLES)]
    Cluster(ClusterArguments),
    /// Manage API tokens
    #[command(after_help = examples::TOKENS_EXAMPLES)]
    Tokens(TokensArguments),
    /// Manage LLM providers
    #[command(after_help = examples::PROVIDERS_EXAMPLES)]
    Providers(ProvidersArguments),
    /// Manage routes to LLM providers
    #[command(after_help = examples::ROUTES_EXAMPLES)]
    Routes(RoutesArguments),
    /// Manage batch job queues
    #[command(after_help = examples::QUEUES_EXAMPLES)]
    Queues(QueuesArguments),
    /// List or scale a queue's workers
    #[command(after_help = examples::WORKERS_EXAMPLES)]
    Workers(WorkersArguments),
    /// Submit and manage batch jobs
    #[command(after_help = examples::BATCHES_EXAMPLES)]
    Batches(BatchesArguments),
    /// Manage the encryption of provider API keys
    #[command(subcommand, after_help = examples::SECRETS_EXAMPLES)]
    Secrets(SecretsCommand),
    /// Show the audit log
    #[command(after_help = examples::AUDIT_EXAMPLES)]
    Audit(AuditArguments),
    /// List, silence and test alerts
    #[command(after_help = examples::ALERTS_EXAMPLES)]
    Alerts(AlertsArguments),
    /// Show a node's recent statistics
    ///
    /// Below the node's decisions, it lists the ten busiest counters of the cluster. With --json, it prints only the
    /// decisions, and `tollgate counters --json` prints the counters.
    #[command(after_help = examples::STATS_EXAMPLES)]
    Stats(StatsArguments),
    /// Show or override the cluster's operating mode
    #[command(after_help = examples::MODE_EXAMPLES)]
    Mode(ModeArguments),
    /// Freeze or resume adaptive batch sizing
    #[command(after_help = examples::SIZING_EXAMPLES)]
    Sizing(SizingArguments),
    /// Import or restore usage from Redis
    #[command(subcommand, after_help = examples::REDIS_EXAMPLES)]
    Redis(RedisCommand),
    /// Show node and component health
    #[command(after_help = examples::HEALTH_EXAMPLES)]
    Health {
        /// Check readiness for traffic instead
        #[arg(long)]
        ready: bool,
    },
    /// Transfer shard leadership before shutdown
    ///
    /// The drain lasts until the node's process exits, which suits a Kubernetes preStop hook.
    #[command(after_help = examples::DRAIN_EXAMPLES)]
    Drain {
        /// Time to wait afterwards, so that load balancers can deregister the node
        #[arg(long = "linger", value_name = "TIME", default_value = "0s", value_parser = arguments::milliseconds_or_none)]
        linger_ms: u64,
    },
    /// Back up the definitions, or with --full everything that the cluster stores
    #[command(after_help = examples::BACKUP_EXAMPLES)]
    Backup {
        /// File to write [default: -, standard output]
        file: Option<PathBuf>,
    },
    /// Restore definitions into a cluster, or a full backup into a data directory
    ///
    /// Without --data, adds the limits, providers, routes and tokens that are missing from the cluster. Those tokens get
    /// new secrets. With --data, creates a new cluster from a full backup, in which the old tokens work.
    #[command(after_help = examples::RESTORE_EXAMPLES)]
    Restore {
        /// File written by `tollgate backup`, the --json output of `limits`, `providers`, `routes` or `tokens`, or -
        /// for standard input; with --data, a directory stands for its newest full backup
        file: String,
        /// Also replace limits, providers and routes that differ from the backup
        #[arg(long)]
        replace: bool,
    },
}

impl Command {
    /// Builds the command's API call, reading its input file if it has one.
    pub(super) fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self {
            Self::Acquire(arguments) => Call::acquire(&arguments.to_request()?),
            Self::Peek(arguments) => Call::acquire(&arguments.to_request()?),
            Self::Reserve(arguments) => Call::reserve(&arguments.to_request()?),
            Self::Settle(arguments) => Call::settle(&arguments.to_request()?),
            Self::Limits(arguments) => arguments.to_call(),
            Self::Buckets(command) => command.to_call()?,
            Self::Counters(arguments) => arguments.to_call()?,
            Self::Cluster(arguments) => arguments.to_call(),
            Self::Tokens(arguments) => arguments.to_call()?,
            Self::Providers(arguments) => arguments.to_call()?,
            Self::Routes(arguments) => arguments.to_call(),
            Self::Queues(arguments) => arguments.to_call(),
            Self::Workers(arguments) => arguments.to_call(),
            Self::Batches(arguments) => arguments.to_call(),
            Self::Secrets(SecretsCommand::Rotate) => Call::rotate_secrets(),
            Self::Audit(arguments) => Call::audit(arguments.last),
            Self::Alerts(arguments) => arguments.to_call()?,
            Self::Stats(arguments) if arguments.llm => Call::llm_stats(),
            Self::Stats(arguments) => Call::stats(arguments.endpoint.as_deref()),
            Self::Mode(arguments) => arguments.to_request().map_or_else(Call::mode, |mode| Call::choose_mode(&mode)),
            Self::Sizing(arguments) => Call::freeze_sizes(&arguments.to_request()),
            Self::Redis(command) => Call::import_redis(&command.to_request()?),
            Self::Health { ready: false } => Call::health(),
            Self::Health { ready: true } => Call::ready(),
            Self::Drain { .. } => Call::drain_process(),
            Self::Backup { .. } => Call::backup(),
            Self::Restore { file, replace } => {
                let unreadable = |source| Failure::Unreadable { file: file.clone(), source };
                Call::restore(limit_file::read_text(file).map_err(unreadable)?, *replace)
            }
        })
    }
}

impl BucketsCommand {
    fn to_call(&self) -> Result<Call, Failure> {
        Ok(match *self {
            Self::Get(ref bucket) => Call::bucket(&bucket.to_query()?),
            Self::Reset(ref bucket) => Call::reset_bucket(&bucket.to_query()?),
            Self::Set { ref bucket, used } => {
                Call::correct_bucket(&bucket.to_query()?, &CorrectionRequest { used: Some(used), adjust: None })
            }
            Self::Adjust { ref bucket, units } => {
                Call::correct_bucket(&bucket.to_query()?, &CorrectionRequest { used: None, adjust: Some(units) })
            }
            Self::Grant { ref bucket, units, ref id } => {
                Call::grant_credits(&bucket.to_query()?, &CreditsRequest { units, id: id.clone() })
            }
            Self::Reconcile { ref bucket, dry_run, free_lost } => {
                Call::reconcile_bucket(&bucket.to_query()?, &ReconcileRequest { dry_run, free_lost })
            }
        })
    }
}

impl LimitsArguments {
    fn to_call(&self) -> Call {
        match self.command() {
            LimitsCommand::List => Call::limits(),
            LimitsCommand::Get { name } => Call::limit(name),
            LimitsCommand::Put(_) => unreachable!("`put_limits` makes the calls of this command"),
            LimitsCommand::Delete { name } => Call::delete_limit(name),
        }
    }
}

impl AlertsArguments {
    fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self.command() {
            AlertsCommand::List => Call::alerts(),
            AlertsCommand::Test { receiver } => Call::test_alert(&TestAlertRequest { receiver: receiver.clone() }),
            AlertsCommand::Silence(silence) => Call::add_silence(&silence.to_request()),
            AlertsCommand::Silences => Call::silences(),
            AlertsCommand::Unsilence { id } => Call::end_silence(*id),
            AlertsCommand::Explain { rule, labels } => Call::explain_alert(rule, &arguments::labels(labels)?),
        })
    }
}

impl TokensArguments {
    fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self.command() {
            TokensCommand::List => Call::tokens(),
            TokensCommand::Create(arguments) => Call::create_token(&arguments.to_request()?),
            TokensCommand::Revoke { id } => Call::revoke_token(id),
        })
    }
}

impl ClusterArguments {
    fn to_call(&self) -> Call {
        match self.command() {
            ClusterCommand::Show | ClusterCommand::Prune(_) | ClusterCommand::Wait { .. } => Call::cluster(),
            ClusterCommand::Add { id, peer } => Call::add_node(&AddNodeRequest { id: *id, peer: peer.clone() }),
            ClusterCommand::Token => Call::make_join_token(),
            ClusterCommand::Remove { id } if self.force => Call::force_remove_node(*id),
            ClusterCommand::Remove { id } => Call::remove_node(*id),
            ClusterCommand::Drain { id } if self.force => Call::force_drain_node(*id),
            ClusterCommand::Drain { id } => Call::drain_node(*id),
            ClusterCommand::Undrain { id } => Call::undrain_node(*id),
            ClusterCommand::Finalize { .. } => Call::finalize_upgrade(),
            ClusterCommand::Resume => Call::resume_cluster(),
            ClusterCommand::Replication { replication: None, .. } => Call::replication(),
            &ClusterCommand::Replication { replication: Some(replication), force } => {
                Call::set_replication(&ReplicationRequest { replication, force })
            }
        }
    }
}
