//! `cargo xtask bench limits`: measures the cost of updating one limit among 10 and among 10,000.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;
use tollgate_table::{Column, Style};

use crate::cluster::Cluster;
use crate::http;
use xtask::command::build_release;

const CHANGES: u64 = 500;

/// Measures a node with each number of limits.
pub(crate) fn limits() -> Result<()> {
    build_release()?;
    let rows = [10, 10_000].into_iter().map(measure).collect::<Result<Vec<_>>>()?;
    let columns = ["limits", "p50 ms", "p90 ms", "KiB written"].map(Column::Number);
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));
    Ok(())
}

fn measure(limits: u64) -> Result<[String; 4]> {
    let cluster = Cluster::start(1, "rate_limits: {}\n")?;
    let server = &cluster.servers[0];
    let put = |number: u64, rate: u64| -> Result<Duration> {
        let (begun, limit) =
            (Instant::now(), format!(r#"{{"match":{{"endpoint":"e{number}"}},"rate":{rate},"per":"1s"}}"#));
        http::ask(server.address(), "PUT", &format!("/v1/limits/l{number}"), &limit)?;
        Ok(begun.elapsed())
    };
    (0..limits).try_for_each(|number| put(number, 1).map(drop))?;

    let before = server.written_bytes()?;
    let mut times = (0..CHANGES).map(|change| put(change % limits, change + 2)).collect::<Result<Vec<_>>>()?;
    let written = (server.written_bytes()? - before) / CHANGES;
    times.sort_unstable();
    let millis = |percent: usize| format!("{:.1}", times[times.len() * percent / 100].as_secs_f64() * 1e3);
    Ok([limits.to_string(), millis(50), millis(90), written.div_ceil(1_024).to_string()])
}
