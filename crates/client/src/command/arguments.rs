//! Arguments of the command line.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum, value_parser};
use tollgate_api::{
    AcquireRequest, DEFAULT_PREFIX, LabelPatterns, ModeRequest, NodeMode, Period, PeriodError, RedisImportRequest,
    Secret, SettleRequest, SilenceRequest, SizingRequest, TokenRequest, TokenScope, UnitCosts,
};

use super::Failure;
use super::examples::ANALYTICS_EXAMPLES;
use crate::{BucketQuery, Client, Error, Options};

/// Which node to ask, and how to print what it says.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// Address of a node, or a socket of it, such as unix:tollgate-data/admin.sock
    #[arg(long, global = true, env = "TOLLGATE_URL", value_name = "URL", default_value = "http://127.0.0.1:8080")]
    pub url: String,
    /// Token by which the node lets you in; better in the variable, for other users see arguments
    #[arg(long, global = true, env = "TOLLGATE_TOKEN", hide_env_values = true, value_name = "TOKEN", value_parser = secret)]
    pub token: Option<Secret>,
    /// Certificates by which the node's is checked, in PEM [default: the system's]
    #[arg(long, global = true, env = "TOLLGATE_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Print the node's answer as it is
    #[arg(long, global = true)]
    pub json: bool,
}

/// Any text, which is not shown again.
fn secret(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret::new(text))
}

impl Connection {
    /// A client of the node, whose calls may take so long.
    pub(super) fn client(&self, deadline: Duration) -> Result<Client, Error> {
        let token = self.token.clone().filter(|token| !token.expose().is_empty());
        Client::with_options(
            &self.url,
            Options { deadline, token, ca_file: self.ca_file.clone(), ..Options::default() },
        )
    }
}

/// A label as it is written: `user=42`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The part before the first `=`.
    pub name: String,
    /// All that stands after it.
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

/// A figure for a unit, such as `tokens=1200`.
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
        let figure = figure.parse().map_err(|error| format!("{figure:?} is no whole number: {error}"))?;
        Ok(Self { unit: unit.to_owned(), figure })
    }
}

/// The figures, one for each unit.
fn unit_costs(figures: &[UnitFigure]) -> Result<UnitCosts<'static>, Failure> {
    let mut unique = BTreeMap::new();
    for UnitFigure { unit, figure } in figures {
        if unique.insert(unit.clone(), *figure).is_some() {
            return Err(Failure::RepeatedUnit { unit: unit.clone() });
        }
    }
    Ok(unique.into())
}

/// Subject of a request or a bucket.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// Namespace [default: app]
    #[arg(long)]
    pub prefix: Option<String>,
    /// A label, such as user=42; can be given several times
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<Label>,
}

impl Subject {
    fn labels(&self) -> Result<BTreeMap<String, String>, Failure> {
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
    /// The user.
    #[command(flatten)]
    pub subject: Subject,
    /// Requests to take
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub cost: u64,
    /// Units to take of limits that count another unit, such as tokens=1200; can be given several times
    #[arg(long = "costs", value_name = "UNIT=N")]
    pub costs: Vec<UnitFigure>,
    /// Longest time to queue for a turn, in milliseconds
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
    /// User of the request.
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
    /// The reservation, as `reserve` printed it
    #[arg(value_name = "ID")]
    pub reservation: String,
    /// Requests really spent
    #[arg(long, value_name = "N", required_unless_present = "actuals")]
    pub actual: Option<u64>,
    /// Units really spent, by unit, such as tokens=950; can be given several times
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
    /// Subcommand; left out, they are listed.
    #[command(subcommand)]
    command: Option<LimitsCommand>,
}

impl LimitsArguments {
    /// Subcommand of the limits.
    pub fn command(&self) -> &LimitsCommand {
        self.command.as_ref().unwrap_or(&LimitsCommand::List)
    }
}

/// Subcommands of limits.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum LimitsCommand {
    /// List all limits
    List,
    /// Print one limit as YAML
    Get {
        /// Name of the limit
        name: String,
    },
    /// Set the limit that a file describes, from the next decision on
    Put {
        /// YAML or JSON; - reads standard input
        file: String,
    },
    /// Remove a limit
    Delete {
        /// Name of the limit
        name: String,
    },
}

/// Subcommands of buckets.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum BucketsCommand {
    /// Show how much of a bucket is spent
    Get(BucketArguments),
    /// Make a bucket unspent
    Reset(BucketArguments),
}

/// Which bucket is meant.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct BucketArguments {
    /// Name of the limit
    pub limit: String,
    /// Labels of the bucket: a value for each that the limit counts by.
    #[command(flatten)]
    pub subject: Subject,
}

impl BucketArguments {
    pub(super) fn to_query(&self) -> Result<BucketQuery, Failure> {
        Ok(BucketQuery {
            limit: self.limit.clone(),
            prefix: self.subject.prefix.clone(),
            labels: self.subject.labels()?,
        })
    }
}

/// Arguments of `alerts`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct AlertsArguments {
    /// Subcommand; left out, they are listed.
    #[command(subcommand)]
    command: Option<AlertsCommand>,
}

impl AlertsArguments {
    /// Subcommand of the alerts.
    pub fn command(&self) -> &AlertsCommand {
        self.command.as_ref().unwrap_or(&AlertsCommand::List)
    }
}

/// Subcommands of alerts.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum AlertsCommand {
    /// List what fires, and what could not be told, or not yet
    List,
    /// Send a receiver a real message, marked as a test, and print its receipt
    Test {
        /// Name of the receiver, as in the configuration
        #[arg(long, value_name = "NAME")]
        receiver: String,
    },
    /// Have nobody be told of some alerts for a while
    Silence(SilenceArguments),
    /// List the silences
    Silences,
    /// End a silence
    Unsilence {
        /// Number of the silence
        id: u64,
    },
    /// Show when an alert fires and who is told of it
    Explain {
        /// Name of the rule
        rule: String,
        /// A label that the alert has, such as node=2; can be given several times
        #[arg(long = "label", value_name = "NAME=VALUE")]
        labels: Vec<Label>,
    },
}

/// Subcommands of `redis`.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum RedisCommand {
    /// Charge what older limiters have admitted and still counts, so that limits go on over a migration
    Import(RedisImportArguments),
    /// Charge what the mirror knows of the last minute, after the cluster has lost its data
    Restore {
        /// Look only, and charge nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// Arguments of `redis import`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct RedisImportArguments {
    /// Look only, and charge nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Count requests, too, whose times are hours off because of a wrong time zone
    #[arg(long)]
    pub fix_tz: bool,
    /// Pattern of the keys of buckets, with labels in braces; {window} is the number of the window that was counted in, and without it a key holds the
    /// units that are left; can be given several times
    #[arg(long, value_name = "PATTERN")]
    pub keys: Vec<String>,
    /// A label that the requests had, such as tier=pro; can be given several times
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<Label>,
    /// Prefix of the requests
    #[arg(long, default_value = DEFAULT_PREFIX)]
    pub prefix: String,
}

impl RedisCommand {
    pub(super) fn to_request(&self) -> Result<RedisImportRequest, Failure> {
        let usual = RedisImportRequest::default();
        Ok(match self {
            // The sorted sets are read in any case, and hold what the nodes have admitted.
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
    /// A label that an alert must have, such as rule=disk_* or node=2; of one label several values, one of which must fit
    #[arg(required = true, value_name = "NAME=PATTERN")]
    pub matchers: Vec<Label>,
    /// For how long, such as 30m, 2h or 1d
    #[arg(long = "for", value_name = "DURATION", value_parser = milliseconds)]
    pub duration_ms: u64,
    /// Why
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

/// The labels, each of which is given once.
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

fn milliseconds(text: &str) -> Result<u64, String> {
    let period: Period = text.parse().map_err(|error: PeriodError| error.to_string())?;
    let nanos = period.nanos().ok_or("has no fixed length: use days")?;
    u64::try_from(nanos / 1_000_000).ok().filter(|millis| *millis > 0).ok_or("must be at least 1ms".to_owned())
}

/// Arguments of `stats`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct StatsArguments {
    /// An endpoint that limits name, or `other` for all that none names; left out, all requests of the node
    pub endpoint: Option<String>,
    /// Calls to AI providers instead: their errors, their cost, and what was saved
    #[arg(long, conflicts_with = "endpoint")]
    pub llm: bool,
}

/// Arguments of `analytics`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
#[command(after_help = ANALYTICS_EXAMPLES)]
pub struct AnalyticsArguments {
    /// Length of the reported time, up to now, such as 24h or 7d; left out, all that the nodes remember
    #[arg(long, value_name = "DURATION", value_parser = milliseconds)]
    pub since: Option<u64>,
    /// File to write to, whose name ends with .json or .csv; left out, sums are printed
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub output: Option<PathBuf>,
}

/// Form of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReportFormat {
    Json,
    Csv,
}

impl ReportFormat {
    /// The form that the name of a file says; JSON unless it ends with `.csv`.
    pub(super) fn of(file: &Path) -> Self {
        if file.extension().is_some_and(|extension| extension == "csv") { Self::Csv } else { Self::Json }
    }
}

fn report_file(text: &str) -> Result<PathBuf, String> {
    let is_known = text.ends_with(".json") || text.ends_with(".csv");
    is_known.then(|| text.into()).ok_or_else(|| "must end with .json or .csv".to_owned())
}

impl AnalyticsArguments {
    /// Begin of the report, in Unix milliseconds.
    #[expect(clippy::disallowed_types, reason = "a person means the time of now")]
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
    /// The mode to choose; left out, the present one is shown
    #[arg(value_enum)]
    pub mode: Option<ModeName>,
    /// For how long, such as 10m or 2h; 0s ends a choice
    #[arg(long = "for", value_name = "DURATION", value_parser = milliseconds_or_none, default_value = "1h", requires = "mode")]
    pub duration_ms: u64,
    /// Author of the choice
    #[arg(long, env = "USER", default_value = "")]
    pub author: String,
}

/// Name of a mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ModeName {
    /// As configured
    Normal,
    /// With less than is configured
    Reduced,
    /// With as little as there must be
    Emergency,
}

impl ModeArguments {
    /// The choice; `None` where the present mode is only to be shown.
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
    /// The switch: freeze the sizes, or have them adapt
    #[arg(value_enum)]
    pub sizing: SizingSwitch,
    /// Author of the change
    #[arg(long, env = "USER", default_value = "")]
    pub author: String,
}

/// Switch of the sizes of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SizingSwitch {
    /// Each endpoint keeps the size that it has
    Freeze,
    /// Sizes follow the reports of calls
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
    /// The most changes that are shown, the latest of all
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = value_parser!(u64).range(1..=1000))]
    pub last: u64,
}

/// Arguments of `tokens`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct TokensArguments {
    /// Subcommand; left out, they are listed.
    #[command(subcommand)]
    command: Option<TokensCommand>,
}

impl TokensArguments {
    /// Subcommand of the tokens.
    pub fn command(&self) -> &TokensCommand {
        self.command.as_ref().unwrap_or(&TokensCommand::List)
    }
}

/// Subcommands of tokens.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum TokensCommand {
    /// List all tokens, and when each was used last
    List,
    /// Make a token and print it, once
    Create(CreateTokenArguments),
    /// Let nobody in any more who has a token
    Revoke {
        /// Id of the token: the part between `tg_` and the next `_`
        id: String,
    },
}

/// Arguments of `tokens create`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct CreateTokenArguments {
    /// Its purpose or its owner
    #[arg(long)]
    pub name: String,
    /// Part of the API that it opens: acquire, read, admin, jobs or llm; can be given several times
    #[arg(long = "scope", value_name = "SCOPE", required = true, value_parser = scope)]
    pub scopes: Vec<TokenScope>,
    /// Prefix of the requests that it may make, or '*' for any; can be given several times [default: app with --label, otherwise any]
    #[arg(long = "prefix", value_name = "PREFIX")]
    pub prefixes: Vec<String>,
    /// A label that its requests have, whatever they say themselves, such as tier=pro; can be given several times
    #[arg(long = "label", value_name = "NAME=VALUE")]
    pub labels: Vec<Label>,
    /// Lifetime, such as 90d or 12h [default: until it is revoked]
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
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct ClusterArguments {
    /// Subcommand; left out, it is shown.
    #[command(subcommand)]
    command: Option<ClusterCommand>,
}

impl ClusterArguments {
    /// Subcommand of the cluster.
    pub fn command(&self) -> &ClusterCommand {
        self.command.as_ref().unwrap_or(&ClusterCommand::Show)
    }
}

/// Subcommands of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum ClusterCommand {
    /// Show the nodes and the shards
    Show,
    /// Expect a node at an address; one that is started with --join need not be expected
    Add {
        /// Number of the node
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
        /// Where the other nodes reach it, as HOST:PORT
        peer: String,
    },
    /// Print a token that lets one node join within an hour: see `tollgate serve --join-token-file`
    Token,
    /// Have a node leave; its shards move to the others, and then its process ends
    Remove {
        /// Number of the node
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Remove all nodes above a number, and wait until their shards have moved: the step before a scale-down
    Prune(PruneArguments),
    /// Have a node lead nothing, such as before a restart; it goes on answering
    Drain {
        /// Number of the node
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
    },
    /// Have a node lead its share again
    Undrain {
        /// Number of the node
        #[arg(value_parser = value_parser!(u64).range(1..))]
        id: u64,
    },
}

/// Arguments of `cluster prune`.
#[derive(Args, Clone, Debug, PartialEq, Eq)]
pub struct PruneArguments {
    /// Highest number that stays; of a StatefulSet, the number of replicas
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    pub keep: u64,
    /// Only list the nodes that would be removed
    #[arg(long)]
    pub dry_run: bool,
    /// Longest wait for the shards to move
    #[arg(long = "timeout", value_name = "TIME", default_value = "5m", value_parser = milliseconds)]
    pub timeout_ms: u64,
}
