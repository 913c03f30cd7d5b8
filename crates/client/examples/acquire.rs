//! Acquires units from a limit, then reserves an estimate and settles the actual usage.
//!
//! Start a node, then run `cargo run -p tollgate-client --example acquire`. Set `TOLLGATE_URL` if the node is not at
//! `http://127.0.0.1:8080`.
#![expect(clippy::print_stdout, reason = "the example prints its results")]

use std::collections::BTreeMap;

use tollgate_api::{AcquireRequest, LimitDocument, SettleRequest};
use tollgate_client::{ClusterClient, Error};

#[tokio::main]
async fn main() -> Result<(), Error> {
    println!("{} of 7 searches were allowed", run(&ClusterClient::from_env()?).await?);
    Ok(())
}

/// Returns how many of seven searches were allowed.
pub(crate) async fn run(client: &ClusterClient) -> Result<usize, Error> {
    // Each user may search 5 times in any minute.
    let limit = LimitDocument {
        name: "searches".to_owned(),
        matches: BTreeMap::from([("endpoint".to_owned(), "search".to_owned().into())]),
        by: vec!["user".to_owned()],
        requests_per_minute: Some(5),
        ..LimitDocument::default()
    };
    client.put_limit(&limit).await?;

    let labels = BTreeMap::from([("user".to_owned(), "42".to_owned())]);
    let search = AcquireRequest { labels: labels.into(), ..AcquireRequest::new("search") };
    let mut allowed = 0;
    for _ in 0..7 {
        let answer = client.acquire(&search).await?;
        if answer.allowed {
            allowed += 1;
        } else if let Some(wait_ms) = answer.retry_after_ms {
            println!("denied, retry in {wait_ms} ms");
        }
    }

    // The next user reserves 3 units, uses one, and gets 2 back.
    let labels = BTreeMap::from([("user".to_owned(), "43".to_owned())]);
    let bulk = AcquireRequest { cost: 3, labels: labels.into(), ..AcquireRequest::new("search") };
    if let Some(reservation) = client.reserve(&bulk).await?.reservation {
        client.settle(&SettleRequest::new(reservation, 1)).await?;
    }
    Ok(allowed)
}
