//! One caller combines slow limits with fast ones, and long permits with short ones, while nodes lose power.

use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Pace};
use tollgate_node::InlineLimit;

use super::stage::{Stage, at_most};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const RENEWED_TTL: Ms = 4_000;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let (second_ns, day_ns) = (1_000 * MS_NS, CalendarUnit::Day.longest_ns());
    let inline = |algorithm| InlineLimit::from(limit("inline", &[], algorithm));
    let paced = |rate, per_ns| inline(Algorithm::TokenBucket(Pace::new(rate, per_ns, rate).expect("a legal pace")));
    let permit = |ttl_ns| Algorithm::Concurrency { permits: 1, ttl_ns };
    stage.put_limit(&limit("long", &["long"], permit(day_ns)))?;
    stage.put_limit(&limit("renewed", &["renewed"], permit(RENEWED_TTL as i64 * MS_NS)))?;

    let (mut daily, mut long, mut holder) = (0, 0, Holder::default());
    for _round in 0..40 {
        let id = random.within(1..=3);
        daily += u64::from(stage.admit(id, "paced", &[paced(1, day_ns)]).is_some());
        stage.admit(id, "paced", &[paced(100, second_ns)]);
        at_most("the daily inline limit", daily, 1)?;
        long += u64::from(stage.admit(id, "long", &[inline(permit(second_ns))]).is_some());
        at_most("the long permit", long, 1)?;
        holder.act(stage, id)?;

        if random.happens(80_000) {
            stage.reboot(random.within(1..=3));
        }
        stage.pass(random.within(0..=600));
    }
    Ok(())
}

/// The holder of the only permit of `renewed`.
#[derive(Default)]
struct Holder {
    reservation: String,
    /// The permit is certainly held until then.
    until: Ms,
}

impl Holder {
    /// Renews the permit, and checks that a second one is not given while it is held.
    fn act(&mut self, stage: &mut Stage, id: u64) -> Result<(), Violation> {
        let (sent, reservation) = (stage.world.now, self.reservation.clone());
        if stage.call(id, async move |node| node.renew(&reservation).await.is_ok()) == Some(true) {
            self.until = sent + RENEWED_TTL;
        }
        if let (Some(verdict), Some(node)) = (stage.admit(id, "renewed", &[]), stage.node(id)) {
            at_most("the renewed permit", 1 + u64::from(stage.world.now < self.until), 1)?;
            *self = Self { reservation: node.reservation(&verdict, Costs::of_requests(1)), until: sent + RENEWED_TTL };
        }
        Ok(())
    }
}
