//! Appends the audit trail to a file as JSON lines.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::fs::{self, OpenOptions};
use tokio::io::AsyncWriteExt;
use tokio::time::interval;
use tollgate_api::AuditEntryAnswer;
use tollgate_api_service::ApiService;
use tollgate_http::audit_entry;
use tollgate_node::Node;

/// Interval at which new entries are written.
const PERIOD: Duration = Duration::from_millis(500);

/// A line of the file.
#[derive(Deserialize, Serialize)]
struct Line<'a> {
    /// The cluster ID, because several clusters may have written to the file.
    cluster: Cow<'a, str>,
    #[serde(flatten)]
    entry: Cow<'a, AuditEntryAnswer>,
}

/// Appends each audit entry of the cluster once, until aborted. After a restart, resumes at the file's last entry.
///
/// Failures show in the node's health, and are retried.
pub(crate) async fn write(path: PathBuf, api_service: Arc<ApiService>) {
    let (mut written, mut ticks) = (None, interval(PERIOD));
    loop {
        ticks.tick().await;
        let result = catch_up(&path, api_service.node(), written).await;
        let error = result.as_ref().err().map(|error| format!("cannot write {}: {error}", path.display()));
        if let Some(error) = error.as_ref().filter(|_| error != api_service.telemetry().audit_file_error()) {
            tracing::error!(%error, "failed to write audit file");
        }
        api_service.telemetry().set_audit_file_error(error);

        // A failed write may have left part of a line, which a restart from the file's end removes.
        written = result.ok();
    }
}

/// Appends the entries after number `written`, or after the file's last one. Returns the last number written.
async fn catch_up(path: &Path, node: &Node, written: Option<u64>) -> io::Result<u64> {
    let cluster = format!("{:032x}", node.public_id());
    let written = match written {
        Some(written) => written,
        None => {
            open(path).await?;
            last_number(path, &cluster).await?
        }
    };
    let new: Vec<AuditEntryAnswer> = node.read_audit(|entries| {
        let mut new: Vec<_> = entries
            .rev()
            .take_while(|entry| entry.number > written)
            .map(|entry| audit_entry(entry, &node.tokens()))
            .collect();
        new.reverse();
        new
    });
    append(path, &cluster, &new).await?;
    Ok(new.last().map_or(written, |entry| entry.number))
}

async fn open(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path).await
}

async fn append(path: &Path, cluster: &str, entries: &[AuditEntryAnswer]) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let mut lines = Vec::new();
    for entry in entries {
        serde_json::to_writer(&mut lines, &Line { cluster: cluster.into(), entry: Cow::Borrowed(entry) })?;
        lines.push(b'\n');
    }
    let mut file = open(path).await?;
    file.write_all(&lines).await?;
    file.flush().await?;

    // The entries are written, so a retry would repeat them.
    if let Err(error) = sync(&file, path, lines.len()).await {
        tracing::warn!(path = %path.display(), %error, "failed to sync audit file");
    }
    Ok(())
}

/// Syncs a regular file, and also its directory if the file is new.
async fn sync(file: &fs::File, path: &Path, appended_bytes: usize) -> io::Result<()> {
    let metadata = file.metadata().await?;
    if metadata.is_file() {
        file.sync_data().await?;
        if metadata.len() == appended_bytes as u64 {
            fs::File::open(path.with_file_name(".")).await?.sync_all().await?;
        }
    }
    Ok(())
}

/// Returns the number of this cluster's last entry in the file, or 0. Truncates a partial last line.
async fn last_number(path: &Path, cluster: &str) -> io::Result<u64> {
    // A device or a pipe cannot be read back.
    if fs::metadata(path).await.is_ok_and(|metadata| !metadata.is_file()) {
        return Ok(0);
    }
    let text = match fs::read(path).await {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(error),
    };
    let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    if whole < text.len() {
        OpenOptions::new().write(true).open(path).await?.set_len(whole as u64).await?;
    }
    let lines = text[..whole].split(|byte| *byte == b'\n').rev();
    let mut ours =
        lines.filter_map(|line| serde_json::from_slice::<Line<'_>>(line).ok()).filter(|line| line.cluster == cluster);
    Ok(ours.next().map_or(0, |line| line.entry.number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_goes_on_where_it_ends() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = folder.path().join("audit.jsonl");
        let last = async |cluster| last_number(&path, cluster).await.expect("it can be read");
        assert_eq!(last("a").await, 0);
        let entry = |number| AuditEntryAnswer {
            number,
            at_ms: 0,
            by: "ann".to_owned(),
            address: None,
            action: "node_removed".to_owned(),
            subject: "2".to_owned(),
            before: None,
            after: None,
        };
        let write = async |cluster, entries: &[_]| append(&path, cluster, entries).await.expect("it is written");
        write("a", &[entry(1), entry(2)]).await;
        write("a", &[entry(3)]).await;
        assert_eq!((last("a").await, last("b").await), (3, 0));

        // Cut off by a crash, it is written again, and can be read.
        let text = std::fs::read_to_string(&path).expect("it is text");
        std::fs::write(&path, &text[..text.len() - 5]).expect("it is cut off");
        assert_eq!(last("a").await, 2);
        write("a", &[entry(3)]).await;
        assert_eq!(std::fs::read_to_string(&path).expect("it is text"), text);

        // A cluster that is founded anew begins anew.
        write("b", &[entry(1)]).await;
        assert_eq!((last("a").await, last("b").await), (3, 1));
    }
}
