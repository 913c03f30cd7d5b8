//! The rules of `tollgate doctor`: turns measurements of a cluster into findings and advice.

mod backups;
mod cluster;
mod counters;
mod facts;
mod findings;
mod limits;
mod machines;
mod master_key;
mod placement;
mod proxies;
mod receivers;
mod redis_clients;
mod rejected_command;
mod security;
#[cfg(test)]
mod tests;

use tollgate_api::DoctorReport;

pub use facts::{
    Access, BackupFacts, Certificate, Clocks, CounterFacts, Disk, Facts, FileSystem, LimitFacts, LimitSymptom,
    NodeFacts, PROXY_SAMPLES, ProxyFacts, RejectionFacts, TokenFacts, UnfinishedBackup,
};
pub use rejected_command::{RejectedCommand, RejectionReason};

/// The survey topic whose reply is a node's [`NodeFacts`] as JSON.
pub const FACTS_TOPIC: &str = "doctor";

/// The survey topic whose reply is a node's Unix time in milliseconds as JSON.
pub const CLOCK_TOPIC: &str = "clock";

/// The survey topic whose reply is a JSON array of [`ProxyFacts`].
pub const PROXIES_TOPIC: &str = "proxies";

/// The survey topic whose reply is a JSON array of [`RejectionFacts`].
pub const REJECTIONS_TOPIC: &str = "rejected_commands";

/// The survey topic whose reply is a JSON array of the names in [`LimitFacts::used`].
pub const USED_LIMITS_TOPIC: &str = "used_limits";

/// Runs all checks.
pub fn diagnose(facts: &Facts) -> DoctorReport {
    let checks = vec![
        cluster::nodes(facts),
        machines::clocks(&facts.clocks),
        machines::disks(facts),
        machines::sync(facts),
        machines::network(facts),
        cluster::versions(facts),
        placement::check(facts),
        security::certificates(facts),
        security::access(facts),
        receivers::check(facts),
        proxies::check(facts),
        redis_clients::check(facts),
        counters::check(&facts.counters),
        limits::check(&facts.limits),
        master_key::check(facts),
        backups::check(facts),
    ];
    DoctorReport { status: checks.iter().map(|check| check.status).max().unwrap_or_default(), checks }
}
