//! CPU per decision with few and with many live buckets.

use std::path::Path;

use anyhow::Result;

use super::node::{LIVE, Node, ROUNDS, SNAPSHOTS, workload};
use crate::row::Row;
use crate::traffic::workload::{Call, Workload};

const FEW: u32 = 10_000;
const MANY: u32 = 10_000_000;

/// The kernel's share of a single request hides the cost of the tables. Batches expose it.
pub(super) const CALLS: [(Call, &str); 2] = [(Call::Acquire, "single requests"), (Call::Many, "batches of 100")];

/// Runs one node at a time, because the snapshots of the large node would take a core from the small one.
pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let (many, few) = (cpu_micros(binary, MANY)?, cpu_micros(binary, FEW)?);
    let row = |((values, reference), (_, name))| Row {
        title: format!("CPU µs per decision at 10⁷ buckets, {name}"),
        values,
        reference_title: "10⁴ buckets".to_owned(),
        reference,
    };
    Ok(many.into_iter().zip(few).zip(CALLS).map(row).collect())
}

/// CPU per decision, for each call and round.
fn cpu_micros(binary: &Path, users: u32) -> Result<[Vec<f64>; 2]> {
    let mut node = Node::start(binary, &[&LIVE])?;
    node.fill(&LIVE, users)?;
    node.wait_until_idle()?;

    let mut micros = [Vec::new(), Vec::new()];
    for ((call, name), micros) in CALLS.into_iter().zip(&mut micros) {
        for round in 1..=ROUNDS {
            let before = node.metric(SNAPSHOTS)?;
            let sample = node.saturate(&Workload { call, ..workload(&LIVE, users) })?;
            let snapshots = node.metric(SNAPSHOTS)? - before;
            println!("{users} buckets, {name} {round}/{ROUNDS}: {sample}, {snapshots} snapshots");
            micros.push(sample.cpu_micros_per_decision());
        }
    }
    Ok(micros)
}
