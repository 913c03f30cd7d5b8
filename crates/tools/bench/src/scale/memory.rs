//! Resident memory of an idle node, of a bucket and of a counter.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::node::{COUNTER, LIVE, Node};
use crate::row::Row;
use crate::traffic::requests;
use crate::traffic::workload::{Algorithm, Limit};

const USERS: u32 = 1_000_000;

/// Time for a snapshot to finish, and for the node to release free memory, which it does every 5 s.
pub(super) const SETTLING: Duration = Duration::from_secs(15);

const FIXED: Limit = Limit { algorithm: Algorithm::FixedWindow, rate: 1_000, period_seconds: 86_400, ..LIVE };
const SLIDING: Limit = Limit { algorithm: Algorithm::SlidingWindow, ..FIXED };
const LIMITS: [(&str, &Limit); 3] = [("token bucket", &LIVE), ("fixed window", &FIXED), ("sliding window", &SLIDING)];

/// Titles, and fields of `/proc/<pid>/status`.
const IDLE: [(&str, &str); 3] = [("resident", "VmRSS"), ("anonymous", "RssAnon"), ("file-backed", "RssFile")];

/// Uses a node for each algorithm, so that none reuses memory that another has freed.
pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let row = |title, values| Row { title, values, ..Row::default() };
    let mut nodes = LIMITS.iter().map(|(_, limit)| Node::start(binary, &[limit])).collect::<Result<Vec<_>>>()?;
    nodes.push(Node::start_for_counters(binary)?);
    std::thread::sleep(SETTLING);

    let mut rows = Vec::new();
    for (name, field) in IDLE {
        let mebibytes = bytes(&nodes, field)?.iter().map(|bytes| bytes / f64::from(1 << 20)).collect();
        rows.push(row(format!("Idle node, {name} MiB"), mebibytes));
    }

    let before = bytes(&nodes, "RssAnon")?;
    nodes.iter_mut().zip(LIMITS).try_for_each(|(node, (_, limit))| node.fill(limit, USERS))?;
    nodes[LIMITS.len()].fill_by(requests::incr, &COUNTER, USERS)?;
    std::thread::sleep(SETTLING);
    let names = LIMITS.iter().map(|(name, _)| *name).chain(["counter"]);
    for ((name, before), after) in names.zip(before).zip(bytes(&nodes, "RssAnon")?) {
        rows.push(row(format!("Bytes per {name}"), vec![(after - before) / f64::from(USERS)]));
    }
    Ok(rows)
}

fn bytes(nodes: &[Node], field: &str) -> Result<Vec<f64>> {
    nodes.iter().map(|node| Ok(node.server().memory_bytes(field)? as f64)).collect()
}
