//! Server CPU per forward auth request, beside `POST /v1/acquire` on the same node and limit.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use super::keys::KEYS;
use crate::peers::rows::ONE;
use crate::row::Row;
use crate::traffic::keys::Users;
use crate::traffic::servers::Deployment;
use crate::traffic::workload::Workload;
use crate::traffic::{generator, requests, servers};

const DURATION: Duration = Duration::from_millis(1_500);

/// Starts a node that limits forward auth requests by user.
pub(crate) fn start(binary: &Path) -> Result<(Deployment, Workload)> {
    let workload = Workload { users: Users::Warm(KEYS), ..ONE };
    let mut config = workload.patient_config();
    config["limits"][0]["match"] = json!({});
    config["trusted_proxies"] = json!(["127.0.0.1"]);
    config["forward_auth"] = json!({"labels": {"user": "header:X-User"}});
    Ok((servers::tollgate(binary, &workload, config)?, workload))
}

pub(super) fn measure(binary: &Path, rounds: u32) -> Result<Vec<Row>> {
    let (mut deployment, workload) = start(binary)?;
    let mut cpu_micros = |request| {
        deployment.request = request;
        let sample = generator::measure_for(&deployment, &workload, DURATION)?;
        ensure!(sample.denials == 0, "{} requests were denied", sample.denials);
        Ok(sample.cpu_micros_per_decision())
    };
    let [mut same_labels, mut one_label] = ["acquire with the same five labels", "acquire with one label"]
        .map(|reference| Row::new("CPU µs per forward auth request", reference));
    for _ in 0..rounds {
        let result = cpu_micros(requests::forward_auth())?;
        same_labels.push(result, cpu_micros(requests::acquire_like_forward_auth())?);
        one_label.push(result, cpu_micros(requests::tollgate(&workload))?);
    }
    Ok(vec![same_labels, one_label])
}
