//! Reservations of configured and inline limits, and the count of a shadow limit, across a rolling restart.

use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Limit, Quota};
use tollgate_node::{InlineLimit, Request, ReserveOptions};

use super::stage::{Stage, exactly, request};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{apart, limit};

const PROMISE: &str = "no state is lost or wrong";
const QUOTA: u64 = 100;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let daily =
        |units| Algorithm::SlidingWindow(Quota::new(units, CalendarUnit::Day.longest_ns()).expect("a legal quota"));
    stage.put_limit(&limit("daily", &["reserved", "watched"], daily(QUOTA)))?;
    stage.put_limit(&Limit { shadow: true, ..apart(1, limit("shadow", &["watched"], daily(1))) })?;
    stage.pass(5_000);

    let (reserved, inline) = (random.within(2..=QUOTA), [InlineLimit::from(limit("inline", &[], daily(QUOTA)))]);
    let reservation = stage.call(random.within(1..=3), async move |node| {
        let (costs, reserve) = (Costs::of_requests(reserved), Some(ReserveOptions::default()));
        let verdict = node.acquire(&Request { costs, reserve, inline: &inline, ..request("reserved") }).await;
        verdict.ok().filter(|verdict| verdict.allowed).map(|verdict| node.reservation(&verdict, costs))
    });

    let mut passed_shadow = 0;
    for id in 1..=3 {
        let verdicts = stage.decide_for(id, request("watched"), vec![1; 10]);
        let limits = verdicts.iter().flat_map(|(_, verdict)| &verdict.limits);
        let shadows: Vec<_> = limits.filter(|decided| decided.limit.shadow).collect();
        passed_shadow += shadows.iter().filter(|decided| decided.allowed).count() as u64;
        exactly(PROMISE, "requests that the shadow limit allowed", passed_shadow, 1)?;
        stage.restart(id)?;
    }

    let returned = stage.call(random.within(1..=3), async move |node| {
        Some(node.settle(&reservation??, Costs::of_requests(1)).await.ok()?.first()?.returned)
    });
    exactly(PROMISE, "units returned to both limits", returned.flatten().unwrap_or(0), reserved - 1)
}
