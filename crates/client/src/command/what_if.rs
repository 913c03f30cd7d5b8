//! `tollgate what-if`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use tollgate_api::{DecisionCounts, ReplayAnswer, ReplayKey, ReplayLog, ReplayRequest};

use super::arguments::{self, Connection, Label};
use super::failure::Failure;
use super::limit_source::{Entry, LimitFile, indexed};
use super::outcome::Outcome;
use super::rendering::cells::printable;
use super::{limit_file, table};
use crate::call::Call;
use crate::reply::Reply;

const EXAMPLES: &str = "\
Examples:
  tollgate what-if search.yaml
  echo '{name: search, by: [user], rate: 5, per: 1s}' | tollgate what-if - --seconds 60
  tollgate what-if search.yaml --log access.log.gz --label tier=basic

Nothing is saved or charged. To apply the limits, pass the same file to `tollgate limits put`.";

/// Arguments of `what-if`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WhatIfArguments {
    /// YAML or JSON file with the new or edited limits, as for `tollgate limits put`, or - for standard input
    file: String,
    /// Keep nothing of an existing limit's definition
    #[arg(long)]
    replace: bool,
    /// Seconds of recorded traffic to replay [default: 900]
    #[arg(long, conflicts_with_all = ["log", "format", "endpoint", "by", "labels"])]
    seconds: Option<u32>,
    /// Access log to replay instead of the recorded traffic (plain or gzip, up to 23 MiB)
    #[arg(long, value_name = "FILE")]
    log: Option<String>,
    /// Log format, as for `tollgate replay` [default: auto]
    #[arg(long, requires = "log")]
    format: Option<String>,
    /// How to derive the endpoint from a logged path [default: path]
    #[arg(long, requires = "log", value_parser = ["path", "route"])]
    endpoint: Option<String>,
    /// Source of the `user` label of a logged request [default: address]
    #[arg(long, requires = "log", value_parser = ["address", "login"])]
    by: Option<String>,
    /// Label to set on all logged requests, such as tier=pro (repeatable)
    #[arg(long = "label", value_name = "NAME=VALUE", requires = "log")]
    labels: Vec<Label>,
}

impl WhatIfArguments {
    pub(super) async fn execute(&self, connection: &Connection, is_terminal: bool) -> Outcome {
        self.replay(connection, is_terminal).await.unwrap_or_else(Outcome::failed)
    }

    async fn replay(&self, connection: &Connection, is_terminal: bool) -> Result<Outcome, Failure> {
        let file = LimitFile::read(&self.file)?;
        let entries = file.own_entries();
        let (first, others) = entries.split_first().ok_or_else(|| file.failure("has no limit to replay"))?;

        // As in `limits put`, the limits of a list are complete.
        let call = Call::replay(&self.to_request(first, others)?, self.replace || file.is_list);
        let render = |reply: &Reply| Ok(render(&reply.answer()?, is_terminal));
        let Outcome { text, verdict } = Outcome::of_call(&call, connection, &render).await;
        let verdict = verdict.map_err(|failure| match failure {
            Failure::Call(error) => file.locate(error, |field| {
                indexed(others, "other_limits", field).or_else(|| Some((*first, field.strip_prefix("limit.")?)))
            }),
            failure => failure,
        });
        Ok(Outcome { text, verdict })
    }

    fn to_request(&self, first: &Entry, others: &[&Entry]) -> Result<ReplayRequest, Failure> {
        let Self { seconds, log, format, endpoint, by, labels, .. } = self.clone();
        let other_limits = others.iter().map(|entry| entry.document.clone()).collect();
        let mut request = ReplayRequest { limit: first.document.clone(), other_limits, seconds, log: None };
        if let Some(file) = log {
            let bytes = limit_file::read_bytes(&file).map_err(|source| Failure::Unreadable { file, source })?;
            let labels = arguments::labels(&labels)?;
            request.log = Some(ReplayLog { base64: STANDARD.encode(bytes), format, endpoint, by, labels });
        }
        Ok(request)
    }
}

fn render(answer: &ReplayAnswer, is_terminal: bool) -> String {
    let ReplayAnswer { requests, matched, newly_denied, newly_allowed, .. } = answer;
    let source = match &answer.coverage {
        Some(coverage) => {
            let seconds = coverage.to_ms.abs_diff(coverage.from_ms).div_ceil(1_000);
            format!("the last {}", tollgate_text::duration(std::time::Duration::from_secs(seconds)))
        }
        None => "the log".to_owned(),
    };
    let mut text = format!(
        "{matched} of {requests} requests in {source} match: {newly_denied} newly denied, {newly_allowed} newly allowed\n\n"
    );

    let sides = [("current", answer.current.total), ("proposed", answer.proposed.total)];
    let rows = sides.map(|(name, total)| {
        [name.to_owned(), total.allowed.to_string(), total.denied.to_string(), total.shadow_denied.to_string()]
    });
    text += &table::render(["LIMITS", "ALLOWED", "DENIED", "SHADOW DENIED"], rows, is_terminal);
    if !answer.keys.is_empty() {
        text.push('\n');
        text += &key_table(&answer.keys, is_terminal);
    }
    text.push('\n');
    for note in &answer.notes {
        text += &format!("note: {}\n", printable(note));
    }
    text
}

/// The first column is omitted if only one limit is proposed.
fn key_table(keys: &[ReplayKey], is_terminal: bool) -> String {
    let (header, rows) = (["LIMIT", "PREFIX", "KEY", "CURRENT DENIALS", "PROPOSED DENIALS"], keys.iter().map(key_row));
    if keys.iter().any(|key| key.limit.is_some()) {
        return table::render(header, rows, is_terminal);
    }
    let [_, header @ ..] = header;
    table::render(header, rows.map(|[_, cells @ ..]| cells), is_terminal)
}

fn key_row(key: &ReplayKey) -> [String; 5] {
    let labels: Vec<_> = key.labels.iter().map(|(name, value)| format!("{name}={}", value.escape_debug())).collect();
    let denials = |counts: DecisionCounts| match counts.shadow_denied {
        0 => counts.denied.to_string(),
        shadow => format!("{} + {shadow} shadow", counts.denied),
    };
    [
        key.limit.clone().unwrap_or_default(),
        key.prefix.clone(),
        labels.join(" "),
        denials(key.current),
        denials(key.proposed),
    ]
}
