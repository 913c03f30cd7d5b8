//! CPU and latency of `ShouldRateLimit`.

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use tempfile::TempDir;

use super::keys::KEYS;
use crate::process::{Server, free_address};
use crate::row::{Row, Target};
use crate::traffic::grpc::GrpcLoad;
use crate::traffic::servers;

/// No run exhausts this limit.
const RULES: &str = "
domain: bench
descriptors:
  - key: user
    rate_limit: {unit: hour, requests_per_unit: 1000000000}
";

/// Starts a node, whose address is that of its gRPC port. Also returns the folder of its rules.
pub(crate) fn start(binary: &Path) -> Result<(Server, TempDir)> {
    let (rules, address) = (tempfile::tempdir()?, free_address());
    std::fs::write(rules.path().join("bench.yaml"), RULES)?;
    let node = servers::ready_node(binary, json!({"rls": {"address": address, "config": rules.path()}}))?;
    Ok((node.reached_at(address), rules))
}

pub(super) fn measure(binary: &Path, rounds: u32) -> Result<Vec<Row>> {
    let (node, _rules) = start(binary)?;
    let load = GrpcLoad { address: node.address(), keys: KEYS };

    let mut cpu = Row::new("CPU µs per `ShouldRateLimit`", "");
    let mut p99 = Row { target: Some(Target::Milliseconds(1.0)), ..Row::new("p99 ms at half load", "") };
    for _ in 0..rounds {
        let sample = load.saturate(&node)?;
        let per_second = (sample.decisions as f64 / sample.elapsed.as_secs_f64() / 2.0).ceil() as u32;
        cpu.values.push(sample.cpu_micros_per_decision());
        p99.values.push(load.p99_millis(per_second)?);
    }
    Ok(vec![cpu, p99])
}
