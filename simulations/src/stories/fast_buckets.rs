//! Requests match buckets that refill about as fast as a refund arrives. Another limit denies some of the requests, while
//! refunds are lost and leaderships move.

use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Pace};
use tollgate_node::Request;

use super::stage::{Stage, at_most, exactly, request};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{apart, limit};

const BURST: u64 = 100;

/// The buckets refill one unit in each millisecond.
pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let pace = |per_ns, burst| Algorithm::TokenBucket(Pace::new(1, per_ns, burst).expect("a legal pace"));
    for name in ["fast", "also-fast"] {
        stage.put_limit(&limit(name, &["passing", "denied"], pace(MS_NS, BURST)))?;
    }
    stage.put_limit(&apart(1, limit("spent", &["denied"], pace(CalendarUnit::Day.longest_ns(), 1))))?;
    stage.pass(5_000);
    stage.until("the slow limit is spent", |stage| {
        stage.decide_for(1, request("denied"), vec![0]).iter().any(|(_, verdict)| verdict.allowed)
    })?;

    // For each list: when it was sent, when it was decided, and its admitted requests.
    let mut lists: Vec<(Ms, Ms, u64)> = Vec::new();
    for round in 0..60 {
        let (id, is_denied, sent) = (random.within(1..=3), random.happens(500_000), stage.world.now);
        let count = if random.happens(200_000) { 2 * BURST } else { random.within(1..=8) };
        let users = vec![0; count as usize];
        let verdicts = stage.decide_for(id, request(if is_denied { "denied" } else { "passing" }), users);
        let admitted = verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
        lists.push((sent, stage.world.now, admitted));
        at_most("the slow limit", if is_denied { admitted } else { 0 }, 0)?;

        if round > 30 && random.happens(150_000) {
            let links = stage.isolate(id);
            stage.world.network.mend(&links);
        } else if round % 20 == 19 {
            stage.restart(random.within(1..=3))?;
        }
        stage.pass(random.within(0..=10));
    }

    // The nodes' clocks may run slightly faster than the world's.
    for (first, (sent, ..)) in lists.iter().enumerate() {
        let mut admitted = 0;
        for (_, decided, more) in &lists[first..] {
            admitted += more;
            at_most("a fast limit", admitted, BURST + (decided - sent) * 101 / 100 + 1)?;
        }
    }

    stage.pass(3_000);
    let whole = Request { costs: Costs::of_requests(BURST), ..request("passing") };
    let admitted = stage.decide_for(1, whole, vec![0]).iter().filter(|(_, verdict)| verdict.allowed).count();
    exactly("a denied request takes nothing", "requests for the whole burst", admitted as u64, 1)
}
