//! CPU per decision beside few and beside thousands of limits that replace the one which matches.

use std::path::Path;

use anyhow::Result;
use serde_json::json;

use super::cpu::CALLS;
use super::node::{LIVE, Node, ROUNDS, workload};
use crate::row::Row;
use crate::traffic::workload::Workload;

const FEW: u32 = 1;
const MANY: u32 = 9_000;
const USERS: u32 = 10_000;

/// Alternates between the nodes, so that a change in the machine's speed affects both.
pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let (mut many, mut few) = (start(binary, MANY)?, start(binary, FEW)?);
    let mut rows = Vec::new();
    for (call, name) in CALLS {
        let mut row = Row::new(&format!("CPU µs per decision beside 9,000 replacements, {name}"), "One replacement");
        let workload = Workload { call, ..workload(&LIVE, USERS) };
        for _ in 0..ROUNDS {
            let (value, reference) = (many.saturate(&workload)?, few.saturate(&workload)?);
            row.push(value.cpu_micros_per_decision(), reference.cpu_micros_per_decision());
        }
        rows.push(row);
    }
    Ok(rows)
}

fn start(binary: &Path, customers: u32) -> Result<Node> {
    let own_limit = |number| {
        let name = format!("customer{number}");
        json!({"name": name, "match": {"user": name}, "replaces": LIVE.name, "rate": "1000/hour"})
    };
    let mut node = Node::start_edited(binary, &[&LIVE], |limits| limits.extend((0..customers).map(own_limit)))?;
    node.fill(&LIVE, USERS)?;
    node.wait_until_idle()?;
    Ok(node)
}
