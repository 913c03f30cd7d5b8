//! Shares one client and one limit between threads, without an async runtime.
//!
//! Start a node, then run `cargo run -p tollgate-client --example blocking`. Set `TOLLGATE_URL` if the node is not at
//! `http://127.0.0.1:8080`.
#![expect(clippy::print_stdout, reason = "the example prints its results")]

use std::thread;

use tollgate_api::{AcquireRequest, LimitDocument};
use tollgate_client::Error;
use tollgate_client::blocking::ClusterClient;

fn main() -> Result<(), Error> {
    println!("{} of 20 reports were allowed", run(&ClusterClient::from_env()?)?);
    Ok(())
}

/// Requests twenty reports from four threads. Returns how many were allowed.
pub(crate) fn run(client: &ClusterClient) -> Result<usize, Error> {
    // 10 reports an hour for all callers together.
    let limit = LimitDocument {
        name: "reports".to_owned(),
        matches: [("endpoint".to_owned(), "reports".to_owned().into())].into(),
        rate: Some(10),
        per: "1h".parse().ok(),
        ..LimitDocument::default()
    };
    client.put_limit(&limit)?;

    let create_reports = || {
        let answers = (0..5).map(|_| client.acquire(&AcquireRequest::new("reports")));
        answers.map(|answer| answer.map(|answer| usize::from(answer.allowed))).sum::<Result<usize, Error>>()
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..4).map(|_| scope.spawn(create_reports)).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).sum()
    })
}
