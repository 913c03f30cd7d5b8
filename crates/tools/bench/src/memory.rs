//! `cargo xtask bench memory`: what a bucket costs in a whole node.
#![expect(clippy::disallowed_methods, reason = "it waits in real time, and has no runtime")]

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;

use crate::http;
use crate::process::node_server;
use crate::soak::soak;
use xtask::command::build_release;

/// Requests in one call.
const BATCH: u64 = 1_000;

/// Time after the last request in which the allocator gives freed memory back.
const SETTLING: Duration = Duration::from_secs(3);

/// Options of `cargo xtask bench memory`.
#[derive(Args)]
pub(crate) struct MemoryArgs {
    /// Buckets to make.
    #[arg(long, default_value_t = 1_000_000)]
    buckets: u64,
    /// Instead, keep three nodes under a steady load for so many minutes, and follow their memory, disk, descriptors and threads.
    #[arg(long, value_name = "MINUTES", num_args = 0..=1, default_missing_value = "30", value_parser = clap::value_parser!(u64).range(1..))]
    soak: Option<u64>,
    /// File to write a plot of the soak to, as SVG.
    #[arg(long, requires = "soak")]
    svg: Option<PathBuf>,
}

/// A limit whose buckets are spent within the horizon, one whose buckets each need a grant of their own, and windows of a day.
const LIMITS: [(&str, &str); 4] = [
    ("within the horizon", r#"{"by":["user"],"rate":1,"per":"1s","burst_limit":1000,"match":{"endpoint":"e"}}"#),
    ("each with a grant", r#"{"by":["user"],"rate":1,"per":"1h","burst_limit":10,"match":{"endpoint":"e"}}"#),
    ("fixed windows", r#"{"by":["user"],"rate":1000,"per":"1d","algorithm":"fixed_window","match":{"endpoint":"e"}}"#),
    (
        "sliding windows",
        r#"{"by":["user"],"rate":1000,"per":"1d","algorithm":"sliding_window","match":{"endpoint":"e"}}"#,
    ),
];

/// Fills a node with buckets of 14-byte users and measures what its memory grew by.
pub(crate) fn memory(args: &MemoryArgs) -> Result<()> {
    build_release()?;
    if let Some(minutes) = args.soak {
        return soak(minutes, args.svg.as_deref());
    }
    println!(
        "{:<22}{:>12}{:>14}{:>14}{:>16}{:>16}",
        "buckets", "count", "before MiB", "after MiB", "bytes/bucket", "under load"
    );
    for (name, limit) in LIMITS {
        let server = node_server(&[])?;
        http::ask(server.address(), "PUT", "/v1/limits/memory", limit)?;

        // Measured after the limit exists, so the difference is buckets alone.
        let before = server.resident_bytes()?;
        for first in (0..args.buckets).step_by(BATCH as usize) {
            http::ask(server.address(), "POST", "/v1/acquire_many", &batch(first, args.buckets))?;
        }

        let loaded = server.resident_bytes()?;
        std::thread::sleep(SETTLING);
        let after = server.resident_bytes()?;
        let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let [each, loaded] = [after, loaded].map(|bytes| bytes.saturating_sub(before) as f64 / args.buckets as f64);
        println!(
            "{name:<22}{:>12}{:>14.1}{:>14.1}{each:>16.1}{loaded:>16.1}",
            args.buckets,
            mebibytes(before),
            mebibytes(after)
        );
    }

    Ok(())
}

fn batch(first: u64, buckets: u64) -> String {
    let request = |user| format!(r#"{{"endpoint":"e","labels":{{"user":"user{user:010}"}}}}"#);
    let requests: Vec<_> = (first..buckets.min(first + BATCH)).map(request).collect();
    format!(r#"{{"requests":[{}]}}"#, requests.join(","))
}
