//! The CPU and the memory of a hash of four numbers, beside those of a counter.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::memory::SETTLING;
use super::node::{COUNTER, Node, ROUNDS, workload};
use crate::row::Row;
use crate::traffic::requests;
use crate::traffic::workload::{Call, Workload};

const ROUND: Duration = Duration::from_secs(3);

pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (keys, name) in [(100_000, "10⁵"), (1_000_000, "10⁶")] {
        let (mut hashes, mut counters) = (Node::start_for_counters(binary)?, Node::start_for_counters(binary)?);
        let bytes = |node: &Node| node.server().memory_bytes("RssAnon").map(|bytes| bytes as f64 / f64::from(keys));
        let before = (bytes(&hashes)?, bytes(&counters)?);
        hashes.fill_by(requests::hash, &COUNTER, keys)?;
        counters.fill_by(requests::incr, &COUNTER, keys)?;
        std::thread::sleep(SETTLING);
        let mut memory = Row::new(&format!("Bytes per hash, at {name} keys"), "Counter");
        memory.push(bytes(&hashes)? - before.0, bytes(&counters)? - before.1);

        let mut cpu = Row::new(&format!("CPU µs per request on a hash, at {name} keys"), "Counter");
        let on = |call| Workload { call, ..workload(&COUNTER, keys) };
        for _ in 0..ROUNDS {
            cpu.push(hashes.cpu_micros(&on(Call::Hash), ROUND)?, counters.cpu_micros(&on(Call::Incr), ROUND)?);
        }
        rows.extend([memory, cpu]);
    }
    Ok(rows)
}
