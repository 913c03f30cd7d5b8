//! The limits of `recorder/matching.py`, which have exceptions, replacements, networks and route parameters.
//!
//! The recorded responses show their definitions and buckets. The requests show that they still mean the same.

use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_test_support::cluster::Cluster;

use super::{Recording, differences};

/// A request, and the names of the limits that apply to it.
#[derive(Deserialize)]
pub(super) struct Match {
    request: Value,
    limits: Vec<String>,
}

impl Recording {
    /// The differences in the limits that apply to each request. This charges their buckets.
    pub(super) async fn matching_differences(&self, cluster: &Cluster) -> Vec<String> {
        let mut found = Vec::new();
        for Match { request, limits } in &self.matches {
            let answer = cluster.post(1, "/v1/acquire", request.clone()).await;
            let applied = answer.body["limits"].as_array().unwrap_or_else(|| panic!("{request}: {answer:?}"));
            let applied: Value = applied.iter().map(|limit| limit["name"].clone()).collect();
            differences(&format!("the limits of {request}: $"), &json!(limits), &applied, &mut found);
        }
        found
    }
}
