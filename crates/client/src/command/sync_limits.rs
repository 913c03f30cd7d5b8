//! `tollgate limits put` with `--prune` or `--dry-run`.

use tollgate_api::{ChangedLimit, LimitDocument, SyncAnswer, SyncRequest};

use super::arguments::{Connection, PutArguments};
use super::failure::Failure;
use super::limit_source::{LimitFile, indexed};
use super::outcome::{DEADLINE, Outcome, Verdict};
use super::rendering::cells::printable;
use super::rendering::limits::{allowance, changes};
use crate::call::Call;

pub(super) async fn execute(arguments: &PutArguments, connection: &Connection) -> Result<Outcome, Failure> {
    let &PutArguments { prune, dry_run, replace, force, .. } = arguments;
    let file = LimitFile::read(&arguments.file)?;
    if prune && !file.is_list {
        return Err(
            file.failure("has one limit, but --prune needs the list of all; write them under the key `limits:`")
        );
    }

    let entries = file.own_entries();
    if prune && entries.is_empty() && !force {
        return Err(file.failure("has no limits, so --prune would delete all; if you mean that, pass --force"));
    }
    let request = SyncRequest { limits: entries.iter().map(|entry| entry.document.clone()).collect(), prune, dry_run };
    let call = Call { keeps_usage: !force, ..Call::sync_limits(&request, replace || file.is_list) };
    let reply = connection.client(DEADLINE)?.send(&call).await?;
    let outcome = match reply.answer() {
        Ok(answer) => Outcome { text: render(&answer, dry_run), verdict: Ok(Verdict::Yes) },
        Err(error) => Outcome::failed(file.locate(error, |field| indexed(&entries, "limits", field))),
    };
    Ok(if connection.json { outcome.with_raw(&reply.body) } else { outcome })
}

fn render(SyncAnswer { created, changed, deleted, kept }: &SyncAnswer, is_dry: bool) -> String {
    let [create, change, delete] =
        if is_dry { ["would create", "would change", "would delete"] } else { ["created", "changed", "deleted"] };
    let line = |verb, limit: &LimitDocument| format!("{verb} {}, which {}", limit.name, allowance(limit));

    let mut lines = Vec::from_iter(created.iter().map(|limit| line(create, limit)));
    for ChangedLimit { before, after } in changed {
        lines.push(line(change, after));
        lines.extend((allowance(before) != allowance(after)).then(|| format!("  before: {}", allowance(before))));
        lines.extend(changes(before, after).iter().map(|change| format!("  {change}")));
    }
    lines.extend(deleted.iter().map(|limit| format!("{delete} {}", limit.name)));
    if lines.is_empty() {
        lines.push("the cluster has these limits already".to_owned());
    }
    if !kept.is_empty() {
        lines.push(format!(
            "not pruned, because keys, providers or the nodes' own files define them: {}",
            kept.join(", ")
        ));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}
