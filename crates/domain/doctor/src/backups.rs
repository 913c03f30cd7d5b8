//! Checks that the cluster has a recent full backup.

use tollgate_api::DoctorCheck;
use tollgate_api::DoctorStatus::{Error, Warning};

use crate::facts::{Facts, UnfinishedBackup};
use crate::findings::Findings;

/// The default threshold of the alert `backup_age`: a day, and two hours for the backup to run.
const MAX_AGE_MS: i64 = 26 * 3_600_000;

const SCHEDULE: &str =
    "Run `tollgate backup --full`, and schedule it. See \"Take a full backup\" in docs/operations/recovery.md.";
const RETRY: &str = "Read the log of the schedule, fix the cause, and run `tollgate backup --full` again.";

pub(crate) fn check(facts: &Facts) -> DoctorCheck {
    let mut findings = Findings::default();
    for (id, node) in facts.backups() {
        match &node.unfinished {
            Some(UnfinishedBackup::Failed(error)) => {
                findings.add(Error, Some(id), &format!("the last full backup failed: {error}"), RETRY);
            }
            Some(UnfinishedBackup::Unconfirmed) => {
                findings.add(Warning, Some(id), "the last full backup was not reported as stored", RETRY);
            }
            None => {}
        }
    }

    let summary = match facts.backup_age_ms {
        Some(age_ms) => {
            let age = tollgate_text::duration_rounded_down(age_ms.max(0).unsigned_abs() / 1_000);
            if age_ms > MAX_AGE_MS {
                findings.add(Warning, None, &format!("the latest full backup is {age} old"), RETRY);
            }
            format!("the latest is {age} old")
        }
        None if facts.is_trial() => "no full backup, which is fine for a trial".to_owned(),
        None => {
            findings.add(Warning, None, "no full backup was ever recorded, so only the disks hold the data", SCHEDULE);
            "no full backup".to_owned()
        }
    };
    findings.finish("backups", &summary)
}
