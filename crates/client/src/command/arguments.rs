//! Connection options and the arguments of the rate limiting and administration commands.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches, Subcommand, ValueEnum, value_parser};
use tollgate_api::{
    AcquireRequest, DEFAULT_PREFIX, LabelPatterns, ModeRequest, NodeMode, Period, PeriodError, RedisImportRequest,
    Secret, SettleRequest, SilenceRequest, SizingRequest, TokenRequest, TokenScope, UnitCosts,
};

use super::Failure;
use super::examples::ANALYTICS_EXAMPLES;
use crate::{BucketQuery, Client, Error, Options};

/// Connection and output options.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// Node URL, or a Unix socket such as unix:tollgate-data/admin.sock; of a comma-separated list, acquire, peek, reserve, settle and the batch job commands use all, and others the first
    #[arg(long, global = true, env = "TOLLGATE_URL", value_name = "URL", default_value = "http://127.0.0.1:8080")]
    pub url: String,
    /// API token; prefer the environment variable, because other users can see arguments
    #[arg(long, global = true, env = "TOLLGATE_TOKEN", hide_env_values = true, value_name = "TOKEN", value_parser = secret)]
    pub token: Option<Secret>,
    /// PEM file of CA certificates for verifying the node [default: system roots]
    #[arg(long, global = true, env = "TOLLGATE_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Print the raw JSON response
    #[arg(long, global = true)]
    pub json: bool,
}

/// Wraps an argument so that it is redacted in output.
pub(super) fn secret(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret::new(text))
}

impl Connection {
    /// Creates a client with the given call deadline.
    pub(super) fn client(&self, deadline: Duration) -> Result<Client, Error> {
        Client::with_options(self.addresses()[0], self.options(deadline))
    }

    /// Returns at least one address. Applications list all nodes in the same variable, but a socket's path may contain
    /// a comma.
    pub(super) fn addresses(&self) -> Vec<&str> {
        if self.url.starts_with("unix:") { vec![&self.url] } else { self.url.split(',').map(str::trim).collect() }
    }

    pub(super) fn options(&self, deadline: Duration) -> Options {
        let token = self.token.clone().filter(|token| !token.expose().is_empty());
        // A command reports a wrong address or a stopped node immediately.
        Options {
            deadline,
            failover_timeout: Duration::ZERO,
            token,
            ca_file: self.ca_file.clone(),
            ..Options::default()
        }
    }
}

/// A label argument, such as `user=42`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The part before the first `=`.
    pub name: String,
    /// The part after the first `=`.
    pub value: String,
}

impl FromStr for Label {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => Ok(Self { name: name.to_owned(), value: value.to_owned() }),
            Some(_) | None => Err("expected NAME=VALUE, such as user=42".to_owned()),
        }
    }
}

/// An amount of a unit, such as `tokens=1200`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitFigure {
    /// The part before the `=`.
    pub unit: String,
    /// The number after it.
    pub figure: u64,
}

impl FromStr for UnitFigure {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (unit, figure) = text.split_once('=').ok_or("expected UNIT=N, such as tokens=1200")?;
        let figure = figure.parse().map_err(|error| format!("invalid amount {figure:?}: {error}"))?;
        Ok(Self { unit: unit.to_owned(), figure })
    }
}

/// Collects amounts by unit. Rejects duplicate units.
fn unit_costs(figures: &[UnitFigure]) -> Result<UnitCosts<'static>, Failure> {
    let mut unique = BTreeMap::new();
    for UnitFigure { unit, figure } in figures {
        if unique.insert(unit.clone(), *figure).is_some() {
            return Err(Failure::RepeatedUnit { unit: unit.clone() });
        }
    }
    Ok(unique.into())
}

/// The prefix and labels of a request or bucket.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// Request namespace [default: app]
    #[arg(long)]
    pub prefix: Option<String>,
    /// Request label, such as user=42 (repeatable)
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<Label>,
}

impl Subject {
    pub(super) fn labels(&self) -> Result<BTreeMap<String, String>, Failure> {
        labels(&self.labels)
    }

    fn to_request<'a>(&'a self, endpoint: &'a str) -> Result<AcquireRequest<'a>, Failure> {
        Ok(AcquireRequest {
            prefix: self.prefix.as_deref().unwrap_or(DEFAULT_PREFIX).into(),
            labels: self.labels()?.into(),
            ..AcquireRequest::new(endpoint)
        })
    }
}

/// Arguments of `acquire` and `reserve`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct AcquireArguments {
    /// Endpoint of the request, such as users/list
    pub endpoint: String,
    /// Prefix and labels of the request.
    #[command(flatten)]
    pub subject: Subject,
    /// Cost in requests
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub cost: u64,
    /// Cost in another unit, such as tokens=1200 (repeatable)
    #[arg(long = "costs", value_name = "UNIT=N")]
    pub costs: Vec<UnitFigure>,
    /// Maximum time to wait for capacity, in milliseconds
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub wait_ms: u64,
}

impl AcquireArguments {
    pub(super) fn to_request(&self) -> Result<AcquireRequest<'_>, Failure> {
        let request = self.subject.to_request(&self.endpoint)?;
        Ok(AcquireRequest { cost: self.cost, costs: unit_costs(&self.costs)?, wait_ms: self.wait_ms, ..request })
    }
}

/// Arguments of `peek`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct PeekArguments {
    /// Endpoint of the request, such as users/list
    pub endpoint: String,
    /// Prefix and labels of the request.
    #[command(flatten)]
    pub subject: Subject,
}

impl PeekArguments {
    pub(super) fn to_request(&self) -> Result<AcquireRequest<'_>, Failure> {
        Ok(AcquireRequest { cost: 0, ..self.subject.to_request(&self.endpoint)? })
    }
}

/// Arguments of `settle`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SettleArguments {
    /// Reservation ID printed by `tollgate reserve`
    #[arg(value_name = "ID")]
    pub reservation: String,
    /// Actual usage in requests
    #[arg(long, value_name = "N", required_unless_present = "actuals")]
    pub actual: Option<u64>,
    /// Actual usage in another unit, such as tokens=950 (repeatable)
    #[arg(long = "actuals", value_name = "UNIT=N")]
    pub actuals: Vec<UnitFigure>,
}

impl SettleArguments {
    pub(super) fn to_request(&self) -> Result<SettleRequest, Failure> {
        let Self { reservation, actual, actuals } = self;
        Ok(SettleRequest { reservation: reservation.clone(), actual: *actual, actuals: unit_costs(actuals)? })
    }
}

/// Arguments of `limits`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct LimitsArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<LimitsCommand>,
}

impl LimitsArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &LimitsCommand {
        self.command.as_ref().unwrap_or(&LimitsCommand::List)
    }
}

/// Subcommands of `limits`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum LimitsCommand {
    /// List all limits
    List,
    /// Print one limit as YAML
    Get {
        /// Name of the limit
        name: String,
    },
    /// Create or edit limits from a file
    ///
    /// The change applies from the next decision. The output says how many recent requests each limit matches.
    ///
    /// The file holds one limit, or `limits` and `rate_limits` as in the configuration or from `tollgate limits --json`.
    /// A single limit without `prefix`, `match` and `by` keeps the fields that it omits, unless --replace is set. The
    /// limits of a list are replaced in full, and take effect together.
    Put(PutArguments),
    /// Delete a limit
    Delete {
        /// Name of the limit
        name: String,
    },
}

/// Arguments of `limits put`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct PutArguments {
    /// YAML or JSON file, or - for standard input
    pub(super) file: String,
    /// Keep nothing of an existing limit's definition
    #[arg(long)]
    pub(super) replace: bool,
    /// Save a change even if it resets a limit's usage
    #[arg(long)]
    pub(super) force: bool,
    /// Also delete the limits that the file lacks, except those of keys, providers and the nodes' own files
    #[arg(long)]
    pub(super) prune: bool,
    /// Print what would change, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Subcommands of `buckets`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum BucketsCommand {
    /// Show a bucket's remaining capacity
    Get(BucketArguments),
    /// Reset a bucket to full capacity, and lift its lockout
    Reset(BucketArguments),
    /// Set a bucket's usage
    ///
    /// Open reservations can then no longer be refunded.
    Set {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// New usage, in the limit's unit; a dollar is 1000000 cost_micros
        used: u64,
    },
    /// Add units to a bucket's usage, or free some
    Adjust {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// Units to add, or to free if negative; a dollar is 1000000 cost_micros
        #[arg(allow_negative_numbers = true)]
        units: i64,
    },
    /// Add credits to a bucket's current window, once for each ID
    Grant {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// Units to add to the capacity; a dollar is 1000000 cost_micros
        units: u64,
        /// Identifies the purchase, such as the number of an invoice
        #[arg(long)]
        id: String,
    },
    /// Make a budget's usage agree with the spend report
    ///
    /// Undoes `set` and `adjust`, and shows what calls that were lost in a crash still hold. All nodes must be up.
    /// A budget for each user needs --label user=ID, or --label user= for the calls without a user.
    Reconcile {
        /// The bucket.
        #[command(flatten)]
        bucket: BucketArguments,
        /// Only show the difference
        #[arg(long)]
        dry_run: bool,
        /// Also free the calls that were lost in a crash, although the provider may bill them
        #[arg(long)]
        free_lost: bool,
    },
}

/// Arguments that identify a bucket.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct BucketArguments {
    /// Name of the limit
    pub limit: String,
    /// Region of the bucket, if the limit has `scope: region` [default: that of the node]
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// The bucket's prefix, and a value for each of the limit's `by` labels.
    #[command(flatten)]
    pub subject: Subject,
}

impl BucketArguments {
    pub(super) fn to_query(&self) -> Result<BucketQuery, Failure> {
        let mut labels = self.subject.labels()?;
        labels.extend(self.region.clone().map(|region| ("region".to_owned(), region)));
        Ok(BucketQuery { limit: self.limit.clone(), prefix: self.subject.prefix.clone(), labels })
    }
}

/// Arguments of `alerts`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct AlertsArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<AlertsCommand>,
}

impl AlertsArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &AlertsCommand {
        self.command.as_ref().unwrap_or(&AlertsCommand::List)
    }
}

/// Subcommands of `alerts`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum AlertsCommand {
    /// List firing alerts and pending or failed notifications
    List,
    /// Send a test notification to a receiver
    ///
    /// Delivers a real message, marked as a test, and prints the delivery receipt.
    Test {
        /// Receiver name from the configuration
        #[arg(long, value_name = "NAME")]
        receiver: String,
    },
    /// Suppress notifications for matching alerts temporarily
    Silence(SilenceArguments),
    /// List active and scheduled silences
    Silences,
    /// End a silence
    Unsilence {
        /// Silence ID
        id: u64,
    },
    /// Show an alert rule's thresholds and receivers
    Explain {
        /// Name of the rule
        rule: String,
        /// Alert label, such as node=2 (repeatable)
        #[arg(long = "label", value_name = "NAME=VALUE")]
        labels: Vec<Label>,
    },
}

/// Subcommands of `redis`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum RedisCommand {
    /// Import current usage from legacy Redis rate limiters
    ///
    /// Charges the usage to matching limits, so that a migration does not reset them.
    Import(RedisImportArguments),
    /// Restore the last minute of usage from the Redis mirror
    ///
    /// Use this after the cluster has lost its data.
    Restore {
        /// Show the usage without charging it
        #[arg(long)]
        dry_run: bool,
    },
}

/// Arguments of `redis import`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct RedisImportArguments {
    /// Show the usage without charging it
    #[arg(long)]
    pub dry_run: bool,
    /// Also count requests whose timestamps are shifted by a wrong time zone
    #[arg(long)]
    pub fix_tz: bool,
    /// Redis key pattern, with label names in braces (repeatable)
    ///
    /// `{window}` matches the window number of a counter. Without it, the key's value is read as remaining units.
    #[arg(long, value_name = "PATTERN")]
    pub keys: Vec<String>,
    /// Label to add to the imported requests, such as tier=pro (repeatable)
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<Label>,
    /// Namespace of the imported requests
    #[arg(long, default_value = DEFAULT_PREFIX)]
    pub prefix: String,
}

impl RedisCommand {
    pub(super) fn to_request(&self) -> Result<RedisImportRequest, Failure> {
        let usual = RedisImportRequest::default();
        Ok(match self {
            // No key patterns are needed: the sorted sets, which hold the mirrored usage, are always read.
            Self::Restore { dry_run } => RedisImportRequest { dry_run: *dry_run, keys: Vec::new(), ..usual },
            Self::Import(RedisImportArguments { dry_run, fix_tz, keys, labels: given, prefix }) => RedisImportRequest {
                dry_run: *dry_run,
                fix_tz: *fix_tz,
                keys: if keys.is_empty() { usual.keys } else { keys.clone() },
                labels: labels(given)?,
                prefix: prefix.clone(),
            },
        })
    }
}

/// Arguments of `alerts silence`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SilenceArguments {
    /// Alert labels to match, such as rule=redis_* or node=2; repeat a name to match any of its values
    #[arg(required = true, value_name = "NAME=PATTERN")]
    pub matchers: Vec<Label>,
    /// Duration of the silence, such as 30m, 2h or 1d
    #[arg(long = "for", value_name = "DURATION", value_parser = milliseconds)]
    pub duration_ms: u64,
    /// Reason for the silence
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Author of the silence
    #[arg(long, env = "USER", default_value = "nobody")]
    pub author: String,
}

impl SilenceArguments {
    pub(super) fn to_request(&self) -> SilenceRequest {
        let mut matchers: BTreeMap<String, Vec<String>> = BTreeMap::new();

        // A label that is given several times matches any of its values.
        for Label { name, value } in &self.matchers {
            matchers.entry(name.clone()).or_default().push(value.clone());
        }

        let patterns = |(label, values)| Some((label, LabelPatterns::new(values)?));
        SilenceRequest {
            matchers: matchers.into_iter().filter_map(patterns).collect(),
            from_ms: None,
            until_ms: None,
            duration_ms: Some(self.duration_ms),
            author: self.author.clone(),
            comment: self.comment.clone(),
        }
    }
}

/// Collects labels by name. Rejects duplicate names.
pub(super) fn labels(labels: &[Label]) -> Result<BTreeMap<String, String>, Failure> {
    let mut unique = BTreeMap::new();
    for Label { name, value } in labels {
        if unique.insert(name.clone(), value.clone()).is_some() {
            return Err(Failure::RepeatedLabel { name: name.clone() });
        }
    }
    Ok(unique)
}

pub(super) fn milliseconds_or_none(text: &str) -> Result<u64, String> {
    if text == "0s" { Ok(0) } else { milliseconds(text) }
}

pub(super) fn milliseconds(text: &str) -> Result<u64, String> {
    let period: Period = text.parse().map_err(|error: PeriodError| error.to_string())?;
    let nanos = period.nanos().ok_or("this unit has no fixed length; use days")?;
    u64::try_from(nanos / 1_000_000).ok().filter(|millis| *millis > 0).ok_or("must be at least 1ms".to_owned())
}

/// Arguments of `stats`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct StatsArguments {
    /// Endpoint named in a limit, or `other` for the remaining endpoints [default: all requests]
    pub endpoint: Option<String>,
    /// Show LLM calls, errors, costs and savings instead
    #[arg(long, conflicts_with = "endpoint")]
    pub llm: bool,
}

/// Arguments of `analytics`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
#[command(after_help = ANALYTICS_EXAMPLES)]
pub struct AnalyticsArguments {
    /// How far back to report, such as 24h or 7d [default: all retained history]
    #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
    pub since: Option<u64>,
    /// Write the full report to a .json or .csv file instead of printing totals
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub output: Option<PathBuf>,
}

/// File format of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportFormat {
    Json,
    Csv,
}

impl ReportFormat {
    /// Returns CSV for a `.csv` extension, and JSON otherwise.
    pub(super) fn of(file: &Path) -> Self {
        if file.extension().is_some_and(|extension| extension == "csv") { Self::Csv } else { Self::Json }
    }
}

fn report_file(text: &str) -> Result<PathBuf, String> {
    let is_known = text.ends_with(".json") || text.ends_with(".csv");
    is_known.then(|| text.into()).ok_or_else(|| "must end with .json or .csv".to_owned())
}

impl AnalyticsArguments {
    /// Start of the reporting period, in Unix milliseconds.
    #[expect(clippy::disallowed_types, reason = "--since is relative to the wall clock")]
    pub(super) fn begin_ms(&self) -> i64 {
        let Some(since) = self.since else { return 0 };
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let now_ms = now.unwrap_or_default().as_millis();
        i64::try_from(now_ms.saturating_sub(since.into())).unwrap_or(i64::MAX)
    }
}

/// Arguments of `mode`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ModeArguments {
    /// Mode to set; omit to show the current mode
    #[arg(value_enum)]
    pub mode: Option<ModeName>,
    /// Duration of the override, such as 10m or 2h; 0s clears it
    #[arg(long = "for", value_name = "DURATION", value_parser = milliseconds_or_none, default_value = "1h", requires = "mode")]
    pub duration_ms: u64,
    /// Author of the override
    #[arg(long, env = "USER", default_value = "")]
    pub author: String,
}

/// Name of a mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ModeName {
    /// Full adaptive limits and batch sizes
    Normal,
    /// Lower adaptive limits and smaller batches
    Reduced,
    /// Minimal adaptive limits and batch sizes
    Emergency,
}

impl ModeArguments {
    /// Returns the override, or `None` if the command only shows the mode.
    pub(super) fn to_request(&self) -> Option<ModeRequest> {
        let mode = match self.mode? {
            ModeName::Normal => NodeMode::Normal,
            ModeName::Reduced => NodeMode::Reduced,
            ModeName::Emergency => NodeMode::Emergency,
        };
        Some(ModeRequest { mode, ttl_ms: self.duration_ms, by: self.author.clone() })
    }
}

/// Arguments of `sizing`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct SizingArguments {
    /// Whether batch sizes are frozen or adaptive
    #[arg(value_enum)]
    pub sizing: SizingSwitch,
    /// Author of the change
    #[arg(long, env = "USER", default_value = "")]
    pub author: String,
}

/// State of adaptive batch sizing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SizingSwitch {
    /// Keep each endpoint's current batch size
    Freeze,
    /// Adjust batch sizes from reported call outcomes
    Adapt,
}

impl SizingArguments {
    pub(super) fn to_request(&self) -> SizingRequest {
        SizingRequest { frozen: self.sizing == SizingSwitch::Freeze, by: self.author.clone() }
    }
}

/// Arguments of `audit`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct AuditArguments {
    /// Number of recent changes to show, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u64).range(1..=1000))]
    pub last: u64,
}

/// Arguments of `tokens`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct TokensArguments {
    /// The subcommand. Defaults to `list`.
    #[command(subcommand)]
    command: Option<TokensCommand>,
}

impl TokensArguments {
    /// Returns the subcommand, or `list` if none was given.
    pub fn command(&self) -> &TokensCommand {
        self.command.as_ref().unwrap_or(&TokensCommand::List)
    }
}

/// Subcommands of `tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TokensCommand {
    /// List API tokens and when each was last used
    List,
    /// Create an API token
    ///
    /// Prints the token, which cannot be retrieved later.
    Create(CreateTokenArguments),
    /// Revoke an API token
    Revoke {
        /// Token ID: the part between `tg_` and the next `_`
        id: String,
    },
}

/// Arguments of `tokens create`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct CreateTokenArguments {
    /// Name that describes the token's purpose or owner
    #[arg(long)]
    pub name: String,
    /// Scope to grant: acquire, read, admin, jobs or llm (repeatable)
    #[arg(long = "scope", value_name = "SCOPE", required = true, value_parser = scope)]
    pub scopes: Vec<TokenScope>,
    /// Allowed request prefix, or '*' for any (repeatable) [default: app with --scope acquire or --label, otherwise any]
    #[arg(long = "prefix", value_name = "PREFIX")]
    pub prefixes: Vec<String>,
    /// Label to force on the token's requests, such as tier=pro (repeatable)
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<Label>,
    /// Lifetime, such as 90d or 12h [default: no expiry]
    #[arg(long = "expires", value_name = "DURATION", value_parser = milliseconds)]
    pub ttl_ms: Option<u64>,
}

fn scope(text: &str) -> Result<TokenScope, String> {
    let named = serde_json::from_value(serde_json::Value::from(text));
    named.map_err(|_| "expected acquire, read, admin, jobs or llm".to_owned())
}

impl CreateTokenArguments {
    pub(super) fn to_request(&self) -> Result<TokenRequest, Failure> {
        Ok(TokenRequest {
            name: self.name.clone(),
            scopes: self.scopes.iter().copied().collect(),
            prefixes: self.prefixes.iter().cloned().collect(),
            labels: labels(&self.labels)?,
            ttl_ms: self.ttl_ms,
        })
    }
}

/// Arguments of `cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterArguments {
    /// The subcommand. Defaults to `show`.
    command: Option<ClusterCommand>,
    /// The flag of `remove` and `drain`. A new field in their public variants would break existing patterns.
    pub(super) force: bool,
}

impl Args for ClusterArguments {
    fn augment_args(command: clap::Command) -> clap::Command {
        let force = Arg::new("force").long("force").action(ArgAction::SetTrue);
        ClusterCommand::augment_subcommands(command).mut_subcommands(|subcommand| {
            let help = match subcommand.get_name() {
                "remove" => "Confirm a removal that costs the quorum or the last redundancy",
                "drain" => "Confirm the drain of a node on which a quorum depends",
                _ => return subcommand,
            };
            subcommand.arg(force.clone().help(help))
        })
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ClusterArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let command = matches.subcommand().map(|_| ClusterCommand::from_arg_matches(matches)).transpose()?;
        let confirmable = matches.subcommand_matches("remove").or_else(|| matches.subcommand_matches("drain"));
        Ok(Self { command, force: confirmable.is_some_and(|arguments| arguments.get_flag("force")) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|arguments| *self = arguments)
    }
}

impl ClusterArguments {
    /// Returns the subcommand, or `show` if none was given.
    pub fn command(&self) -> &ClusterCommand {
        self.command.as_ref().unwrap_or(&ClusterCommand::Show)
    }
}

/// Subcommands of `cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ClusterCommand {
    /// Show nodes and shards
    Show,
    /// Register a node and its peer address
    ///
    /// This is not needed for a node that starts with `--join`.
    Add {
        /// Node ID
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
        /// Address that other nodes connect to, as HOST:PORT
        peer: String,
    },
    /// Create a join token for a new node
    ///
    /// The token admits one node and expires after an hour. Pass it to `tollgate serve --join-token-file`.
    Token,
    /// Remove a node from the cluster
    ///
    /// The node's process exits after its shards have moved to other nodes. Until then, `tollgate cluster undrain`
    /// cancels the removal.
    Remove {
        /// Node ID
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Remove all nodes above an ID before scaling down
    ///
    /// Waits until their shards have moved to the remaining nodes.
    Prune(PruneArguments),
    /// Transfer shard leadership away from a node
    ///
    /// The node keeps serving requests. It stays drained across restarts, until `tollgate cluster undrain`.
    Drain {
        /// Node ID
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Let a drained node lead shards again, or cancel its removal
    Undrain {
        /// Node ID
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Wait until an upgrade is complete
    ///
    /// The cluster version rises by itself once every node runs the new release, and no node can then be rolled back. This
    /// command waits for that, and for the shard moves that follow. It changes nothing.
    Finalize {
        /// Maximum time to wait
        #[arg(long = "timeout", value_name = "TIME", default_value = "5m", value_parser = milliseconds)]
        timeout_ms: u64,
    },
    /// Let a restored cluster run jobs and send notifications
    ///
    /// A cluster that was restored from a full backup serves requests, but starts nothing by itself until this command.
    /// Stop the original cluster first, or both pay for the same messages. A cluster cannot be paused again.
    Resume,
    /// Show or change the number of replicas of each shard and job group
    ///
    /// Three replicas survive the failure of one node, and five that of two. Requests continue while the replicas move.
    Replication {
        /// New replication factor, 1 to 7
        #[arg(value_name = "N", value_parser = value_parser!(u32).range(1..=7))]
        replication: Option<u32>,
        /// Confirm a reduction below 3
        #[arg(long, requires = "replication")]
        force: bool,
    },
    /// Wait until every group survives the failure of a node
    ///
    /// Covers the shards, the job groups and the metadata group. All nodes must be up and able to write to their
    /// disks, and no move may be pending.
    Wait {
        /// Maximum time to wait
        #[arg(long = "timeout", value_name = "TIME", default_value = "5m", value_parser = milliseconds)]
        timeout_ms: u64,
    },
}

/// Arguments of `cluster prune`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct PruneArguments {
    /// Highest node ID to keep; for a StatefulSet, the replica count
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub keep: u64,
    /// Only list the nodes that would be removed
    #[arg(long)]
    pub dry_run: bool,
    /// Confirm a removal that costs the quorum or the last redundancy
    #[arg(long)]
    pub force: bool,
    /// Maximum time to wait for the shards to move
    #[arg(long = "timeout", value_name = "TIME", default_value = "5m", value_parser = milliseconds)]
    pub timeout_ms: u64,
}
