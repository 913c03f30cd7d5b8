//! `tollgate limits put`.

use std::collections::{BTreeMap, BTreeSet};

use tollgate_api::{LimitDocument, LimitList, LimitReview, RestoreAnswer, ReviewAnswer, ReviewFinding, ReviewRequest};

use super::arguments::{Connection, PutArguments};
use super::failure::Failure;
use super::limit_source::{Entry, LimitFile, indexed};
use super::outcome::{DEADLINE, Outcome};
use super::rendering::cells::printable;
use super::rendering::limits::{self, MAX_DESCRIBED};
use super::rendering::operations;
use super::sync_limits;
use crate::call::Call;
use crate::reply::Reply;
use crate::{Client, Error};

/// Stored limits by name.
type Stored = BTreeMap<String, LimitDocument>;

/// The result of saving a file.
pub(super) struct Put {
    pub(super) outcome: Outcome,
    /// `None` if nothing was saved.
    saved: Option<Saved>,
}

enum Saved {
    /// One limit, as the node stores it. Its review follows, so that it never delays a ban.
    Limit { limit: Box<LimitDocument>, before: Stored },
    /// A list, and the text of the review that validated it.
    List(String),
}

impl Put {
    /// Saves the limits of a file. `compares` reads their previous definitions, to say what has changed.
    pub(super) async fn execute(arguments: &PutArguments, compares: bool, connection: &Connection) -> Self {
        if arguments.prune || arguments.dry_run {
            let outcome = Box::pin(sync_limits::execute(arguments, connection)).await.unwrap_or_else(Outcome::failed);
            return Self { outcome, saved: None };
        }
        let save = async {
            let (file, client) = (LimitFile::read(&arguments.file)?, connection.client(DEADLINE)?);
            let before = if compares { stored(&file, &client).await? } else { Stored::new() };
            if file.is_list {
                save_list(&file, arguments, &before, &client).await
            } else {
                save_limit(&file, arguments, before, &client).await
            }
        };
        match Box::pin(save).await {
            Ok((put, reply)) if connection.json => Self { outcome: put.outcome.with_raw(&reply.body), saved: None },
            Ok((put, _)) => put,
            Err(failure) => Self { outcome: Outcome::failed(failure), saved: None },
        }
    }

    /// Adds how the saved limits relate to recent requests. A failure to find that out is only a note.
    pub(super) async fn with_review(self, connection: &Connection) -> Outcome {
        let text = match self.saved {
            None => String::new(),
            Some(Saved::List(text)) => text,
            Some(Saved::Limit { limit, before }) => {
                let changes = |name: &str| Some(changes(before.get(name), Some(&limit)));
                let request = ReviewRequest { limits: vec![(*limit).clone()] };
                let reply = Box::pin(async { connection.client(DEADLINE)?.send(&Call::review(&request)).await }).await;
                render(&request.limits, &reply, &changes)
            }
        };
        Outcome { text: self.outcome.text + &text, ..self.outcome }
    }

    /// Interprets the reply to a change. `locate` places a rejection in the file.
    fn of_reply(reply: Reply, saved: Option<Saved>, locate: impl FnOnce(Error) -> Failure) -> (Self, Reply) {
        let put = match operations::saved_limits(&reply) {
            Ok((text, verdict)) => Self { outcome: Outcome { text, verdict: Ok(verdict) }, saved },
            Err(error) => Self { outcome: Outcome::failed(locate(error)), saved: None },
        };
        (put, reply)
    }
}

/// Reads the stored limits that `file` may change. A rejection leaves them unknown, and does not prevent the change.
async fn stored(file: &LimitFile, client: &Client) -> Result<Stored, Error> {
    let limits = if file.is_list {
        client.send(&Call::limits()).await?.answer().map(|LimitList { limits }| limits)
    } else {
        client.send(&Call::limit(&file.entries[0].document.name)).await?.answer().map(|limit| vec![limit])
    };
    Ok(limits.into_iter().flatten().map(|limit| (limit.name.clone(), limit)).collect())
}

fn changes(before: Option<&LimitDocument>, after: Option<&LimitDocument>) -> Vec<String> {
    before.zip(after).map(|(before, after)| limits::changes(before, after)).unwrap_or_default()
}

async fn save_limit(
    file: &LimitFile,
    arguments: &PutArguments,
    before: Stored,
    client: &Client,
) -> Result<(Put, Reply), Failure> {
    let entry = &file.entries[0];
    let call = Call { keeps_usage: !arguments.force, ..Call::put_limit_replacing(&entry.document, arguments.replace) };
    let reply = client.send(&call).await?;
    let saved = reply.answer().ok().map(|limit| Saved::Limit { limit, before });
    Ok(Put::of_reply(reply, saved, |error| file.locate(error, |field| Some((entry, field)))))
}

/// The review validates all limits together, so that an error in one leaves all unchanged.
async fn save_list(
    file: &LimitFile,
    arguments: &PutArguments,
    before: &Stored,
    client: &Client,
) -> Result<(Put, Reply), Failure> {
    let documents = |entries: &[&Entry]| entries.iter().map(|entry| entry.document.clone()).collect();
    let (own, all) = (file.own_entries(), Vec::from_iter(&file.entries));
    let request = ReviewRequest { limits: documents(&own) };
    let review = match client.send(&Call::review(&request)).await {
        Ok(reply) if !reply.status.is_success() => {
            return Ok(Put::of_reply(reply, None, |error| file.locate(error, |field| indexed(&own, "limits", field))));
        }
        review => review,
    };

    let body = serde_json::to_string(&LimitList { limits: documents(&all) }).expect("API types serialize");
    let reply = client.send(&Call { keeps_usage: !arguments.force, ..Call::restore(body, true) }).await?;
    let restored = reply.answer::<RestoreAnswer>().map(|answer| answer.restored).unwrap_or_default();
    let changed: BTreeSet<_> = restored.iter().filter_map(|name| name.strip_prefix("limit ")).collect();
    let is_brief = changed.len() > MAX_DESCRIBED;
    let is_compared = !is_brief && changed.iter().any(|name| before.contains_key(*name));
    let after = if is_compared { stored(file, client).await.unwrap_or_default() } else { Stored::new() };
    let changes =
        |name: &str| (!is_brief && changed.contains(name)).then(|| changes(before.get(name), after.get(name)));
    let saved = Saved::List(render(&request.limits, &review, &changes));
    Ok(Put::of_reply(reply, Some(saved), |error| file.locate(error, |field| indexed(&own, "limits", field))))
}

/// Describes each limit that has a finding, and each one for which `changes` returns a list.
fn render(
    documents: &[LimitDocument],
    reply: &Result<Reply, Error>,
    changes: &dyn Fn(&str) -> Option<Vec<String>>,
) -> String {
    let answer = reply.as_ref().map_err(Error::clone).and_then(Reply::answer::<ReviewAnswer>);

    let (mut lines, mut reviews) = (Vec::new(), answer.iter().flat_map(|answer| &answer.limits));
    for document in documents {
        let (name, review) = (&document.name, reviews.next());
        let has_finding = review.is_some_and(|review| review.near_miss.is_some() || !review.warnings.is_empty());
        let changes = changes(name);
        if changes.is_none() && !has_finding {
            continue;
        }
        lines.push(format!("{name} {}", limits::allowance(document)));
        lines.extend(changes.iter().flatten().map(|change| format!("  {change}")));
        if let Some(LimitReview { summary, near_miss, warnings, .. }) = review {
            let line = |lead, ReviewFinding { field, problem }: &ReviewFinding| format!("  {lead}: {field}: {problem}");
            lines.push(format!("{name} {summary}"));
            lines.extend(near_miss.iter().map(|finding| line("near miss", finding)));
            lines.extend(warnings.iter().map(|finding| line("warning", finding)));
        }
    }
    if let Ok(ReviewAnswer { limits, requests, .. }) = &answer
        && limits.len() > MAX_DESCRIBED
    {
        let (total, used) = (limits.len(), limits.iter().filter(|review| review.matched > 0).count());
        lines.push(format!("limits that match any of the {requests} recent requests: {used} of {total}"));
    }
    lines.extend(answer.as_ref().err().map(|reason| format!("not compared with recent requests: {reason}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}
