//! Renders the output of `tollgate health --ready`, `backup`, `restore`, `limits put`, `cluster prune` and `cluster wait`.

use std::path::Path;

use reqwest::StatusCode;
use tollgate_api::{Backup, ClusterAnswer, ReplicationAnswer, RestoreAnswer};

use super::limits::MAX_DESCRIBED;
use super::rendered::{Rendered, done};
use super::survival;
use crate::Error;
use crate::command::operations::{has_settled, surplus, weakness};
use crate::command::outcome::Verdict;
use crate::command::table;
use crate::reply::Reply;

pub(super) fn ready(reply: &Reply) -> Result<Rendered, Error> {
    match done(reply, "ready") {
        Err(Error::Refused(problem)) if reply.status == StatusCode::SERVICE_UNAVAILABLE => {
            Ok((format!("not ready: {}\n", problem.detail), Verdict::No))
        }
        rendered => rendered,
    }
}

pub(super) fn backup(file: Option<&Path>, reply: &Reply) -> Result<Rendered, Error> {
    let Backup { limits, providers, routes, tokens, .. } = reply.answer()?;
    let Some(file) = file.filter(|file| *file != "-") else {
        return done(reply, &String::from_utf8_lossy(&reply.body));
    };
    let [limits, providers, routes, tokens] = [limits.len(), providers.len(), routes.len(), tokens.len()];
    let counts = format!("limits: {limits}, providers: {providers}, routes: {routes}, tokens: {tokens}");
    done(reply, &format!("wrote {} ({counts}); for usage and jobs, add --full", file.display()))
}

pub(crate) fn restored(reply: &Reply, is_terminal: bool) -> Result<Rendered, Error> {
    let answer: RestoreAnswer = reply.answer()?;
    if answer == RestoreAnswer::default() {
        return done(reply, "nothing to restore: the cluster already has everything in the backup");
    }

    let restored = answer.restored.iter().map(|name| format!("restored {name}\n"));
    let kept = answer.kept.iter().map(|name| format!("kept {name}, which differs; use --replace to overwrite it\n"));
    let mut text: String = restored.chain(kept).chain(skipped(&answer)).collect();
    if !answer.tokens.is_empty() {
        let rows = answer.tokens.into_iter().map(|token| [token.name, token.token.unwrap_or_default()]);
        text += "\nThese tokens have new secrets, which are shown only now:\n";
        text += &table::render(["NAME", "TOKEN"], rows, is_terminal);
    }
    Ok((text, Verdict::Yes))
}

/// Renders the reply for a single limit or a list.
pub(crate) fn saved_limits(reply: &Reply) -> Result<Rendered, Error> {
    match reply.answer::<RestoreAnswer>() {
        Err(_) => done(reply, "saved the limit"),
        Ok(answer) if answer == RestoreAnswer::default() => done(reply, "the limits are already up to date"),
        Ok(answer) if answer.restored.len() > MAX_DESCRIBED => {
            let total = format!("saved {} limits\n", answer.restored.len());
            Ok((skipped(&answer).fold(total, |text, line| text + &line), Verdict::Yes))
        }
        Ok(answer) => {
            let saved = answer.restored.iter().map(|name| format!("saved {name}\n"));
            Ok((saved.chain(skipped(&answer)).collect(), Verdict::Yes))
        }
    }
}

fn skipped(answer: &RestoreAnswer) -> impl Iterator<Item = String> {
    answer.skipped.iter().map(|entry| format!("skipped {entry}\n"))
}

/// Surplus nodes are left only after a dry run.
pub(super) fn pruned(keep: u64, reply: &Reply) -> Result<Rendered, Error> {
    match surplus(&reply.answer()?, keep).as_slice() {
        [] => done(reply, &format!("no node above {keep} is left")),
        nodes => done(reply, &format!("would remove nodes {nodes:?}")),
    }
}

/// The drain precedes a stop that it cannot prevent, so it succeeds, and warns if the cluster has lost its redundancy.
pub(super) fn drained(reply: &Reply) -> Result<Rendered, Error> {
    let (mut text, verdict) = done(reply, "the node is draining until its process exits")?;
    let cluster = reply.answer::<ClusterAnswer>().ok().filter(|cluster| cluster.nodes.len() >= 3);
    let fragile = cluster.and_then(|cluster| cluster.survives).filter(|survives| survives.nodes == 0);
    text.extend(fragile.as_ref().map(survival::risks));
    Ok((text, verdict))
}

pub(super) fn waited(reply: &Reply) -> Result<Rendered, Error> {
    Ok(match weakness(&reply.answer()?) {
        None => ("every group survives the failure of a node\n".to_owned(), Verdict::Yes),
        Some(weakness) => (format!("not redundant: {weakness}\n"), Verdict::No),
    })
}

pub(super) fn finalized(reply: &Reply) -> Result<Rendered, Error> {
    let cluster: ClusterAnswer = reply.answer()?;
    Ok(if !cluster.finalized {
        ("the upgrade is not finalized: the node that responded is not upgraded\n".to_owned(), Verdict::No)
    } else if has_settled(&cluster) {
        ("the upgrade is finalized\n".to_owned(), Verdict::Yes)
    } else {
        ("the cluster version has risen, but shards are still moving\n".to_owned(), Verdict::No)
    })
}

pub(super) fn replication(reply: &Reply) -> Result<Rendered, Error> {
    let ReplicationAnswer { replication, is_balanced } = reply.answer()?;
    let moves =
        if is_balanced { "" } else { "; replicas have yet to move, and `tollgate cluster wait` waits for them" };
    Ok((format!("the replication factor is {replication}{moves}\n"), Verdict::Yes))
}
