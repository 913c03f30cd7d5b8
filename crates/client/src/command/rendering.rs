//! Renders API responses as human-readable text.

mod alerts;
pub(super) mod cells;
mod corrections;
pub(super) mod counters;
pub(super) mod jobs;
pub(super) mod keys;
pub(super) mod limits;
mod llm_stats;
mod mode;
pub(super) mod operations;
mod providers;
mod redis;
mod rendered;
pub(super) mod spend;
mod stats;
mod survival;
mod tokens;

use cells::{duration, or_nothing, pairs};
use rendered::{Rendered, done};
use reqwest::StatusCode;
use tollgate_api::{
    AcquireAnswer, BucketAnswer, ClusterAnswer, Health, HealthStatus, JoinTokenAnswer, LimitAnswer, ModeAnswer,
    NodeAnswer, NodeDuty, NodeMode, SettleAnswer, SettledUnits, ShardAnswer, StatsAnswer,
};

use super::arguments::{
    BucketsCommand, ClusterArguments, ClusterCommand, LimitsArguments, LimitsCommand, ModeArguments, StatsArguments,
};
use super::outcome::{Outcome, Verdict};
use super::subcommands::Command;
use super::table;
use crate::Error;
use crate::reply::Reply;

/// Output of `command` for `reply`.
pub(super) fn render(command: &Command, reply: &Reply, is_terminal: bool) -> Outcome {
    // Each renderer checks the reply first, so an error response fails any command.
    let rendered = match command {
        Command::Acquire(_) | Command::Peek(_) | Command::Reserve(_) => acquired(reply, is_terminal),
        Command::Settle(_) => settled(reply),
        Command::Limits(arguments) => limits(arguments, reply, is_terminal),
        Command::Buckets(BucketsCommand::Get(_)) => bucket(reply, is_terminal),
        Command::Buckets(BucketsCommand::Reset(bucket)) => {
            done(reply, &format!("reset the bucket of limit {}", bucket.limit))
        }
        Command::Buckets(BucketsCommand::Set { .. }) => corrections::corrected(reply, 0),
        Command::Buckets(BucketsCommand::Adjust { units, .. }) => {
            corrections::corrected(reply, (*units).min(0).unsigned_abs())
        }
        Command::Buckets(BucketsCommand::Grant { .. }) => corrections::granted(reply),
        Command::Buckets(BucketsCommand::Reconcile { dry_run, .. }) => corrections::reconciled(reply, *dry_run),
        Command::Counters(arguments) => counters::render(arguments, reply, is_terminal),
        Command::Cluster(arguments) => cluster(arguments, reply, is_terminal),
        Command::Audit(_) => tokens::audit(reply, is_terminal),
        Command::Tokens(arguments) => tokens::tokens(arguments, reply, is_terminal),
        Command::Providers(arguments) => providers::providers(arguments, reply, is_terminal),
        Command::Routes(arguments) => providers::routes(arguments, reply, is_terminal),
        Command::Queues(arguments) => jobs::queues(arguments, reply, is_terminal),
        Command::Workers(_) => jobs::workers(reply, is_terminal),
        Command::Batches(arguments) => jobs::batches(arguments, reply, is_terminal),
        Command::Secrets(_) => providers::rotated(reply),
        Command::Alerts(arguments) => alerts::render(arguments, reply, is_terminal),
        Command::Stats(arguments) => stats(arguments, reply, is_terminal),
        Command::Mode(arguments) => mode(arguments, reply, is_terminal),
        Command::Sizing(_) => sizing(reply, is_terminal),
        Command::Redis(command) => redis::render(command, reply, is_terminal),
        Command::Health { ready: false } => health(reply, is_terminal),
        Command::Health { ready: true } => operations::ready(reply),
        Command::Drain { .. } => operations::drained(reply),
        Command::Backup { file } => operations::backup(file.as_deref(), reply),
        Command::Restore { .. } => operations::restored(reply, is_terminal),
    };

    match rendered {
        Ok((text, verdict)) => Outcome { text, verdict: Ok(verdict) },
        Err(error) => Outcome::failed(error),
    }
}

/// Table cell for an unbounded wait.
const NEVER: &str = "never";

fn acquired(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let answer: AcquireAnswer = reply.answer_also_with(StatusCode::TOO_MANY_REQUESTS)?;
    let mut text = format!("{}\n", headline(&answer));
    if !answer.limits.is_empty() {
        let header = ["LIMIT", "DECISION", "LEFT", "RETRY", "RESET"];
        text += &table::render(header, answer.limits.iter().map(limit_row), is_terminal);
    }
    Ok((text, Verdict::from_bool(answer.allowed)))
}

fn headline(answer: &AcquireAnswer) -> String {
    let mut words = vec![decision(answer)];
    if let Some(reservation) = &answer.reservation {
        words.push(format!("reservation {reservation}"));
    }
    if let Some(ttl_ms) = answer.ttl_ms {
        words.push(format!("settle within {}", duration(ttl_ms)));
    }
    if answer.degraded {
        words.push("degraded".to_owned());
    }
    words.join(", ")
}

fn decision(answer: &AcquireAnswer) -> String {
    match (answer.allowed, answer.limits.is_empty()) {
        (true, false) => "allowed".to_owned(),
        (true, true) => "allowed, no limit matches".to_owned(),
        (false, _) => match answer.retry_after_ms {
            Some(wait_ms) => format!("denied, retry in {}", duration(wait_ms)),
            None => "denied by a ban".to_owned(),
        },
    }
}

fn limit_row(limit: &LimitAnswer) -> [String; 5] {
    let decision = if limit.allowed { "allowed" } else { "denied" };
    [
        limit.name.to_string(),
        if limit.shadow { format!("{decision} (shadow)") } else { decision.to_owned() },
        left(limit),
        limit.retry_after_ms.map_or_else(|| NEVER.to_owned(), duration),
        duration(limit.reset_after_ms),
    ]
}

/// Remaining and total units of a limit, with the unit's name unless they are requests.
fn left(limit: &LimitAnswer) -> String {
    let unit = limit.unit.iter().map(|unit| format!(" {unit}")).collect::<String>();
    format!("{}/{}{unit}", limit.remaining, limit.limit)
}

fn settled(reply: &Reply) -> Result<Rendered, Error> {
    let SettleAnswer { reservation, reserved, actual, returned, charged, units } = reply.answer()?;
    let mut text =
        format!("settled {reservation}: {}\n", figures(SettledUnits { reserved, actual, returned, charged }));
    for (unit, settled) in units {
        text += &format!("{unit}: {}\n", figures(settled));
    }
    Ok((text, Verdict::Yes))
}

fn figures(SettledUnits { reserved, actual, returned, charged }: SettledUnits) -> String {
    format!("reserved {reserved}, spent {actual}, returned {returned}, charged {charged}")
}

fn limits(arguments: &LimitsArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        LimitsCommand::List => limits::limit_table(reply, is_terminal),
        LimitsCommand::Get { .. } => limits::limit_yaml(reply),
        LimitsCommand::Put(_) => operations::saved_limits(reply),
        LimitsCommand::Delete { name } => done(reply, &format!("deleted limit {name}")),
    }
}

fn bucket(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let bucket: BucketAnswer = reply.answer()?;
    let note = corrections::block_note(&bucket);
    let row = [
        bucket.name,
        bucket.prefix,
        or_nothing(pairs(&bucket.labels)),
        format!("{}/{}", bucket.remaining, bucket.limit),
        bucket.retry_after_ms.map_or_else(|| NEVER.to_owned(), duration),
        duration(bucket.reset_after_ms),
        bucket.used.to_string(),
    ];
    let header = ["LIMIT", "PREFIX", "LABELS", "LEFT", "RETRY", "RESET", "USED"];
    Ok((table::render(header, [row], is_terminal) + note, Verdict::Yes))
}

fn cluster(arguments: &ClusterArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    match arguments.command() {
        ClusterCommand::Show => cluster_tables(reply, is_terminal),
        ClusterCommand::Add { id, peer } if reply.status == StatusCode::CREATED => {
            done(reply, &format!("registered node {id} at {peer}"))
        }
        ClusterCommand::Add { id, peer } => done(reply, &format!("registered existing node {id} at {peer}")),
        ClusterCommand::Token => {
            let JoinTokenAnswer { token, .. } = reply.answer()?;
            Ok((format!("{token}\n"), Verdict::Yes))
        }
        ClusterCommand::Wait { .. } => operations::waited(reply),
        ClusterCommand::Remove { id } => done(reply, &format!("node {id} will leave after its shards have moved")),
        ClusterCommand::Prune(arguments) => operations::pruned(arguments.keep, reply),
        ClusterCommand::Drain { id } => done(reply, &format!("node {id} is draining")),
        ClusterCommand::Undrain { id } => done(reply, &format!("node {id} can lead shards again")),
        ClusterCommand::Finalize { .. } => operations::finalized(reply),
        ClusterCommand::Resume if reply.status == StatusCode::ACCEPTED => {
            done(reply, "resumed the cluster; it now runs jobs and sends notifications")
        }
        ClusterCommand::Resume => done(reply, "the cluster is not paused"),
        ClusterCommand::Replication { .. } => operations::replication(reply),
    }
}

fn cluster_tables(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let ClusterAnswer { nodes, shards, ready, paused, survives, .. } = reply.answer()?;
    let risks = survives.as_ref().map(survival::risks).unwrap_or_default();
    let survival = survives.map(|survives| survival::render(&survives, &nodes)).unwrap_or_default();
    let nodes = node_table(nodes, is_terminal);
    let header = ["SHARD", "LEADER", "REPLICAS", "TERM"];
    let shards = table::render(header, shards.iter().map(shard_row), is_terminal);
    let headline = if ready { "ready" } else { "not ready" };
    let pause = "\npaused since its restore: no jobs run and no alerts are sent until `tollgate cluster resume`";
    let pause = if paused { pause } else { "" };
    Ok((format!("{headline}{pause}\n{risks}\n{nodes}\n{shards}{survival}"), Verdict::from_bool(ready)))
}

fn node_table(nodes: Vec<NodeAnswer>, is_terminal: bool) -> String {
    let header = ["NODE", "HTTP", "PEER", "ALIVE", "DUTY", "LEADS", "REGION", "ZONE"];
    let has_labels = nodes.iter().any(|node| node.region.is_some() || node.zone.is_some());
    let rows = nodes.into_iter().map(node_row);
    if has_labels {
        return table::render(header, rows, is_terminal);
    }
    let [header @ .., _, _] = header;
    table::render(header, rows.map(|[cells @ .., _, _]| cells), is_terminal)
}

fn node_row(node: NodeAnswer) -> [String; 8] {
    [
        node.id.to_string(),
        or_nothing(node.http.unwrap_or_default()),
        node.peer,
        if node.alive { "yes" } else { "no" }.to_owned(),
        duty(node.duty).to_owned(),
        node.leads.to_string(),
        or_nothing(node.region.unwrap_or_default()),
        or_nothing(node.zone.unwrap_or_default()),
    ]
}

fn duty(duty: NodeDuty) -> &'static str {
    match duty {
        NodeDuty::Serving => "serving",
        NodeDuty::Draining => "draining",
        NodeDuty::Leaving => "leaving",
    }
}

fn shard_row(shard: &ShardAnswer) -> [String; 4] {
    let replicas: Vec<_> = shard.replicas.iter().map(u64::to_string).collect();
    [
        shard.id.to_string(),
        or_nothing(shard.leader.map(|leader| leader.to_string()).unwrap_or_default()),
        or_nothing(replicas.join(" ")),
        shard.term.to_string(),
    ]
}

fn stats(arguments: &StatsArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    if arguments.llm {
        return Ok((llm_stats::render(&reply.answer()?, is_terminal), Verdict::Yes));
    }
    let answer: StatsAnswer = reply.answer()?;
    Ok((stats::render(&answer, is_terminal), Verdict::Yes))
}

fn mode(arguments: &ModeArguments, reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let answer: ModeAnswer = reply.answer()?;
    let is_fine = arguments.mode.is_some() || answer.mode == NodeMode::Normal;
    Ok((mode::render(&answer, is_terminal), Verdict::from_bool(is_fine)))
}

fn sizing(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    Ok((mode::render(&reply.answer()?, is_terminal), Verdict::Yes))
}

fn health(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let health: Health = reply.answer_also_with(StatusCode::SERVICE_UNAVAILABLE)?;
    let rows = health.components.into_iter().map(|(name, component)| {
        [name, health_status(component.status).to_owned(), or_nothing(component.detail.unwrap_or_default())]
    });
    let components = table::render(["COMPONENT", "STATUS", "DETAIL"], rows, is_terminal);
    let text = format!("{}\n{components}", health_status(health.status));
    Ok((text, Verdict::from_bool(reply.status.is_success())))
}

fn health_status(status: HealthStatus) -> &'static str {
    match status {
        HealthStatus::Ok => "ok",
        HealthStatus::Degraded => "degraded",
        HealthStatus::Unavailable => "unavailable",
    }
}
