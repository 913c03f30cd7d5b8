//! `cargo xtask bench memory`: what a bucket costs in a whole node.

use std::process::Command;

use anyhow::Result;
use clap::Args;

use crate::bench::Server;
use crate::command::build_release;
use crate::http;
use crate::prepare::target;

/// Requests in one call.
const BATCH: u64 = 1_000;

/// Options of `cargo xtask bench memory`.
#[derive(Args)]
pub(crate) struct MemoryArgs {
    /// Buckets to make.
    #[arg(long, default_value_t = 1_000_000)]
    buckets: u64,
}

/// A limit whose buckets are spent within the horizon, and one whose buckets each need a grant of their own.
const LIMITS: [(&str, &str); 2] = [
    ("within the horizon", r#"{"by":["user"],"rate":1,"per":"1s","burst_limit":1000,"match":{"endpoint":"e"}}"#),
    ("each with a grant", r#"{"by":["user"],"rate":1,"per":"1h","burst_limit":10,"match":{"endpoint":"e"}}"#),
];

/// Fills a node with buckets of 14-byte users and measures what its memory grew by.
pub(crate) fn memory(args: &MemoryArgs) -> Result<()> {
    build_release(&["tollgate"])?;
    println!("{:<22}{:>12}{:>14}{:>14}{:>16}", "buckets", "count", "before MiB", "after MiB", "bytes/bucket");
    for (name, limit) in LIMITS {
        let data = tempfile::tempdir_in(target())?;
        let mut command = Command::new(target().join("release/tollgate"));
        command.args(["serve", "--http", "127.0.0.1:0", "--data"]).arg(data.path());
        let server = Server::start(command, Some(data))?;
        http::ask(server.address(), "PUT", "/v1/limits/memory", limit)?;

        // Measured after the limit exists, so the difference is buckets alone.
        let before = server.resident_bytes()?;
        for first in (0..args.buckets).step_by(BATCH as usize) {
            http::ask(server.address(), "POST", "/v1/acquire_many", &batch(first, args.buckets))?;
        }

        let after = server.resident_bytes()?;
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let each = (after - before) as f64 / args.buckets as f64;
        println!("{name:<22}{:>12}{:>14.1}{:>14.1}{each:>16.1}", args.buckets, mebibytes(before), mebibytes(after));
    }

    Ok(())
}

fn batch(first: u64, buckets: u64) -> String {
    let request = |user| format!(r#"{{"endpoint":"e","labels":{{"user":"user{user:010}"}}}}"#);
    let requests: Vec<_> = (first..buckets.min(first + BATCH)).map(request).collect();
    format!(r#"{{"requests":[{}]}}"#, requests.join(","))
}
