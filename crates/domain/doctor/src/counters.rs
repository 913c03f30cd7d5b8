//! Checks for counters that never expire, or only after years. They lock a user out, or fill the memory.

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::Warning;

use crate::facts::CounterFacts;
use crate::findings::{Findings, counted};

const NAME: &str = "counters";

const PRUNE: &str = "Then delete them with `tollgate counters prune`.";

pub(crate) fn check(facts: &Result<CounterFacts, String>) -> DoctorCheck {
    let mut findings = Findings::default();
    // The other checks report why a cluster cannot be scanned.
    let facts = match facts {
        Ok(facts) => facts,
        Err(reason) => return findings.finish(NAME, &format!("not checked: {reason}")),
    };

    if facts.permanent > 0 {
        let problem = format!("{} without an expiry", counted(facts.permanent, "counter"));
        let advice = format!(
            "A user whose counter never expires stays limited. Unless these are permanent bans, make the client set the \
             expiry in the same MULTI or script as the count. {PRUNE}"
        );
        findings.add(Warning, None, &problem, &advice);
    }
    if facts.expiring_late > 0 {
        let problem = format!("{} with more than two years to live", counted(facts.expiring_late, "counter"));
        let advice = format!(
            "Each takes memory until it expires. Look for a client that passes a Unix time as a lifetime, as Kong does \
             with `sync_rate`. {PRUNE}"
        );
        findings.add(Warning, None, &problem, &advice);
    }
    findings.finish(NAME, &format!("{} in the Redis databases", counted(facts.total, "counter")))
}
