//! CPU and latency of `ShouldRateLimit`, beside a tonic handler that decides nothing.

use std::path::Path;

use anyhow::Result;
use serde_json::json;
use tempfile::TempDir;

use crate::floor::Floor;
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

pub(super) fn measure(binary: &Path, keys: u32, rounds: u32) -> Result<Vec<Row>> {
    let ((node, _rules), floor) = (start(binary)?, Floor::Rls.start()?);
    let [on_node, on_floor] = [&node, &floor].map(|server| GrpcLoad { address: server.address(), keys });

    let mut cpu = Row::new("CPU µs per `ShouldRateLimit`", "empty tonic handler", Target::Ratio(1.3));
    let mut p99 = Row::new("p99 ms at half load", "empty tonic handler", Target::Milliseconds(1.0));
    for _ in 0..rounds {
        let sample = on_node.saturate(&node)?;
        let per_second = (sample.decisions as f64 / sample.elapsed.as_secs_f64() / 2.0).ceil() as u32;
        p99.push(on_node.p99_millis(per_second)?, on_floor.p99_millis(per_second)?);
        cpu.push(sample.cpu_micros_per_decision(), on_floor.saturate(&floor)?.cpu_micros_per_decision());
    }
    Ok(vec![cpu, p99])
}
