//! The oracle of the pause: a restored cluster hands out no work until it is resumed, and the pause costs no message
//! its deadline. A recovered cluster is not paused.

use crate::oracles::Violation;
use crate::random::Random;
use crate::stories::job_driver::JobDriver;
use crate::stories::stage::{Stage, exactly};

const IDLE: &str = "a paused cluster starts no work";
const PATIENT: &str = "a pause expires no message";

/// The expiry of a batch that is submitted during the pause, and a wait that exceeds it.
const EXPIRY_MS: i64 = 4_000;
const BEYOND_EXPIRY_MS: u64 = 5_000;

/// Checks a successor that has ready messages, and resumes it.
pub(super) fn check(stage: &mut Stage, random: &mut Random, is_restored: bool) -> Result<(), Violation> {
    exactly("only a restore pauses a cluster", "paused nodes", paused_nodes(stage), if is_restored { 3 } else { 0 })?;
    if !is_restored {
        return Ok(());
    }

    let mut driver = JobDriver::resume(stage, random)?;
    let batch = driver.submit(vec![super::message()], |batch| batch.expires_in_ms = Some(EXPIRY_MS))?;
    exactly(IDLE, "leased messages", driver.try_lease(4)?.len() as u64, 0)?;
    driver.pass(BEYOND_EXPIRY_MS);
    driver.lose_power()?;
    exactly(IDLE, "leased messages after a crash", driver.try_lease(4)?.len() as u64, 0)?;

    let id = random.within(1..=3);
    stage.until("the cluster is resumed", |stage| {
        stage.call(id, async |node| node.resume_cluster().await.is_ok()) == Some(true)
    })?;
    exactly("a resume reaches every node", "paused nodes", paused_nodes(stage), 0)?;

    let mut driver = JobDriver::resume(stage, random)?;
    driver.pass(500);
    exactly(PATIENT, "expired messages", driver.progress(batch)?.ended.expired.into(), 0)?;
    driver.pass(BEYOND_EXPIRY_MS);
    exactly("timers run after a pause", "expired messages", driver.progress(batch)?.ended.expired.into(), 1)
}

fn paused_nodes(stage: &Stage) -> u64 {
    (1..=3).filter(|id| stage.node(*id).is_some_and(|node| node.is_paused())).count() as u64
}
