//! The samples, settings and delivery results of alerting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_alerts::sample::{Batches, DeniedKey, Disk, JobQueue, Redis, Requests, Sample as LiveSample};
use tollgate_alerts::{AlertOptions as LiveAlertOptions, Attempt as LiveAttempt, Labels, RetryLater, Signal};

use crate::frozen::Frozen;

#[derive(Deserialize, Serialize)]
pub(super) struct Sample {
    requests: Requests,
    endpoints: BTreeMap<String, Requests>,
    denials: BTreeMap<String, u64>,
    denied_keys: Vec<DeniedKey>,
    batches: Batches,
    queue: f64,
    circuit_trips: u64,
    redis: Option<Redis>,
    disk: Disk,
    leaderless: BTreeMap<u32, u64>,
    mode: u8,
    slow_models: BTreeSet<(String, String)>,
    job_queues: BTreeMap<String, JobQueue>,
    processor: f64,
    proxy_rejections: u64,
    rejected_commands: Vec<(Labels, u64)>,
}

frozen_struct!(
    Sample => LiveSample,
    same {
        requests, endpoints, denials, denied_keys, batches, queue, circuit_trips, redis, disk, leaderless, mode,
        slow_models, job_queues, processor, proxy_rejections, rejected_commands
    }
    others by default
);

/// The live layout, without the rules of later signals.
#[derive(Deserialize, Serialize)]
#[serde(transparent)]
pub(super) struct AlertOptions(LiveAlertOptions);

impl Frozen for AlertOptions {
    type Live = LiveAlertOptions;

    fn up(self) -> Option<LiveAlertOptions> {
        Some(self.0)
    }

    fn down(mut live: LiveAlertOptions) -> Option<Self> {
        live.rules.retain(|rule| rule.signal <= Signal::CommandRejected);
        Some(Self(live))
    }
}

#[derive(Deserialize, Serialize)]
pub(super) enum Attempt {
    Delivered(String),
    Retry { after: Option<Duration>, may_have_arrived: bool, reason: String },
    GivenUp(String),
}

frozen_enum! {
    Attempt => LiveAttempt,
    same { Delivered(receipt), GivenUp(reason) }
    up {
        Attempt::Retry { after, may_have_arrived, reason } => {
            LiveAttempt::Retry(RetryLater { after, may_have_arrived, reason, recipients: Vec::new() })
        }
    }
    down {
        // 0.4.0 would send the message to all recipients again.
        LiveAttempt::Retry(RetryLater { reason, recipients, .. }) if !recipients.is_empty() => Attempt::Delivered(reason),
        LiveAttempt::Retry(RetryLater { after, may_have_arrived, reason, .. }) => {
            Attempt::Retry { after, may_have_arrived, reason }
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_alerts::{Rule, Thresholds};
    use tollgate_raft::codec::encode;

    use super::*;

    #[test]
    fn the_previous_release_gets_neither_the_later_fields_nor_the_later_rules() {
        let sample = LiveSample { mode: 2, proxy_rejections: 7, ..LiveSample::default() };
        let two_empty_maps = [0; 2 * size_of::<u64>()];
        let frozen = encode(&Sample::down(sample.clone()).expect("it has a counterpart"));
        assert_eq!([&frozen[..], &two_empty_maps].concat(), encode(&sample));

        let options = LiveAlertOptions { rules: Rule::built_in(&Thresholds::default()), ..Default::default() };
        let AlertOptions(frozen) = AlertOptions::down(options).expect("they have a counterpart");
        assert_eq!(frozen.rules.last().map(|rule| rule.name.as_str()), Some("command_rejected"));
    }
}
