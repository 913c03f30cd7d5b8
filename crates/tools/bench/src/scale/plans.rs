//! What the fields of a plan add to a monthly quota's decisions, and how its export grows with the customers.
#![expect(clippy::disallowed_types, reason = "it times a process, and has no runtime")]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::node::{COUNTER, Node, ROUNDS, workload};
use crate::row::Row;
use crate::traffic::workload::Workload;

const CUSTOMERS: u32 = 50_000;

/// The differences are small, so this needs more rounds than the other parts.
const CPU_ROUNDS: u32 = 5;

/// Its warm-up outlasts the delay of the first commit of usage.
const ROUND: Duration = Duration::from_secs(3);

pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let rate_by = json!({"label": "tier", "values": {COUNTER.name: COUNTER.rate}});
    let terms = json!({"rate_by": rate_by, "anchor": "billing_day", "lockout": "15m"});
    let (record, mut plain) = (json!({"record": true}), start(binary, &json!({}), CUSTOMERS)?);
    let mut rows = Vec::new();
    for (fields, name) in [(&terms, "rate_by, anchor and lockout"), (&record, "record")] {
        let mut node = start(binary, fields, CUSTOMERS)?;
        for (per_second, load) in [(Some(1_000), "1,000 a second"), (None, "saturated")] {
            let mut row = Row::new(&format!("CPU µs per decision with {name}, {load}"), "Without");
            let workload = Workload { per_second, ..workload(&COUNTER, CUSTOMERS) };
            for _ in 0..CPU_ROUNDS {
                row.push(node.cpu_micros(&workload, ROUND)?, plain.cpu_micros(&workload, ROUND)?);
            }
            rows.push(row);
        }
    }

    let (few, many) = (start(binary, &record, CUSTOMERS)?, start(binary, &record, 10 * CUSTOMERS)?);
    let mut seconds = Row::new("Seconds to export 500,000 customers", "50,000");
    let mut memory = Row::new("The node's most anonymous MiB during that export", "Before it");
    for _ in 0..ROUNDS {
        let before = anonymous_mebibytes(&many)?;
        let (taken, peak) = export(binary, &many, 10 * CUSTOMERS)?;
        seconds.push(taken, export(binary, &few, CUSTOMERS)?.0);
        memory.push(peak, before);
    }
    Ok(rows.into_iter().chain([seconds, memory]).collect())
}

fn start(binary: &Path, fields: &Value, customers: u32) -> Result<Node> {
    let mut node = Node::start_edited(binary, &[&COUNTER], |limits| {
        (limits[0]["per"], limits[0]["calendar"]) = (json!("1mo"), json!("utc"));
        fields.as_object().into_iter().flatten().for_each(|(name, value)| limits[0][name] = value.clone());
    })?;
    node.fill(&COUNTER, customers)?;
    node.wait_until_idle()?;
    Ok(node)
}

/// Runs `tollgate usage --csv`. Returns its seconds, and the most memory that the node used meanwhile.
fn export(binary: &Path, node: &Node, customers: u32) -> Result<(f64, f64)> {
    let (url, started) = (format!("http://{}", node.server().address()), Instant::now());
    let arguments = ["usage", COUNTER.name, "--since", "1mo", "--csv", "--url", &url];
    let mut command = Command::new(binary).args(arguments).stdout(Stdio::piped()).spawn()?;
    let (mut rows, mut peak) = (0, 0.0_f64);
    for line in BufReader::new(command.stdout.take().context("the output is piped")?).lines().skip(1) {
        rows += u32::from(!line?.is_empty());
        if rows % 10_000 == 0 {
            peak = peak.max(anonymous_mebibytes(node)?);
        }
    }
    ensure!(command.wait()?.success() && rows == customers, "the export has {rows} of {customers} customers");
    Ok((started.elapsed().as_secs_f64(), peak))
}

fn anonymous_mebibytes(node: &Node) -> Result<f64> {
    Ok(node.server().memory_bytes("RssAnon")? as f64 / f64::from(1 << 20))
}
