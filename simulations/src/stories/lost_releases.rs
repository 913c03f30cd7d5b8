//! Requests match several quotas on remote nodes. Some requests are denied. For others, the message that releases their
//! holds is lost.

use tollgate_limiter::{Algorithm, CalendarUnit, Pace};

use super::stage::{Stage, at_most, request};
use crate::network::Weather;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{apart, limit};

const QUOTA: u64 = 300;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let quota =
        |units| Algorithm::TokenBucket(Pace::new(1, CalendarUnit::Day.longest_ns(), units).expect("a legal pace"));
    stage.put_limit(&limit("large", &["open", "closed"], quota(2 * QUOTA)))?;
    stage.put_limit(&apart(1, limit("quota", &["open", "closed"], quota(QUOTA))))?;
    stage.put_limit(&apart(2, limit("single", &["closed"], quota(1))))?;
    stage.world.network.set_weather(Weather { latency: (2, 2), ..Weather::FAIR });
    stage.pass(5_000);

    let (mut admitted, mut undecided) = (0, 0);
    stage.until("the quota is spent", |stage| {
        let (id, count, is_open) = (random.within(1..=3), random.within(1..=8), random.happens(700_000));
        let verdicts = stage.decide_for(id, request(if is_open { "open" } else { "closed" }), vec![0; count as usize]);
        let allowed = verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
        admitted += allowed;
        undecided += count - verdicts.len() as u64;

        if allowed == count && admitted % 8 == 0 {
            let links = stage.isolate(id);
            stage.world.network.mend(&links);
            stage.pass(1_100);
        }
        stage.pass(20);
        admitted > QUOTA || is_open && allowed == 0 && verdicts.len() as u64 == count
    })?;

    at_most("the quota", admitted, QUOTA)?;
    if admitted + undecided < QUOTA {
        let how = format!("{admitted} admitted and {undecided} undecided of {QUOTA}");
        return Err(Violation { promise: "a denied request takes nothing", how });
    }
    Ok(())
}
