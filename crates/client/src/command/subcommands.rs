//! The subcommands, and the call that carries out each.

use std::path::PathBuf;

use clap::Subcommand;
use tollgate_api::{AddNodeRequest, TestAlertRequest};

use super::arguments::{
    self, AcquireArguments, AlertsArguments, AlertsCommand, AuditArguments, BucketsCommand, ClusterArguments,
    ClusterCommand, LimitsArguments, LimitsCommand, ModeArguments, PeekArguments, RedisCommand, SettleArguments,
    SizingArguments, StatsArguments, TokensArguments, TokensCommand,
};
use super::examples;
use super::failure::Failure;
use super::job_arguments::{BatchesArguments, QueuesArguments, WorkersArguments};
use super::limit_file;
use super::provider_arguments::{ProvidersArguments, RoutesArguments, SecretsCommand};
use crate::call::Call;

/// The commands that speak to a node.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Ask whether a request may pass, and take its cost
    #[command(after_help = examples::ACQUIRE_EXAMPLES)]
    Acquire(AcquireArguments),
    /// Look at what a request would be told, without taking anything
    #[command(after_help = examples::PEEK_EXAMPLES)]
    Peek(PeekArguments),
    /// Take a cost that `settle` corrects later, or a permit that it gives back
    #[command(after_help = examples::RESERVE_EXAMPLES)]
    Reserve(AcquireArguments),
    /// Tell what was really spent of a reservation
    #[command(after_help = examples::SETTLE_EXAMPLES)]
    Settle(SettleArguments),
    /// List, show, set or remove limits
    #[command(after_help = examples::LIMITS_EXAMPLES)]
    Limits(LimitsArguments),
    /// Show or reset one bucket of a limit
    #[command(subcommand, after_help = examples::BUCKETS_EXAMPLES)]
    Buckets(BucketsCommand),
    /// Show the nodes and shards of the cluster, or change the nodes
    #[command(after_help = examples::CLUSTER_EXAMPLES)]
    Cluster(ClusterArguments),
    /// List the tokens by which clients are let in, make one, or revoke one
    #[command(after_help = examples::TOKENS_EXAMPLES)]
    Tokens(TokensArguments),
    /// List the providers of AI models, add one, or remove one
    #[command(after_help = examples::PROVIDERS_EXAMPLES)]
    Providers(ProvidersArguments),
    /// List the routes to providers of AI models, set one, or remove one
    #[command(after_help = examples::ROUTES_EXAMPLES)]
    Routes(RoutesArguments),
    /// List the queues of batches, create one, or have one pause, run on or drain
    #[command(after_help = examples::QUEUES_EXAMPLES)]
    Queues(QueuesArguments),
    /// Show the workers of a queue, or have more or fewer of them
    #[command(after_help = examples::WORKERS_EXAMPLES)]
    Workers(WorkersArguments),
    /// Submit a batch of messages to providers, see how far it is, and fetch the results
    #[command(after_help = examples::BATCHES_EXAMPLES)]
    Batches(BatchesArguments),
    /// Encrypt the keys of providers by a new master key
    #[command(subcommand, after_help = examples::SECRETS_EXAMPLES)]
    Secrets(SecretsCommand),
    /// Show who changed what, from where, and when
    #[command(after_help = examples::AUDIT_EXAMPLES)]
    Audit(AuditArguments),
    /// Show the alerts of the cluster, silence some, or test who is told
    #[command(after_help = examples::ALERTS_EXAMPLES)]
    Alerts(AlertsArguments),
    /// Show what the node measured lately
    #[command(after_help = examples::STATS_EXAMPLES)]
    Stats(StatsArguments),
    /// Show the mode of the cluster, or choose one for a while
    #[command(after_help = examples::MODE_EXAMPLES)]
    Mode(ModeArguments),
    /// Freeze the sizes of calls to upstreams, or have them adapt again
    #[command(after_help = examples::SIZING_EXAMPLES)]
    Sizing(SizingArguments),
    /// Charge what limiters that count in Redis have admitted
    #[command(subcommand, after_help = examples::REDIS_EXAMPLES)]
    Redis(RedisCommand),
    /// Show how the node and its parts are
    #[command(after_help = examples::HEALTH_EXAMPLES)]
    Health {
        /// Ask instead whether it is ready for traffic
        #[arg(long)]
        ready: bool,
    },
    /// Have the node hand over its leaderships until its process ends, such as in a preStop hook
    #[command(after_help = examples::DRAIN_EXAMPLES)]
    Drain {
        /// Wait this long afterwards, so that load balancers can withdraw the node
        #[arg(long = "linger", value_name = "TIME", default_value = "0s", value_parser = arguments::milliseconds_or_none)]
        linger_ms: u64,
    },
    /// Save the limits, providers, routes and tokens of the cluster
    #[command(after_help = examples::BACKUP_EXAMPLES)]
    Backup {
        /// File to write [default: -, standard output]
        file: Option<PathBuf>,
    },
    /// Add what a backup holds and the cluster lacks; tokens get new secrets
    #[command(after_help = examples::RESTORE_EXAMPLES)]
    Restore {
        /// File of `tollgate backup`; - reads standard input
        file: String,
        /// Also replace limits, providers and routes that differ from the backup
        #[arg(long)]
        replace: bool,
    },
}

impl Command {
    /// The call that carries it out. Some commands read a file for it.
    pub(super) fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self {
            Self::Acquire(arguments) => Call::acquire(&arguments.to_request()?),
            Self::Peek(arguments) => Call::acquire(&arguments.to_request()?),
            Self::Reserve(arguments) => Call::reserve(&arguments.to_request()?),
            Self::Settle(arguments) => Call::settle(&arguments.to_request()?),
            Self::Limits(arguments) => arguments.to_call()?,
            Self::Buckets(BucketsCommand::Get(bucket)) => Call::bucket(&bucket.to_query()?),
            Self::Buckets(BucketsCommand::Reset(bucket)) => Call::reset_bucket(&bucket.to_query()?),
            Self::Cluster(arguments) => arguments.to_call(),
            Self::Tokens(arguments) => arguments.to_call()?,
            Self::Providers(arguments) => arguments.to_call()?,
            Self::Routes(arguments) => arguments.to_call(),
            Self::Queues(arguments) => arguments.to_call(),
            Self::Workers(arguments) => arguments.to_call(),
            Self::Batches(arguments) => arguments.to_call()?,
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

impl LimitsArguments {
    fn to_call(&self) -> Result<Call, Failure> {
        Ok(match self.command() {
            LimitsCommand::List => Call::limits(),
            LimitsCommand::Get { name } => Call::limit(name),
            LimitsCommand::Put { file } => Call::put_limit(&limit_file::read(file)?),
            LimitsCommand::Delete { name } => Call::delete_limit(name),
        })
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
            ClusterCommand::Show | ClusterCommand::Prune(_) => Call::cluster(),
            ClusterCommand::Add { id, peer } => Call::add_node(&AddNodeRequest { id: *id, peer: peer.clone() }),
            ClusterCommand::Token => Call::make_join_token(),
            ClusterCommand::Remove { id } => Call::remove_node(*id),
            ClusterCommand::Drain { id } => Call::drain_node(*id),
            ClusterCommand::Undrain { id } => Call::undrain_node(*id),
        }
    }
}
