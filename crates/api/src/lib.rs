//! The wire types of Tollgate's HTTP API: requests, responses, errors and limit definitions.
//!
//! This crate is the compatibility boundary. Clients and the server's HTTP layer use these types, and the server
//! converts them to its internal ones. A change here is therefore visible to clients.
//!
//! Parsing is strict, because a typo must never disable a limit. It rejects unknown and duplicate fields, `null`
//! values, and lists in place of objects. Every error identifies its field. [`parse_json`] checks the structure. The
//! type's `validate` method then checks sizes and characters, allocating only on failure. The server decides whether a
//! combination of settings is valid and what it means.
//!
//! With the default feature `openapi`, the types implement `utoipa::ToSchema`.
#![warn(missing_docs)]

mod acquire_answer;
mod acquire_batch;
mod acquire_many;
mod acquire_request;
mod activity;
mod add_node;
mod address;
mod alert_rules;
mod alerts;
mod analytics;
mod audit;
mod backup;
mod body;
mod bucket;
mod cluster;
mod correction;
mod counter_list;
mod counter_pruning;
mod counters;
mod doctor;
mod explanation;
mod field_error;
pub mod frames;
pub mod headers;
mod health;
#[doc(hidden)]
pub mod integer;
mod job_answers;
mod jobs;
mod join_token;
mod json_text;
mod keys;
mod label_patterns;
mod labels;
mod lanes;
mod limit_document;
mod limit_page;
mod limit_sync;
mod llm_call;
mod llm_programs;
mod llm_stats;
mod missing_node;
mod mode;
mod object;
mod outcomes;
mod overview;
mod period;
mod price;
mod problem;
mod provider;
mod quota_exceeded;
mod raw_json;
mod redis_import;
mod renew;
mod replay;
mod replication;
mod review;
#[cfg(feature = "openapi")]
mod schemas;
mod secret;
mod session;
mod settle;
mod size_bounds;
mod sizes;
mod slices;
mod spend;
mod stats;
#[doc(hidden)]
pub mod suggestion;
mod tier_document;
mod token;
mod unique_map;
mod unit_costs;
mod usage;

pub use acquire_answer::{AcquireAnswer, LimitAnswer};
pub use acquire_batch::{
    AcquireBatchAnswer, AcquireBatchRequest, HoldReason, ItemCosts, MAX_ITEMS, ReportAnswer, ReportRequest, SizeReason,
};
pub use acquire_many::{AcquireManyAnswer, AcquireManyRequest, AcquireResult, AnswerWithStatus, MAX_REQUESTS};
pub use acquire_request::{AcquireRequest, DEFAULT_PREFIX, MAX_TTL_MS, MAX_WAIT_MS, MIN_TTL_MS, ReserveRequest};
pub use activity::{
    ActivityAnswer, DecisionCounts, DecisionList, DecisionSeries, InlineActivity, KeyActivity, LimitActivity,
    RecordedDecision, RecordedVerdict, RecordingCoverage, VerdictRates,
};
pub use add_node::AddNodeRequest;
pub use address::{port_of_address, validate_url};
pub use alert_rules::{AlertRoute, AlertRuleList};
pub use alerts::{
    AlertSeverity, AlertsAnswer, ExplainAnswer, ExplainedMetric, FiringAlert, RecentAlert, SilenceAnswer, SilenceList,
    SilenceRequest, TestAlertAnswer, TestAlertRequest, UndeliveredMessage, WaitingMessage,
};
pub use analytics::{ANALYTICS_SCHEMA, AnalyticsAnswer, AnalyticsInterval, ModelCalls, RequestStats};
pub use audit::{AuditEntryAnswer, AuditList};
pub use backup::{BACKUP_FORMAT, Backup, BackupProvider, FullBackupAnswer, FullBackupReport, RestoreAnswer};
pub use body::{BodyError, parse_json, parse_value};
pub use bucket::{BucketAnswer, BucketList, ListedBucket, ResetAnswer};
pub use cluster::{ClusterAnswer, NodeAnswer, NodeDuty, ShardAnswer, SurvivalAnswer};
pub use correction::{
    CorrectionAnswer, CorrectionRequest, CreditsAnswer, CreditsRequest, ReconcileAnswer, ReconcileRequest,
};
pub use counter_list::{CounterField, CounterList, CounterReading, CounterSteps};
pub use counter_pruning::{LONG_LIFETIME_MS, PruneCountersAnswer, PruneCountersRequest};
pub use counters::{
    CounterAction, CounterOperation, CounterResult, CountersAnswer, CountersRequest, MAX_COUNTER_OPERATIONS,
};
pub use doctor::{DoctorCheck, DoctorFinding, DoctorReport, DoctorStatus};
pub use explanation::{ExplainedLimit, Explanation};
pub use field_error::FieldError;
pub use health::{ComponentHealth, Health, HealthStatus};
pub use job_answers::{
    BatchAnswer, BatchEstimate, BatchList, BatchProgress, ErrorClassCount, ErrorSummary, FilePreview, InvalidLine,
    MessageAnswer, MessageList, QueueAnswer, QueueList, RedriveAnswer, ResultList, ResumeRequest, WebhookSecretAnswer,
    WebhookState, WorkerAnswer, WorkerList, WorkerLog, WorkerLogLine,
};
pub use jobs::{
    BatchEvent, BatchOutcome, BatchRequest, BatchWebhook, JobMessage, JobOnLimit, MAX_JOB_TEXT_BYTES, MessageRequest,
    QueueChange, QueueQuota, RedriveRequest, WorkerCount,
};
pub use join_token::JoinTokenAnswer;
pub use keys::{BudgetAnswer, KeyAnswer, KeyChange, KeyLimit, KeyList, KeyRequest, KeyRevocation, KeyRotation};
pub use label_patterns::LabelPatterns;
pub use labels::{Label, Labels};
pub use lanes::{LaneAnswer, LaneList};
pub use limit_document::{
    Algorithm, Calendar, Consistency, KEEP_USAGE_HEADER, LimitDocument, LimitList, LimitScope, LimitSource,
    OnUnavailable, RateBy,
};
pub use limit_page::LimitPage;
pub use limit_sync::{ChangedLimit, SyncAnswer, SyncRequest};
pub use llm_call::{LlmCacheWishes, LlmCallKind, LlmCallRequest};
pub use llm_programs::{
    LlmCallCounts, LlmCheckAnswer, LlmCheckRequest, LlmProgram, LlmProgramList, LlmProgramReport, LlmReportAnswer,
};
pub use llm_stats::{LlmCleanupAnswer, LlmModelStats, LlmStatsAnswer};
pub use missing_node::{MissingNode, MissingReason};
pub use mode::{GuardEvent, GuardSubject, ModeAnswer, ModeRequest, SizingRequest, json_name};
pub use outcomes::{MAX_OUTCOMES, OutcomesAnswer, OutcomesRequest};
pub use overview::{DecisionRates, MemberStatus, OverviewAnswer, OverviewHistory, OverviewMember, ShardMove};
pub use period::{Period, PeriodError, PeriodUnit};
pub use price::{BuiltInPrice, PriceDocument, PriceList, ProviderPrice};
pub use problem::Problem;
pub use provider::{
    ModelDocument, ProviderAnswer, ProviderDocument, ProviderKind, ProviderLimitsDocument, ProviderList,
    ProviderStatus, RotationAnswer, RouteDocument, RouteJitter, RouteList, RouteOnLimit, RouteProviderDocument,
    RouteStrategy,
};
pub use quota_exceeded::QuotaExceeded;
pub use raw_json::{RawJson, RawObject};
pub use redis_import::{RedisImportAnswer, RedisImportRequest, RedisKey};
pub use renew::{RenewAnswer, RenewRequest};
pub use replay::{ReplayAnswer, ReplayKey, ReplayLog, ReplayOutcomes, ReplayRequest};
pub use replication::{ReplicationAnswer, ReplicationRequest};
pub use review::{LimitReview, ReviewAnswer, ReviewFinding, ReviewRequest};
pub use secret::Secret;
pub use session::{SessionAnswer, SessionRequest};
pub use settle::{MAX_RESERVATION_BYTES, SettleAnswer, SettleRequest, SettledUnits};
pub use size_bounds::{SizeBoundsAnswer, SizeBoundsList, SizeBoundsRequest};
pub use sizes::{
    MAX_LABEL_VALUE_BYTES, MAX_LABELS, validate_endpoint, validate_label_value, validate_labels, validate_prefix,
};
pub use slices::{Share, SliceAnswer, SlicesDocument};
pub use spend::{SpendAnswer, SpendGroup, SpendRequest};
pub use stats::{
    BatchStats, BreakerState, BreakerStats, KeyDenials, LaneStats, LatencyStats, LimitDenials, NodeMode, QueueStats,
    StatsAnswer, StatsWindows, WindowStats,
};
pub use tier_document::TierDocument;
pub use token::{TokenAnswer, TokenList, TokenRequest, TokenScope};
pub use unit_costs::UnitCosts;
pub use usage::{UsageAnswer, UsageRequest, UsageRow};
