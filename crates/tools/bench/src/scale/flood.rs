//! The log entries that a flood on one counter needs.

use std::path::Path;

use anyhow::Result;

use super::node::{COUNTER, Node, ROUNDS, workload};
use crate::row::Row;
use crate::traffic::workload::{Call, Workload};

/// One key is in one shard, so each of these commits is an entry.
const COMMITS: &str = "tollgate_commits_total";

const REQUESTS: u32 = 50_000;

pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let mut node = Node::start_for_counters(binary)?;
    let mut rows = Vec::new();
    for (call, name) in [(Call::Incr, "`INCR` with `EXPIRE`"), (Call::Script, "script")] {
        let mut row = Row::new(&format!("Log entries per 1,000 requests, {name}"), "");
        for _ in 0..ROUNDS {
            let before = node.metric(COMMITS)?;
            node.send(&Workload { call, ..workload(&COUNTER, 1) }, REQUESTS)?;
            row.values.push(1_000.0 * (node.metric(COMMITS)? - before) / f64::from(REQUESTS));
        }
        rows.push(row);
    }
    Ok(rows)
}
