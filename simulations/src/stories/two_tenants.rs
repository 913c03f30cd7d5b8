//! One tenant creates buckets until it is rejected. Another tenant with the same labels must still get its full limit.

use tollgate_limiter::{Algorithm, CalendarUnit, Pace, TenantId};
use tollgate_node::Request;

use super::stage::{Stage, exactly, request};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

pub(super) const MAX_BUCKETS: u64 = 400;
const BURST: u64 = 3;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let daily = Pace::new(1, CalendarUnit::Day.longest_ns(), BURST).expect("a legal pace");
    stage.put_limit(&limit("daily", &["daily"], Algorithm::TokenBucket(daily)))?;
    stage.pass(5_000);
    let of = |prefix| Request { prefix, tenant: Some(TenantId::of(prefix)), ..request("daily") };

    for user in 0..10 {
        for batch in user * 10..(user + 1) * 10 {
            stage.decide_for(random.within(1..=3), of("loud"), (batch * 15..(batch + 1) * 15).collect());
        }
        let (id, mut admitted) = (random.within(1..=3), 0);
        stage.until("the quiet tenant is denied", |stage| {
            let allowed = stage.decide_for(id, of("quiet"), vec![user]).pop().map(|(_, verdict)| verdict.allowed);
            admitted += u64::from(allowed == Some(true));
            allowed == Some(false)
        })?;
        exactly("tenants are isolated", "requests admitted for the quiet tenant", admitted, BURST)?;
    }
    Ok(())
}
